"""What the stages of a search for verdicts share: the net, its provers and the findings so far.

The provers are imported lazily, because small nets are decided without loading Z3.
"""

from abc import ABC, abstractmethod
from collections.abc import Sequence
from functools import cached_property
from typing import Self

from spn.core import budget
from spn.core.expr.nodes import Node
from spn.core.expr.symbols import UnsupportedError
from spn.core.model import Model, Property
from spn.core.net.model import count_nodes
from spn.core.result import Verdict
from spn.lang.evaluate import MAX_STATEMENTS
from spn.solvers.verification.allowances import scale_work
from spn.solvers.verification.kinds import ALL_TECHNIQUES, Technique
from spn.statespace.progress import PROGRESS
from spn.statespace.properties import Exploration, Findings, Pending
from spn.statespace.space import Limits
from spn.structural.replicas.tokens import is_large
lazy from spn.lang.parametric.symbolic import SymbolicEvaluator
lazy from spn.proofs.circuits import CircuitProver
lazy from spn.proofs.prover import Prover, create_provers
lazy from spn.proofs.rings import RingProver
lazy from spn.proofs.smt import list_values
lazy from spn.solvers.verification.single_size import SingleSize

# These limits are judgements of how long a user will wait.
MAX_UNFOLDED = 10_000  # nodes that unfolding may add in order to check a property
MAX_STATES = 2_000_000

# Estimated costs of unfolding.
UNFOLDING_WORK = 400  # per node that it adds
REBUILDING_WORK = 80  # per node of the folded net, which it builds again

TOO_MANY_REPLICAS = "there are too many replicas to check; try fewer"


class SearchState(Exploration, ABC):
    """A model with the count parameters `names`, and what is known about it and its properties.

    The checks receive this, and :class:`~spn.solvers.verification.verdicts.ProofSearch` runs them.

    Attributes
    ----------
    domain : list of Node
        The conditions under which the values are valid. It is complete once `provers` has been read.
    declared_domain : tuple of Node
        The part of them that the model file states.
    is_unfolded : bool
        Whether the net is available with all its replicas.
    heeds_order : bool
        False in an inner search whose verdicts the outer one qualifies by the order of arrival.
    invariant_obstacle, circuit_obstacle : str
        Why there is no proof for all sizes, unless a property has a more specific reason.
    properties, techniques
        The arguments of the current call of :meth:`decide`. The attributes below also belong to
        that call, and identify a property by its position.
    verdicts : dict
        The latest verdict on each property.
    out_of_work : set
        The properties that more work might decide.
    advice : dict
        On the lemma that a failed proof lacks.
    checker, failure, is_finished
        Inherited: the untimed graph once it is complete, the error that ended its exploration, and
        whether it has been checked for the current properties.
    """

    def __init__(
        self, model: Model, names: Sequence[str] = (), limits: Limits | None = None
    ) -> None:
        super().__init__(model.net, limits or Limits(states=MAX_STATES))
        self.model = model
        self.names = names
        self.roles = model.net.compact.roles
        self.domain: list[Node] = []
        self.is_unfolded = False
        self.heeds_order = True
        self.declared_domain: tuple[Node, ...] = ()
        self.invariant_obstacle = "the invariants that were found do not imply it"
        self.circuit_obstacle = "the circuits that were found do not imply it"
        self.properties: Sequence[Property] = ()
        self.techniques = ALL_TECHNIQUES
        self.verdicts: dict[int, Verdict] = {}
        self.out_of_work: set[int] = set()
        self.advice: dict[int, str] = {}

    @abstractmethod
    def decide(
        self, properties: Sequence[Property], *, techniques: Technique = ALL_TECHNIQUES
    ) -> list[Verdict]:
        """Return the verdict on every property, in order."""

    def start_inner(self, model: Model, limits: Limits) -> Self:
        """Start a search on a single net, to which a check has reduced its question."""
        return type(self)(model, limits=limits)

    def is_parametric(self) -> bool:
        """Return whether the verdicts are for all values of some parameters."""
        return bool(self.names)

    def is_single(self) -> bool:
        """Return whether the verdicts are for one net."""
        return not self.names

    def is_large(self) -> bool:
        """Return whether the verdicts are for one net with many nodes."""
        return self.is_single() and is_large(self.net)

    def is_too_hard(self, i: int) -> bool:
        """Return whether a claim implies deadlock freedom, for which the work did not suffice.

        To save time, no proof of the stronger claim is then attempted.
        """
        unsettled = (j for j in self.out_of_work if self.verdicts[j].holds is None)
        return self.properties[i].claim in PROGRESS and any(
            self.properties[j].claim == "deadlock_free" for j in unsettled
        )

    def unfold(self, properties: Pending) -> Findings:
        """Admit the stages that read the unfolded net, unless it is too large.

        The work is charged even if an earlier analysis has unfolded the net, so that verdicts do
        not depend on what ran before.
        """
        if self.is_unfolded:
            return
        folded = self.net.compact
        nodes = sum(count_nodes(self.net))
        added = nodes - len(folded.places) - len(folded.transitions) - len(folded.links)
        is_possible = not added or nodes <= MAX_STATEMENTS
        if is_possible and added <= scale_work(MAX_UNFOLDED):
            if self.net.folded:
                budget.spend(UNFOLDING_WORK * added + REBUILDING_WORK * (nodes - added))
            self.net.unfold()
            self.is_unfolded = True
            return
        if is_possible:
            self.out_of_work.update(properties)
        for i in properties:
            reason = self.verdicts[i].reason or TOO_MANY_REPLICAS
            yield i, Verdict(holds=None, reason=reason)

    @cached_property
    def provers(self) -> list[Prover]:
        """A prover for each case of the model file; none if it has no parametric form.

        A file with ``if workers > 1`` has two cases, and a proof must cover both.
        """
        if self.names and self.model.text_definition:
            evaluator = SymbolicEvaluator(
                self.model.text_definition.instantiate(), self.names, list_values
            )
            self.domain = evaluator.domain
        self.declared_domain = tuple(self.domain)
        try:
            provers = create_provers(self.model, self.names)
        except UnsupportedError as error:
            self.invariant_obstacle = str(error)
            return []
        implied = (condition for prover in provers for condition in prover.family.domain)
        self.domain = list(dict.fromkeys((*self.domain, *implied)))
        return provers

    @cached_property
    def unfolded_prover(self) -> Prover:
        """A prover for the net with all its replicas."""
        return Prover(self.net, self.model.properties)

    @cached_property
    def circuits(self) -> CircuitProver | None:
        """A prover for all values, if the net is provably a live marked graph for each of them."""
        try:
            return CircuitProver(self.model, self.names)
        except UnsupportedError as error:
            self.circuit_obstacle = str(error)
            return None

    @cached_property
    def ring_prover(self) -> RingProver:
        """A prover of limits on staleness in rings of any size."""
        return RingProver(self.model, self.names)

    @cached_property
    def single_size(self) -> SingleSize:
        """The abstract graphs of the unfolded net, and what they have shown about staleness."""
        return SingleSize(self.net, self.limits)
