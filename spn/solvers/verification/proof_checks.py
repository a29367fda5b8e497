"""Checks that prove properties from routes, circuits or invariants, without listing markings.

The provers are imported lazily, because small nets are decided without loading Z3.
"""

from collections.abc import Sequence
from contextlib import suppress

from spn.core.expr.symbols import UnsupportedError, format_formula
from spn.core.model import Property
from spn.core.result import Verdict
from spn.routes.gradients.paths import FRESH, Gradients
from spn.solvers.verification.kinds import EXTENDED_CLAIMS
from spn.solvers.verification.properties import get_count
from spn.solvers.verification.search_state import SearchState
from spn.statespace.graph_checker import SAFETY
from spn.statespace.progress import PROGRESS
from spn.statespace.properties import Findings, Pending
lazy from spn.proofs.progress import prove_progress
lazy from spn.proofs.prover import Prover
lazy from spn.proofs.staleness import advise_on_staleness, prove_staleness


def check_routes(search: SearchState, properties: Pending) -> Findings:
    """Prove ``max_staleness`` if the routes of the gradients show that all are fresh."""
    with suppress(UnsupportedError):
        if Gradients(search.net.compact).is_fresh:
            for i, p in properties.items():
                if get_count(p) >= 0:
                    yield i, Verdict(holds=True, reason=FRESH, untimed=True)


def prove_from_circuits(search: SearchState, properties: Pending) -> Findings:
    """Prove properties of marked graphs whose replicas differ, such as rings and pipelines."""
    for i, p in properties.items():
        try:
            facts = _find_circuit_proof(search, p)
            obstacle = search.circuit_obstacle
        except UnsupportedError as error:
            facts = None
            obstacle = str(error)
        if facts:
            reason = "follows from the circuits of the net, for any delays"
            yield i, Verdict(holds=True, reason=reason, invariants=(*facts,), untimed=True)
        elif search.names and not search.provers:
            obstacles = f"{search.invariant_obstacle}, and {obstacle}"
            yield i, Verdict(holds=None, reason=f"no general proof, because {obstacles}")


def _find_circuit_proof(search: SearchState, p: Property) -> Sequence[str] | None:
    if p.claim == "max_staleness":
        return search.ring_prover.prove_property(p)
    return search.circuits.prove_property(p) if search.circuits else None


def prove_folded(search: SearchState, properties: Pending, *, is_quick: bool = False) -> Findings:
    """Prove properties from invariants that cover all replicas and parameter values."""
    for i, p in _select_provable(search, properties).items():
        try:
            proof = _find_proof(search, search.provers, i, is_quick=is_quick)
            obstacle = search.invariant_obstacle
        except UnsupportedError as error:
            proof = None
            obstacle = str(error)
            # The obstacle may name a timeout that can recur, which the user should know.
            if p.claim in PROGRESS and not search.names:
                yield i, Verdict(holds=None, reason=obstacle)
        if proof:
            yield i, proof
        # The long search comes last, and must not overwrite what `check_sizes` reported.
        elif search.names and is_quick:
            yield i, Verdict(holds=None, reason=f"no general proof, because {obstacle}")


def prove_unfolded(search: SearchState, properties: Pending, *, is_quick: bool = False) -> Findings:
    """Prove properties from invariants of the unfolded net, which needs no model file."""
    for i, p in _select_provable(search, properties).items():
        if p.claim in (*SAFETY, "progress", *EXTENDED_CLAIMS):
            with suppress(UnsupportedError):
                if proof := _find_proof(search, [search.unfolded_prover], i, is_quick=is_quick):
                    yield i, proof


def _find_proof(
    search: SearchState, provers: Sequence[Prover], i: int, *, is_quick: bool
) -> Verdict | None:
    """Return a proof that covers all cases or None, or raise UnsupportedError."""
    if not provers:
        return None
    p = search.properties[i]
    prove = prove_progress if p.claim in PROGRESS else Prover.prove_property
    if p.claim == "max_staleness":
        prove = prove_staleness
    facts: list[str] = []
    for prover in provers:
        used = prove(prover, p, is_quick=is_quick)
        if used is None:
            is_staleness = p.claim == "max_staleness"
            if advice := advise_on_staleness(prover) if is_staleness else prover.suggest_lemma(p):
                search.advice[i] = advice
            return None
        if used and len(prover.family.classes) > 1:
            used = [prover.family.describe_classes(), *used]
        case = " and ".join(map(format_formula, prover.family.case))
        facts += (f"if {case}: {fact}" if case else fact for fact in used)
    reason = (
        "follows from invariants of the net, for any delays" if facts else "holds in any marking"
    )
    return Verdict(holds=True, reason=reason, invariants=tuple(facts), untimed=True)


def _select_provable(search: SearchState, properties: Pending) -> Pending:
    """Leave out what the untimed net has settled, since invariants describe only that net."""
    if search.checker and search.is_finished:
        properties = {i: p for i, p in properties.items() if p.claim in EXTENDED_CLAIMS}
    return {
        i: p
        for i, p in properties.items()
        if search.verdicts[i].untimed is None and not search.is_too_hard(i)
    }
