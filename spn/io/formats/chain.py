"""Export of the underlying CTMC as MatrixMarket, PRISM explicit files or Storm DRN.

Vanishing markings are eliminated and phase-type distributions are expanded, with the phase places
listed last. Averages (``E``, ``P``) and throughputs become state rewards. Without measures, the
rewards are the token counts. Rates are written with enough digits to round-trip.

References: the PRISM manual, "Explicit Model Files" and "Explicit Model Import"; the NIST Matrix
Market exchange formats; the DRN format in Storm's documentation.
"""

from collections.abc import Mapping, Sequence

import numpy as np

from spn.core.arrays import Floats, Ints
from spn.core.errors import Diagnostic
from spn.core.expr.nodes import Tokens
from spn.core.immutable import immutable
from spn.core.measure import Average, FiringRate, Measure, Reward, Throughput, TimeAverage
from spn.core.model import Model
from spn.core.net.model import Memory, Timed
from spn.core.net.names import get_statement
from spn.core.net.phase_expansion import Expansion, expand
from spn.io.formats.plain import (
    ExportedModel,
    export_error,
    export_warning,
    identifiers,
    omission_warnings,
    reject_transfers,
    rename_warnings,
)
from spn.io.formats.prism import RESERVED
from spn.statespace.explore import explore
from spn.statespace.space import StateSpace
from spn.structural.token_identity import find_distinct_tokens

PRISM = "the explicit files"
DRN = "DRN"
MATRIX = "MatrixMarket"


@immutable(kw_only=True)
class Chain:
    """A CTMC with place identifiers, named state rewards and initial states."""

    space: StateSpace
    places: tuple[str, ...]
    rewards: Mapping[str, Floats]
    initial: Ints
    dead: frozenset[int]
    warnings: tuple[Diagnostic, ...]

    @property
    def n(self) -> int:
        """The number of states."""
        return self.space.rates.n


def build_chain(model: Model, to: str) -> Chain:
    """Build a model's CTMC.

    Raises ModelError (E0851) for distributions that are not phase-type, for link transfers, and for
    a random initial marking.
    """
    reject_transfers(model.net, to)
    for t in model.net.transitions:
        if isinstance(t, Timed) and (
            t.distribution.phase_type() is None or t.memory is Memory.REPEAT
        ):
            raise export_error(
                to,
                f"the distribution of {get_statement(t.name)}, {t.distribution.describe()}, under memory "
                f"{t.memory}",
                t.delay_span,
                "the model is not a Markov chain",
            )
    if clocked := find_distinct_tokens(model.net):
        what = f"the clocks of individual tokens in {clocked.place.name}"
        raise export_error(to, what, clocked.place.span, "simulate the model")
    try:
        expansion = expand(model.net)
    except ValueError as error:
        raise export_error(to, f"this net: {error}", model.net.span) from None
    reward_terms, omissions = _rewards(model, expansion)
    space = explore(expansion.net, [p for parts in reward_terms.values() for p in parts])
    initial = np.flatnonzero(space.initial > 0)
    if len(initial) != 1:
        raise export_error(
            to,
            f"that the chain begins in one of {len(initial)} markings at random",
            model.net.span,
            "put a timed transition first",
        )
    names = identifiers((p.name for p in expansion.net.places), RESERVED)
    titles = identifiers(reward_terms)
    zero = np.zeros(space.rates.n)
    rewards = {
        titles[n]: sum((np.asarray(space.rewards[p]) for p in parts), zero)
        for n, parts in reward_terms.items()
    }
    out = np.diff(space.rates.indptr)
    warnings = (
        *omissions,
        *omission_warnings(model, to, measures=True),
        *rename_warnings(names, to),
        *rename_warnings(titles, to),
    )
    dead = frozenset(np.flatnonzero(out == 0).tolist())
    return Chain(
        space=space,
        places=tuple(names.values()),
        rewards=rewards,
        initial=initial,
        dead=dead,
        warnings=warnings,
    )


def _rewards(
    model: Model, expansion: Expansion
) -> tuple[dict[str, list[Reward]], list[Diagnostic]]:
    """Return the reward terms of each measure, and warnings for unsupported measures."""
    measures: Sequence[Measure] = model.measures or [
        Measure(name=p.name, body=Average(Tokens(p.name))) for p in model.net.places
    ]
    terms: dict[str, list[Reward]] = {}
    other = []
    for m in measures:
        match m.body:
            case Average(value=v, given=None):
                terms[m.name] = [TimeAverage(v)]
            case Throughput(transition=t):
                terms[m.name] = [FiringRate(u) for u in expansion.completions.get(t, (t,))]
            case _:
                other.append(m.name)
    omissions = (
        [
            export_warning(
                f"measures other than averages of a reward are left out: {', '.join(other)}"
            )
        ]
        if other
        else []
    )
    return terms, omissions


def _number(x: float) -> str:
    return repr(float(x)).removesuffix(".0")


def _entries(chain: Chain) -> list[tuple[int, int, str]]:
    rates = chain.space.rates
    return list(
        zip(
            rates.sources().tolist(),
            rates.columns.tolist(),
            map(_number, rates.values.tolist()),
            strict=True,
        )
    )


def _rows(chain: Chain) -> list[list[int]]:
    markings: list[list[int]] = chain.space.markings[:].tolist()
    return markings


# --- PRISM ----------------------------------------------------------------------------------------


def write_prism(model: Model) -> ExportedModel:
    """Export ``.tra`` rates, ``.sta`` markings, ``.lab`` labels and ``.NAME.srew`` rewards."""
    chain = build_chain(model, PRISM)
    entries = _entries(chain)
    tra = [f"{chain.n} {len(entries)}", *(f"{i} {j} {q}" for i, j, q in entries)]
    rows = _rows(chain)
    sta = [
        f"({','.join(chain.places)})",
        *(f"{i}:({','.join(map(str, row))})" for i, row in enumerate(rows)),
    ]
    labels = {i: [0] for i in chain.initial.tolist()}
    for i in chain.dead:
        labels.setdefault(i, []).append(1)
    lab = [
        '0="init" 1="deadlock"',
        *(f"{i}: {' '.join(map(str, labels[i]))}" for i in sorted(labels)),
    ]
    files = {"": tra, ".sta": sta, ".lab": lab}
    for name, values in chain.rewards.items():
        nonzero = np.flatnonzero(values).tolist()
        files[f".{name}.srew"] = [
            f"{chain.n} {len(nonzero)}",
            *(f"{i} {_number(values[i])}" for i in nonzero),
        ]
    return ExportedModel(
        files={k: "\n".join(lines) + "\n" for k, lines in files.items()}, warnings=chain.warnings
    )


# --- MatrixMarket ---------------------------------------------------------------------------------


def write_matrix(model: Model) -> ExportedModel:
    """Export the generator matrix with 1-based indices, and the markings as ``.sta``."""
    chain = build_chain(model, MATRIX)
    exits = chain.space.rates.exits()
    entries = [(i + 1, j + 1, q) for i, j, q in _entries(chain)]
    entries += [(i + 1, i + 1, _number(-exits[i])) for i in np.flatnonzero(exits).tolist()]
    head = [
        "%%MatrixMarket matrix coordinate real general",
        f"% generator; the chain begins in row {chain.initial[0] + 1}",
    ]
    lines = [
        *head,
        f"{chain.n} {chain.n} {len(entries)}",
        *(f"{i} {j} {q}" for i, j, q in sorted(entries)),
    ]
    rows = _rows(chain)
    sta = [" ".join(chain.places), *(" ".join(map(str, row)) for row in rows)]
    omissions = (
        [
            export_warning(
                f"{MATRIX}: rewards of measures are left out; the explicit files (--format tra) hold "
                "them"
            )
        ]
        if model.measures
        else []
    )
    return ExportedModel(
        files={"": "\n".join(lines) + "\n", ".sta": "\n".join(sta) + "\n"},
        warnings=(*chain.warnings, *omissions),
    )


# --- DRN ------------------------------------------------------------------------------------------


def write_drn(model: Model) -> ExportedModel:
    """Export rates, state rewards and the labels ``init`` and ``deadlock`` in one file."""
    chain = build_chain(model, DRN)
    rates = chain.space.rates
    exits = chain.space.rates.exits()
    lines = [
        "@type: CTMC",
        "@parameters",
        "",
        "@reward_models",
        " ".join(chain.rewards),
        "@nr_states",
        str(chain.n),
        "@nr_choices",
        str(chain.n),
    ]
    lines.append("@model")
    first = int(chain.initial[0])
    starts = rates.indptr.tolist()
    columns = rates.columns.tolist()
    values = rates.values.tolist()
    for i in range(chain.n):
        rewards = (
            f" [{', '.join(_number(v[i]) for v in chain.rewards.values())}]"
            if chain.rewards
            else ""
        )
        labels = (" init" if i == first else "") + (" deadlock" if i in chain.dead else "")
        lines += [f"state {i} !{_number(exits[i] or 1.0)}{rewards}{labels}", "\taction 0"]
        lines += [
            f"\t\t{columns[k]} : {_number(values[k])}" for k in range(starts[i], starts[i + 1])
        ] or [f"\t\t{i} : 1"]
    return ExportedModel(files={"": "\n".join(lines) + "\n"}, warnings=chain.warnings)
