"""The ``spn plan`` command."""

from contextlib import ExitStack
from dataclasses import dataclass
from typing import Annotated

from spn.cli.codes import Code
from spn.cli.command import Checkpoint, option
from spn.cli.predict import PredictionCommand
from spn.cli.terminal import status
from spn.core.budget import limit
lazy from spn.sgd.planning.run import plan
lazy from spn.simulation.executors import cluster


@dataclass(kw_only=True)
class Plan(PredictionCommand):
    """Find the cheapest way to train by a deadline, or the fastest within a budget.

    Searches over the number of workers, the mechanism, sharding, pipeline stages, accumulation and
    bucket size. Among plans within 5 % of the best, prefers one that fits in memory, and then one
    that meets the goal at the slow end of its interval. Also prints the Pareto front: the plans that
    no other plan beats in both time and cost. Exits with 1 if no plan meets the goal.

    Describe the training with -p batch, a length (-p steps, epochs, samples or tokens) and -p price
    (per worker and hour). You can add the model's config.json, and -p global_batch (by default the
    recorded one), sequence, memory or lifetime (a worker's mean time to failure). To compare
    several clusters, separate their names and their prices by commas. If their devices differ, also
    give a -p compute or a recording for each.

    Examples:
      spn plan recording --cluster h100-efa -p steps=200K -p price=4 --deadline 3days
      spn plan recording --bandwidth 25Gbps,100Gbps -p price=3,4 -p samples=1B --budget 9000
    """

    deadline: Annotated[
        str | None, option("Longest acceptable training time, such as 36h or 3days.", "T")
    ] = None
    budget: Annotated[str | None, option("Highest acceptable cost, such as 9000 or 3M.", "X")] = (
        None
    )
    checkpoint: Checkpoint = None
    scheduler: Annotated[str | None, option("Dask scheduler to search on.", "ADDRESS")] = None

    def run(self) -> int:
        options = self.collect_options() | self.values("deadline", "budget", "checkpoint")
        with limit(self.max_seconds), status.stage("listing plans"), ExitStack() as stack:
            stack.enter_context(self.advise_conversion())
            if self.scheduler:
                options["executor"] = stack.enter_context(cluster(self.scheduler))
            recommendation = plan(self.files or (), **options)
        code = self.present(recommendation)
        return code if recommendation.best else Code.NEGATIVE
