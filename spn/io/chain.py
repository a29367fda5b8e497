"""The Markov chain of a model, state by state: MatrixMarket, the explicit files of PRISM, and
Storm's DRN.

The chain is that on the tangible markings, vanishing ones eliminated and distributions of phase
type expanded into phases (whose places come last in the list of states). Measures that are averages
of markings (``E``, ``P``) or throughputs become state rewards, whose long-run average is the
measure; a model without measures gets the tokens of its places. Rates are printed in full (17
digits where needed), so that what is read back is the same number. Sources: the PRISM manual,
"Explicit Model Files" and "Explicit Model Import"; N. I. S. T. Matrix Market exchange formats; the
DRN format of Storm's documentation.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

import numpy as np

from spn.core.errors import Diagnostic
from spn.core.expr.nodes import Tokens
from spn.core.measure import Average, FiringRate, Measure, Primitive, Throughput, TimeAverage
from spn.core.model import Model
from spn.core.net.model import Memory, Timed
from spn.core.net.phase_expansion import Expansion, expand
from spn.io.plain import ExportedModel, cannot, identifiers, lost, no_links, renamed, unwritten
from spn.statespace.explore import explore
from spn.statespace.space import Floats, Ints, StateSpace

PRISM, DRN, MATRIX = "the explicit files", "DRN", "MatrixMarket"


@dataclass(frozen=True, slots=True, kw_only=True)
class Chain:
    """``places`` are identifiers, ``rewards`` state rewards by identifier, ``initial`` the states
    that the chain may begin in.
    """

    space: StateSpace
    places: tuple[str, ...]
    rewards: Mapping[str, Floats]
    initial: Ints
    dead: frozenset[int]
    warnings: tuple[Diagnostic, ...]

    @property
    def n(self) -> int:
        return self.space.rates.n


def chain_of(model: Model, to: str) -> Chain:
    """The chain of a model. E0851 where a distribution is not phase-type, where work goes over
    links, and where it begins in several markings at random, which none of the formats can say.
    """
    no_links(model.net, to)
    for t in model.net.transitions:
        if isinstance(t, Timed) and (
            t.distribution.phase_type() is None or t.memory is Memory.REPEAT
        ):
            raise cannot(
                to,
                f"the distribution of {t.name}, {t.distribution.describe()}, under memory "
                f"{t.memory}",
                t.distribution_span or t.span,
                "it is no Markov chain",
            )
    try:
        expansion = expand(model.net)
    except ValueError as error:
        raise cannot(to, f"this net: {error}", model.net.span) from None
    asked, left = _rewards(model, expansion)
    space = explore(expansion.net, [p for parts in asked.values() for p in parts])
    initial = np.flatnonzero(space.initial > 0)
    if len(initial) != 1:
        raise cannot(
            to,
            f"that the chain begins in one of {len(initial)} markings at random",
            model.net.span,
            "put a timed transition first",
        )
    names = identifiers(p.name for p in expansion.net.places)
    titles = identifiers(asked)
    zero = np.zeros(space.rates.n)
    rewards = {
        titles[n]: sum((np.asarray(space.rewards[p]) for p in parts), zero)
        for n, parts in asked.items()
    }
    out = np.diff(space.rates.indptr)
    warnings = (
        *left,
        *unwritten(model, to, measures=True),
        *renamed(names, to),
        *renamed(titles, to),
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
) -> tuple[dict[str, list[Primitive]], list[Diagnostic]]:
    """The primitives whose sum is a reward, by the name of its measure; and warnings of the
    measures that are no rewards.
    """
    measures: Sequence[Measure] = model.measures or [
        Measure(name=p.name, body=Average(Tokens(p.name))) for p in model.net.places
    ]
    found: dict[str, list[Primitive]] = {}
    other = []
    for m in measures:
        match m.body:
            case Average(value=v, given=None):
                found[m.name] = [TimeAverage(v)]
            case Throughput(transition=t):
                found[m.name] = [FiringRate(u) for u in expansion.completions.get(t, (t,))]
            case _:
                other.append(m.name)
    left = (
        [lost(f"measures that are no average of a reward are left out: {', '.join(other)}")]
        if other
        else []
    )
    return found, left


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
    found: list[list[int]] = chain.space.markings[:].tolist()
    return found


# --- PRISM ----------------------------------------------------------------------------------------


def write_prism(model: Model) -> ExportedModel:
    """``.tra`` (rates), ``.sta`` (markings), ``.lab`` (``init`` and ``deadlock``) and one
    ``.NAME.srew`` for each reward.
    """
    chain = chain_of(model, PRISM)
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
        some = np.flatnonzero(values).tolist()
        files[f".{name}.srew"] = [
            f"{chain.n} {len(some)}",
            *(f"{i} {_number(values[i])}" for i in some),
        ]
    return ExportedModel(
        files={k: "\n".join(lines) + "\n" for k, lines in files.items()}, warnings=chain.warnings
    )


# --- MatrixMarket ---------------------------------------------------------------------------------


def write_matrix(model: Model) -> ExportedModel:
    """The generator (rows sum to 0, counted from 1), and the markings in ``.sta``."""
    chain = chain_of(model, MATRIX)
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
    left = (
        [
            lost(
                f"{MATRIX}: rewards of measures are left out; the explicit files (--to tra) hold "
                "them"
            )
        ]
        if model.measures
        else []
    )
    return ExportedModel(
        files={"": "\n".join(lines) + "\n", ".sta": "\n".join(sta) + "\n"},
        warnings=(*chain.warnings, *left),
    )


# --- DRN ------------------------------------------------------------------------------------------


def write_drn(model: Model) -> ExportedModel:
    """One file: rates, state rewards, and the labels ``init`` and ``deadlock``."""
    chain = chain_of(model, DRN)
    rates, exits = chain.space.rates, chain.space.rates.exits()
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
    starts, columns, values = rates.indptr.tolist(), rates.columns.tolist(), rates.values.tolist()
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
