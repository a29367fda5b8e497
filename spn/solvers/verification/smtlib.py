"""The proofs of a model's properties as one SMT-LIB script."""

from collections.abc import Iterable, Sequence

from spn.core import budget
from spn.core.expr.symbols import UnsupportedError
from spn.core.formatting import join_names
from spn.core.model import Model, Property
from spn.core.result import Verdict
from spn.core.version import __version__
from spn.proofs import Z3_LOCK
from spn.proofs.obligations import GUIDE, format_blocks, format_comment, recheck_invariants
from spn.proofs.smt import record_obligations
from spn.solvers.verification.allowances import scale_work
from spn.solvers.verification.kinds import Technique
from spn.solvers.verification.verdicts import WORK, ProofSearch


def format_script(
    model: Model, names: Sequence[str], verdicts: Iterable[tuple[Property, Verdict]]
) -> tuple[str, list[str]]:
    """Return the script for all values of `names`, and the proved properties that it lacks."""
    scope = f"for all {join_names(names)}" if names else "for one size"
    header = [f"Proof obligations of {model.name}, {scope}, written by spn {__version__}."]
    if given := [f"{p.name} = {p.value}" for p in model.parameters if p.given]:
        header.append(f"Parameters that were set, in base units: {', '.join(given)}.")
    header.append("")
    sections = []
    omitted = []
    first_with: dict[str, str] = {}
    for p, verdict in verdicts:
        blocks = _list_blocks(model, names, p) if verdict else []
        if not verdict:
            header.append(f"{p.name}: no obligations, since it is {verdict.verdict}.")
        elif not blocks and not budget.remaining():
            header.append(f"{p.name}: no obligations, since the time limit was reached.")
            omitted.append(p.name)
        elif not blocks:
            evidence = "; ".join((verdict.reason, *verdict.invariants))
            header.append(f"{p.name}: no obligations; proved by other means ({evidence}).")
            omitted.append(p.name)
        else:
            header.append(
                ", assuming ".join((f"{p.name}: proved below", *verdict.assumptions)) + "."
            )
            sections.append(format_comment(f"=== property {p.name} : {verdict.claim}"))
            shared = dict.fromkeys(first_with[x] for x in blocks if x in first_with)
            sections += (f"; It shares obligations with {name}, above." for name in shared)
            own = dict.fromkeys((x for x in blocks if x not in first_with), p.name)
            sections += own
            first_with |= own
    comment = format_comment("\n".join([*header, "", GUIDE]))
    return "\n\n".join([comment, "(set-logic ALL)", *sections]) + "\n", omitted


def _list_blocks(model: Model, names: Sequence[str], p: Property) -> list[str]:
    """Prove a property with the SMT solver alone. Return no blocks if that fails.

    The search is a new one, so that nothing is taken from the proof of another property.
    """
    techniques = Technique.SMT | Technique.UNFOLDING
    if p.claim == "max_staleness":  # Of the proofs from circuits, only this one states its queries.
        techniques |= Technique.CIRCUITS
    with Z3_LOCK, record_obligations() as record:
        (verdict,) = ProofSearch(model, names).decide([p], techniques=techniques)
        if not verdict:
            return []
        try:
            with budget.limit(None), budget.allow(scale_work(WORK)):
                for prover in record.provers:
                    recheck_invariants(prover)
        except UnsupportedError, budget.WorkLimitError, budget.TimeLimitError:
            return []
        return list(format_blocks(record.obligations))
