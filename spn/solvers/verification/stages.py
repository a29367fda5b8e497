"""The stages that decide properties: their order, the nets that they suit and their shares of work.

:mod:`spn.solvers.verification.verdicts` runs them, and defines the terms.
"""

import math
from collections.abc import Callable, Collection
from functools import partial

from spn.core.immutable import immutable
from spn.proofs.replicas import has_many_replicas
from spn.solvers.verification.derived_checks import (
    check_abstract_graph,
    check_ages,
    check_races,
    check_stops,
)
from spn.solvers.verification.kinds import (
    ALL_CLAIMS,
    EXTENDED_CLAIMS,
    GRAPH_CLAIMS,
    RECOVERY,
    RUN_CLAIMS,
    Technique,
)
from spn.solvers.verification.proof_checks import (
    check_routes,
    prove_folded,
    prove_from_circuits,
    prove_unfolded,
)
from spn.solvers.verification.properties import check_fairness, check_runs, check_schedule
from spn.solvers.verification.search_state import SearchState
from spn.solvers.verification.size_checks import check_sizes
from spn.solvers.verification.staleness import refute_by_simulation
from spn.statespace.monitors import search_feasible
from spn.statespace.properties import Findings, Pending, check_graph, check_small_graph
from spn.statespace.structure_checks import check_siphons, check_structure
from spn.structural.lp import SETUP_WORK
from spn.structural.replicas.tokens import is_large

SMALL_ABSTRACTION_WORK = 500_000  # about what the import of Z3 and a quick proof take


def _is_unfolded(search: SearchState) -> bool:
    """Return whether the verdicts are for one net, which is available with all its replicas."""
    return search.is_unfolded


def _has_few_nodes(search: SearchState) -> bool:
    """Return whether the net is available, and not large."""
    return search.is_unfolded and not is_large(search.net)


def _has_no_replicas(search: SearchState) -> bool:
    """Return whether the net is available, and has no folded form."""
    return search.is_unfolded and not search.net.folded


def _has_few_replicas(search: SearchState) -> bool:
    """Return whether the net has so few replicas that it was unfolded before any proof."""
    return search.is_unfolded and bool(search.net.folded) and not has_many_replicas(search.net)


def _is_costly_to_unfold(search: SearchState) -> bool:
    """Return whether even a long search for a folded proof should precede unfolding."""
    return search.is_large() and has_many_replicas(search.net)


def _starts_with_quick_proof(search: SearchState) -> bool:
    """Return whether a short search for a folded proof should precede any exploration."""
    return search.is_parametric() or (has_many_replicas(search.net) and not search.is_large())


def _ends_with_long_proof(search: SearchState) -> bool:
    """Return whether a long search for a folded proof is possible, and did not come first."""
    return bool(search.names or search.net.folded) and not _is_costly_to_unfold(search)


@immutable(slots=False)
class VerificationStage:
    """One attempt to decide the pending properties.

    Attributes
    ----------
    check : callable
        Yields positions of properties with their verdicts. An undecided verdict records a reason,
        and leaves the property to later stages.
    technique : Technique
        The kind of stage, by which callers select it.
    claims : collection of str
        The claims that the check receives. It passes over those that it cannot decide.
    applies : callable
        Whether the stage suits the net. By default, it needs one unfolded net.
    share : float
        The part of the remaining work that it may use. Shares are judgements: more than half where
        little else can decide the claim, and less where success comes quickly or not at all.
    max_work : float
        A fixed limit for each call of the check.
    is_separate : bool
        Whether each property gets its own call and part of the share, so that a hard one blocks no
        other.
    """

    check: Callable[[SearchState, Pending], Findings]
    technique: Technique
    claims: Collection[str]
    applies: Callable[[SearchState], bool] = _is_unfolded
    share: float = 0.5
    max_work: float = math.inf
    is_separate: bool = False


# Proofs and small explorations. Invariants can prove the SAFETY claims (always, invariant, bounded,
# deadlock_free), progress, survives and max_staleness. They never refute a claim.
FIRST_STAGES = (
    # Proves any limit on staleness if the arcs show that no update overtakes a gradient.
    VerificationStage(check_routes, Technique.STRUCTURE, ["max_staleness"], SearchState.is_single),
    # Proves claims for all sizes, or for many replicas, from the simpler invariants.
    VerificationStage(
        partial(prove_folded, is_quick=True),
        Technique.FIRST_SMT,
        ALL_CLAIMS,
        _starts_with_quick_proof,
        is_separate=True,
    ),
    # Proves claims about a large folded net from all invariants that can be guessed.
    VerificationStage(
        prove_folded, Technique.FIRST_SMT, ALL_CLAIMS, _is_costly_to_unfold, is_separate=True
    ),
    # Proves safety, live, progress and max_staleness for rings and pipelines of all sizes.
    VerificationStage(
        prove_from_circuits,
        Technique.CIRCUITS,
        [*GRAPH_CLAIMS, "max_staleness"],
        SearchState.is_parametric,
        share=0.3,
        is_separate=True,
    ),
    # Refutes a claim for all sizes at a small one, or proves it if only a few sizes are in doubt.
    VerificationStage(
        check_sizes,
        Technique.SINGLE_SIZES,
        ALL_CLAIMS,
        SearchState.is_parametric,
        share=0.7,
        is_separate=True,
    ),
    # Decides no claim, but admits the stages that need the unfolded net.
    VerificationStage(SearchState.unfold, Technique.UNFOLDING, ALL_CLAIMS, SearchState.is_single),
    # Decides safety, live and progress from the arcs. It stops before the slow import of an LP solver.
    VerificationStage(
        check_structure,
        Technique.STRUCTURE,
        GRAPH_CLAIMS,
        max_work=SETUP_WORK - 1,
        is_separate=True,
    ),
    # Proves safety, live, progress and max_staleness for one large ring or pipeline.
    VerificationStage(
        prove_from_circuits,
        Technique.CIRCUITS,
        [*GRAPH_CLAIMS, "max_staleness"],
        SearchState.is_large,
        share=0.3,
        is_separate=True,
    ),
    # Decides claims on the untimed graph, if that is small.
    VerificationStage(check_small_graph, Technique.SMALL_GRAPH, GRAPH_CLAIMS),
    # Decides max_staleness and survives for any delays, if the abstract graph is small.
    VerificationStage(
        check_abstract_graph,
        Technique.ABSTRACT_GRAPH,
        EXTENDED_CLAIMS,
        _has_few_nodes,
        max_work=SMALL_ABSTRACTION_WORK,
        is_separate=True,
    ),
    # Decides safety, live and progress from the arcs, now also with linear programs.
    VerificationStage(check_structure, Technique.STRUCTURE, GRAPH_CLAIMS, is_separate=True),
    # Proves claims about a net with few replicas from the simpler invariants.
    VerificationStage(
        partial(prove_folded, is_quick=True),
        Technique.FIRST_SMT,
        ALL_CLAIMS,
        _has_few_replicas,
        share=0.2,
        is_separate=True,
    ),
    # Proves claims about a net without replicas from the simpler invariants.
    VerificationStage(
        partial(prove_unfolded, is_quick=True),
        Technique.FIRST_SMT,
        ALL_CLAIMS,
        _has_no_replicas,
        share=0.2,
        is_separate=True,
    ),
)
# Searches that can use up any allowance, and the arguments that build on their graph.
SEARCH_STAGES = (
    # Proves deadlock_free, and live in a free-choice net, if every siphon holds a marked trap.
    VerificationStage(check_siphons, Technique.STRUCTURE, GRAPH_CLAIMS),
    # Decides the guarantees for any delays, on a finite graph that stands for all runs.
    VerificationStage(
        check_abstract_graph,
        Technique.ABSTRACT_GRAPH,
        ["deadlock_free", "progress", RECOVERY, *EXTENDED_CLAIMS],
        share=0.6,
        is_separate=True,
    ),
    # Decides survives for the model's own delays, on the graph of a net in which workers can stop.
    VerificationStage(check_stops, Technique.FULL_GRAPH, ["survives"], share=0.7, is_separate=True),
    # Decides max_staleness for the model's own delays, on a net that counts a gradient's age.
    VerificationStage(check_ages, Technique.TIMING, ["max_staleness"], share=0.7, is_separate=True),
    # Refutes max_staleness by following the gradients of a simulation with a fixed seed.
    VerificationStage(refute_by_simulation, Technique.TIMING, ["max_staleness"]),
    # Decides claims on the untimed graph, where its verdict carries over to the timed net.
    VerificationStage(check_graph, Technique.FULL_GRAPH, GRAPH_CLAIMS),
    # Refutes claims by a short run that the delays certainly allow.
    VerificationStage(search_feasible, Technique.TIMING, GRAPH_CLAIMS),
    # Decides claims on the graph of markings and remaining delays, if all delays are discrete.
    VerificationStage(check_schedule, Technique.TIMING, RUN_CLAIMS),
    # Decides claims on the net without the transitions that are too slow ever to fire.
    VerificationStage(check_races, Technique.TIMING, RUN_CLAIMS),
    # Proves live if the untimed net is live and the delays cannot starve a transition.
    VerificationStage(check_fairness, Technique.FAIRNESS, GRAPH_CLAIMS),
    # Refutes claims by simulation with fixed seeds.
    VerificationStage(check_runs, Technique.TIMING, GRAPH_CLAIMS, share=0.7),
    # Proves claims from all invariants that can be guessed for the folded net.
    VerificationStage(
        prove_folded, Technique.LAST_SMT, ALL_CLAIMS, _ends_with_long_proof, is_separate=True
    ),
    # Proves claims from invariants of the unfolded net, which can tell replicas apart.
    VerificationStage(prove_unfolded, Technique.LAST_SMT, ALL_CLAIMS, is_separate=True),
)
