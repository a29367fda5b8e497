"""The queries on which a proof rests, written in SMT-LIB 2 for another solver to check.

A *proof obligation* is a query that must be unsatisfiable. :mod:`spn.proofs.smt` records them while
a proof is repeated. They assume the prover's invariants, so :func:`recheck_invariants` adds a proof
of those by induction. The reader then need not trust the search that found them. ``GUIDE``, the
header of each script, lists what must still be trusted.
"""

import re
import textwrap
from collections.abc import Iterable, Iterator, Sequence
from itertools import groupby

import z3

from spn.core.expr.symbols import UnsupportedError, conjoin, find_places
from spn.core.net.model import Transition
from spn.proofs.abstraction import ACTOR, Formula, InitialMarking, Marking, Successor, evaluate_at
from spn.proofs.flows import describe_invariant
from spn.proofs.prover import Prover
from spn.proofs.smt import Obligation, Term, explain

_NEUTRAL = {"+": "0", "and": "true", "or": "false"}
GUIDE = """\
Every (check-sat) must answer unsat. Run the solver in its incremental mode. A block states \
premises, and then denies each of their consequences in turn. Variables are named after places, or \
after transitions if they count firings. A suffix such as !3 tells markings apart.

Taken on trust:
- The translation of the model into formulas: enabling, firing, the state equation, the valid \
parameter values and their division into cases.
- The abstraction of replicas. A replicated place is a function on the sort Replica, with a \
variable for its total. What holds for all replicas is stated for a few witnesses. `each` is any \
replica, and `actor` is the one that fires.
- The rules that combine the obligations, such as induction over the firings of a run.
- The rule for `progress` and `survives`: time passes, and a running clock expires unless it is \
disabled or reset. Which transitions can do so, and which cannot recur, is partly read off the arcs.
- The rule for `max_staleness`: which places hold a gradient, and which transitions apply or discard \
it, is read off the arcs and the roles.
- Version numbers: the places <version> and <stamp> are added to the net. Each update raises the \
first, and each read copies it to the second. Their difference is the staleness of a gradient if no \
read finds an earlier gradient on its route, which is among the obligations.
- The rule for rings. Its variables are indices and parameters. The paths and their tokens are read \
off the arcs; the obligations show that they exist at every size, and hold one token. That the \
transitions of such a circuit take turns is not checked.
"""


def recheck_invariants(prover: Prover) -> None:
    """Prove a prover's invariants by induction, including those that linear algebra has found.

    Raises UnsupportedError if that fails.
    """
    invariants = list(dict.fromkeys(prover.invariants))
    if not invariants:
        return
    initial = InitialMarking(Formula(prover.family))
    violated = initial.truth(~conjoin(invariants))
    listed = "".join(f"\n  {describe_invariant(x)}" for x in invariants)
    with explain(f"These invariants hold initially:{listed}"):
        may_fail = initial.formula.create_solver().is_satisfiable(violated)
    # Most firings preserve them even without their sums over the replicas, which slow solvers down.
    plain = Marking(Formula(prover.family))
    plain.formula.assume(*map(plain.truth, invariants))
    doubtful = _select_breaking(prover, plain, prover.net.transitions)
    summed = prover.create_marking(Formula(prover.family))
    if may_fail or _select_breaking(prover, summed, doubtful):
        raise UnsupportedError("the invariants could not be proved by induction")


def _select_breaking(
    prover: Prover, before: Marking, transitions: Sequence[Transition]
) -> list[Transition]:
    """Return the transitions that may break an invariant if they fire in a marking."""
    steps = []
    for t in transitions:
        after = Successor(before, t)
        claims = [x for x in prover.invariants if find_places(x) & after.effects.keys()]
        if claims:
            fires = evaluate_at(before.truth(prover.may_fire(t)), ACTOR)
            steps.append((t, fires, after.truth(~conjoin(claims))))
    solver = before.formula.create_solver()
    breaking = []
    for t, fires, violated in steps:
        with explain(f"{t.name} preserves the invariants whose places it changes."):
            if solver.is_satisfiable(fires, violated):
                breaking.append(t)
    return breaking


def format_comment(text: str) -> str:
    """Format paragraphs as comments."""
    wrapped = (textwrap.wrap(line, 98, subsequent_indent="  ") for line in text.splitlines())
    return "\n".join(f"; {line}".rstrip() for lines in wrapped for line in lines or [""])


def format_blocks(obligations: Iterable[Obligation]) -> Iterator[str]:
    """Yield a self-contained script for each sequence of obligations with the same premises."""
    for _, same in groupby(
        obligations, lambda obligation: [term.get_id() for term in obligation.premises]
    ):
        group = list(same)
        premises = group[0].premises
        lines = [
            "(push 1)",
            *_declare([*premises, *(term for obligation in group for term in obligation.denial)]),
        ]
        lines += _assert(premises)
        for obligation in group:
            query = [
                format_comment(obligation.meaning),
                "(push 1)",
                *_assert(obligation.denial),
                "(check-sat)",
            ]
            lines.append(textwrap.indent("\n".join([*query, "(pop 1)"]), "  "))
        yield "\n".join([*lines, "(pop 1)"])


def _declare(terms: Sequence[Term]) -> list[str]:
    """Return the declarations of the sorts, variables and functions in some terms."""
    # A solver would simplify the terms, and could lose variables that the script still names.
    formula = z3.And(*terms)
    script = z3.Z3_benchmark_to_smtlib_string(
        formula.ctx_ref(), "", "", "", "", 0, None, formula.ast
    )
    return [line for line in script.splitlines() if line.startswith("(declare-")]


def _assert(terms: Iterable[Term]) -> list[str]:
    """Format each distinct conjunct as an assertion."""
    lines = []
    for term in terms:
        if z3.is_and(term):
            lines += _assert(term.children())
        else:
            lines.append(f"(assert {_pad_operands(term.sexpr())})")
    return list(dict.fromkeys(lines))


def _pad_operands(text: str) -> str:
    """Rewrite ``(+ x)``, which only Z3 accepts, as ``(+ x 0)``; likewise ``and`` and ``or``."""
    open_lists: list[list[str]] = [[]]  # the items so far within each open parenthesis
    pieces = []
    for token in re.findall(r"\|[^|]*\||[()]|[^\s()]+|\s+", text):
        if token == ")":
            head, *operands = open_lists.pop()
            if head in _NEUTRAL and len(operands) == 1:
                pieces.append(f" {_NEUTRAL[head]}")
        elif not token.isspace():
            open_lists[-1].append(token)
        if token == "(":
            open_lists.append([])
        # Z3 prints an empty conjunction as a bare `and`, which becomes `true`.
        has_no_operands = token in _NEUTRAL and pieces[-1:] != ["("]
        pieces.append(_NEUTRAL[token] if has_no_operands else token)
    return "".join(pieces)
