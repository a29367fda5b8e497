"""Decide the properties of a model, for given or for all parameter values.

No single technique decides every property, so this is a sequential portfolio: *stages* run one
after another, cheap ones first, and each receives the properties that are still undecided. The
tables ``FIRST_STAGES`` and ``SEARCH_STAGES`` in :mod:`spn.solvers.verification.stages` list them,
and :meth:`ProofSearch.decide` runs them. Each stage is sound by itself. Their order and their shares
of the work are heuristics, which affect only whether a verdict is reached, and how soon.

For example, ``deadlock_free`` for three philosophers is decided by listing their few markings. For
a thousand identical workers, it is proved from invariants before the workers are even written out.
For *all* numbers of workers, a failed proof is followed by a check of the smallest sizes.

Terms:

- A *claim* is the kind of a property, such as ``always`` or ``progress``.
- The *untimed net* lets any running clock expire next, so it has every run of the timed net, and
  perhaps more. What holds in all its markings holds for any delays, but its counterexamples count
  only if the delays allow them. ``Verdict.untimed`` is the verdict on that net. For ``progress``
  and ``survives``, it says instead whether the claim holds for any delays.
- A *folded* net has one copy of identical components, the *replicas*. *Unfolding* writes all out.
- A *size* gives a value to each parameter that a proof is to cover.
- *Work* is counted by :mod:`spn.core.budget`, about a million units per second. A stage ends when
  it has used its share, so the outcome does not depend on the machine's speed.
"""

import math
import time
from collections.abc import Sequence
from dataclasses import replace

from spn.core import budget
from spn.core.errors import AnalysisError
from spn.core.model import Model, Property
from spn.core.net.names import name_arrays
from spn.core.net.queues import find_fifo_inputs, list_queue_rivals
from spn.core.provenance import provenance
from spn.core.result import Result, Verdict
from spn.proofs import Z3_LOCK
from spn.routes.gradients.flow import find_question
from spn.solvers.verification.allowances import allow_share, describe_work_limit, scale_work
from spn.solvers.verification.derived_checks import check_abstract_graph
from spn.solvers.verification.kinds import ALL_TECHNIQUES, RECOVERY, Technique
from spn.solvers.verification.narration import narrate
from spn.solvers.verification.properties import check_runs, rests_on_underflow
from spn.solvers.verification.search_state import TOO_MANY_REPLICAS, SearchState
from spn.solvers.verification.stages import FIRST_STAGES, SEARCH_STAGES, VerificationStage
from spn.solvers.verification.staleness import refute_by_simulation
from spn.statespace.graph_checker import SAFETY
from spn.statespace.progress import PROGRESS
from spn.statespace.properties import Pending
from spn.statespace.space import Limits
from spn.structural.replicas.tokens import is_large
from spn.structural.token_identity import find_shared_queue, find_shared_servers
lazy from spn.solvers.verification.ages import Ages

# The allowances are judgements of how long a user will wait. Lower values leave more
# properties undecided, and higher ones delay the report that a property is undecided.
WORK = 30_000_000  # for all properties of a model
# A search is brief if the user is waiting for measures, as in `spn solve`.
BRIEF_PROOF_WORK = 3_000_000  # for one call of a stage
BRIEF_SEARCH_WORK = 3_000_000  # for all SEARCH_STAGES together
# In a large net every stage is slow, so a brief search also has a lower total.
BRIEF_LARGE_WORK = 5_000_000
BRIEF_LARGE_SHARE = 0.5

NO_TIME = "the time limit was reached; raise --max-seconds"


class ProofSearch(SearchState):
    """Decides the properties of a model, for all values of the count parameters `names`."""

    def decide(
        self,
        properties: Sequence[Property],
        *,
        techniques: Technique = ALL_TECHNIQUES,
        is_brief: bool = False,
        share: float | None = None,
    ) -> list[Verdict]:
        """Return the verdict on every property, in order. Later calls reuse graphs and invariants.

        Parameters
        ----------
        properties : sequence of Property
            They need not be declared in the model.
        techniques : Technique
            The kinds of stages to run.
        is_brief : bool
            Whether to use the smaller allowances.
        share : float, optional
            The part of the remaining work that each call of a stage may use, instead of the stage's
            own share. This suits a small allowance, which is of no use if it is divided finely.

        Raises
        ------
        SpnError
            If an error in a marking of the untimed graph leaves a property undecided.
        """
        self.properties = properties
        self.techniques = techniques
        self.verdicts = dict.fromkeys(range(len(properties)), Verdict(holds=None))
        self.out_of_work = set()
        self.advice = {}
        self.is_finished = False
        pending = {}
        for i, p in enumerate(properties):
            if missing := self.roles.list_missing(p.claim):
                self.verdicts[i] = Verdict(holds=None, reason=f"there is no `role {missing[0]}`")
            elif p.claim == "max_staleness" and (question := find_question(self.net.compact)):
                lines = " or ".join(f"`{x.write(self.net.compact)}`" for x in question.answers)
                reason = f"{question.doubt}; {lines} would settle this"
                self.verdicts[i] = Verdict(holds=None, reason=reason)
            else:
                pending[i] = p
        try:
            self._run_stages(pending, share, is_brief=is_brief)
        except budget.WorkLimitError:
            self.out_of_work.update(pending)
        except budget.TimeLimitError:
            for i in pending:
                self.verdicts[i] = replace(self.verdicts[i], reason=NO_TIME, limit="time")
        if pending and self.failure and not isinstance(self.failure, AnalysisError):
            raise self.failure
        return [self._conclude(i, p) for i, p in enumerate(properties)]

    def find_ages(self, share: float) -> tuple[Ages, str | None]:
        """Return limits on the largest staleness of a single net, and the limit that ended the search.

        This uses at most a share of the remaining work.
        """
        limit = None
        try:
            with budget.limit(None), allow_share(share):
                list(self.unfold({}))
                if not self.is_unfolded:
                    return Ages(obstacle=TOO_MANY_REPLICAS), None
                list(self.single_size.narrow_ages())
        except budget.WorkLimitError:
            limit = "work"
        except budget.TimeLimitError:
            limit = "time"
        return (self.single_size.ages if self.is_unfolded else Ages()), limit

    def _run_stages(self, pending: Pending, share: float | None, *, is_brief: bool) -> None:
        total_work = WORK
        call_work = search_work = math.inf
        if is_brief:
            call_work = scale_work(BRIEF_PROOF_WORK)
            search_work = scale_work(BRIEF_SEARCH_WORK)
            if is_large(self.net):
                total_work = BRIEF_LARGE_WORK
                share = BRIEF_LARGE_SHARE
        # `budget.limit` turns the caller's deadline into a TimeLimitError here.
        with Z3_LOCK, budget.limit(None), budget.allow(scale_work(total_work)):
            for stage in FIRST_STAGES:
                self._run_stage(stage, pending, call_work, share)
            with budget.allow(search_work):
                for stage in SEARCH_STAGES:
                    self._run_stage(stage, pending, call_work, share)

    def _run_stage(
        self, stage: VerificationStage, pending: Pending, call_work: float, share: float | None
    ) -> None:
        """Run a stage if it applies, and remove the properties that it decides from `pending`."""
        suited = {i: p for i, p in pending.items() if self._get_claim(p) in stage.claims}
        if not (suited and stage.technique in self.techniques and stage.applies(self)):
            return
        groups = [{i: p} for i, p in suited.items()] if stage.is_separate else [suited]
        reserved = (1 - stage.share) * budget.remaining_work()  # for the later stages
        for group in groups:
            if pending.keys().isdisjoint(group):  # A deadlock has refuted it in the meantime.
                continue
            budget.check()
            if share is None:
                available = max(0, budget.remaining_work() - reserved)
                # Three properties get at least 1/2, 1/4 and 1/4 rather than equal parts, because
                # the first also pays for the invariants that all of them use.
                if group is not groups[-1]:
                    available /= 2
            else:
                available = share * budget.remaining_work()
            work = min(call_work, stage.max_work, available)
            try:
                with budget.allow(work):
                    for i, verdict in stage.check(self, group):
                        self._record(i, self._qualify_by_order(stage, group[i], verdict), pending)
            except budget.WorkLimitError:
                if work < stage.max_work:  # Otherwise a larger allowance would not help.
                    self.out_of_work.update(group)

    def _get_claim(self, p: Property) -> str:
        return RECOVERY if p.claim == "progress" and self.roles.fault else p.claim

    def _qualify_by_order(self, stage: VerificationStage, p: Property, verdict: Verdict) -> Verdict:
        """Withdraw or qualify a verdict that may rest on a token overtaking another in a queue.

        Most stages allow any order, so what they prove for all runs remains true. Among replicas the
        order only exchanges names, and a counterexample stands. Simulations and the abstract graph
        respect the order themselves.
        """
        if stage.check in (check_runs, refute_by_simulation, check_abstract_graph):
            return verdict
        is_safety = p.claim in (*SAFETY, "max_staleness")
        holds_for_all_runs = verdict.holds and (
            is_safety or (p.claim in PROGRESS and verdict.untimed)
        )
        if (
            verdict.holds is None
            or holds_for_all_runs
            or not (self.heeds_order and self.is_unfolded)
        ):
            return verdict
        if timers := find_shared_servers(self.net):
            outcome = "holds" if verdict.holds else "fails"
            reason = (
                f"{outcome} if tokens may overtake, but {timers[0]} serves them in order of arrival"
            )
            return Verdict(holds=None, reason=reason, untimed=verdict.untimed)
        avoids_queues = find_fifo_inputs(self.net).keys().isdisjoint(verdict.firings)
        if (verdict.marking is not None and avoids_queues) or not find_shared_queue(self.net):
            return verdict
        folded = self.net.folded
        if folded and folded.folding:
            owners = folded.folding.owners
            pairs = ({owners.get(t.name), owners.get(u.name)} for t, u in list_queue_rivals(folded))
            if all(len(classes - {None}) == 2 for classes in pairs):
                remark = "" if verdict.holds else "; this run may not respect the order of arrival"
                return replace(verdict, reason=verdict.reason + remark)
        outcome = "holds" if verdict.holds else "fails"
        reason = f"{outcome} if tokens may overtake, but the order of arrival excludes some runs"
        return Verdict(holds=None, reason=reason, untimed=verdict.untimed)

    def _record(self, i: int, verdict: Verdict, pending: Pending) -> None:
        """Store a verdict, keeping what earlier stages found about the untimed net and timeouts."""
        if i not in pending:
            return
        if story := self.verdicts[i].story:  # It fails with some delays.
            if verdict.holds is None:
                return
            if verdict.holds is False and verdict.marking is None:
                verdict = replace(verdict, story=("This run may need other delays.", *story))
        if verdict.untimed is None:
            verdict = replace(verdict, untimed=self.verdicts[i].untimed)
        if verdict.holds is None and not verdict.timeouts:
            verdict = replace(verdict, timeouts=self.verdicts[i].timeouts)
        self.verdicts[i] = verdict
        if verdict.holds is not None:
            del pending[i]
        if verdict.holds is False and self.properties[i].claim == "deadlock_free":
            for j, p in enumerate(self.properties):
                if p.claim == "progress":  # The run into the deadlock refutes it too.
                    self.verdicts[j] = replace(verdict, untimed=False, checked=())
                    pending.pop(j, None)

    def _conclude(self, i: int, p: Property) -> Verdict:
        """Complete a verdict with the limit reached, its story, its assumptions and its claim."""
        verdict = self.verdicts[i]
        # No lemma can prove a claim that fails in the untimed net.
        if verdict.holds is None and verdict.untimed is None:
            verdict = replace(verdict, advice=self.advice.get(i, ""))
        lacks_work = i in self.out_of_work or self.is_too_hard(i)
        if verdict.holds is None and verdict.limit is None and lacks_work:
            reason = "; ".join(filter(None, (verdict.reason, describe_work_limit())))
            verdict = replace(verdict, reason=reason, obstacle=verdict.reason, limit="work")
        elif verdict.marking is not None and not verdict.story and self.is_single():
            marking = tuple(verdict.marking.get(place.name, 0) for place in self.net.places)
            with budget.suspended():  # Reaching a limit now must not lose the counterexample.
                story = tuple(narrate(self.net, p, verdict.firings, marking))
                verdict = replace(verdict, story=story)
                if rests_on_underflow(self.net, verdict):
                    verdict = Verdict(holds=None, reason="a speed becomes too small to represent")
        if p.claim in PROGRESS:
            if verdict.holds is False:  # For these claims, `untimed` means "for any delays".
                verdict = replace(verdict, untimed=False)
            faults = self.roles.fault
            assumptions = (f"no further fault ({name_arrays(faults)})",) if faults else ()
            verdict = replace(verdict, assumptions=assumptions)
        return replace(verdict, claim=p.text or p.claim)


def property_results(model: Model, limits: Limits, *, is_brief: bool = False) -> dict[str, Verdict]:
    """Return the verdict on each declared property, by name."""
    verdicts = ProofSearch(model, limits=limits).decide(model.properties, is_brief=is_brief)
    return {p.name: verdict for p, verdict in zip(model.properties, verdicts, strict=True)}


def check_briefly(model: Model, limits: Limits) -> dict[str, Verdict]:
    """Return the verdicts that little work gives, so that they do not hold up known measures."""
    verdicts = property_results(model, limits, is_brief=True)
    for name, verdict in verdicts.items():
        if verdict.limit == "work":
            advice = "the work limit was reached; `spn prove` searches longer"
            reason = "; ".join(filter(None, (verdict.obstacle, advice)))
            verdicts[name] = replace(verdict, reason=reason)
    return verdicts


def solve_properties_only(model: Model, limits: Limits) -> Result:
    """Build the result of a model that has properties but no measures."""
    began = time.perf_counter()
    verdicts = property_results(model, limits)
    return Result(
        method="reachability",
        reason="properties only",
        measures={},
        properties=verdicts,
        seconds=time.perf_counter() - began,
        provenance=provenance(model, {}),
    )
