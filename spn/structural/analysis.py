"""Entry points of structural analysis."""

from collections.abc import Mapping, Sequence
from functools import cached_property
from typing import Any, Protocol

from spn.core.display import Tabular
from spn.core.errors import AnalysisError, make_error
from spn.core.formatting import join_names
from spn.core.immutable import immutable
from spn.core.keywords import strict_keywords
from spn.core.net.model import Net, name_initial_tokens
from spn.core.table import Align, Column, Table
from spn.structural import semiflows as search
from spn.structural.algebra import StepBudget, StepLimitError, kernel, row_reduce
from spn.structural.bounds import bounds as quick_bounds
from spn.structural.bounds import place_bounds
from spn.structural.classes import classes, obstacles, restrictions
from spn.structural.conflicts import ConflictSet, conflict_sets
from spn.structural.incidence import Incidence, Vector, incidence
from spn.structural.lint.confusion import confusions
from spn.structural.liveness import Commoner, commoner, decide_commoner, inapplicable
from spn.structural.lp import alternative_certificate, positive_certificate
from spn.structural.proof import weighted_sum
from spn.structural.siphons import Places, Sets, minimal_siphons, minimal_traps
from spn.structural.throughput import ThroughputBound, throughput_bounds

MAX_LISTED = 12  # invariants, and terms of one, in the short form


class HasNet(Protocol):
    """Any object that holds a net, such as a Model."""

    @property
    def net(self) -> Net:
        """The net to analyse."""


@immutable(kw_only=True)
class Flows:
    """P-flows or T-flows, as weights by node name.

    ``minimal`` holds all minimal semiflows, or none if ``stopped`` gives a reason. ``basis`` spans
    the signed flows. If it is too costly to compute, it is empty and ``dimension`` is None.
    """

    minimal: tuple[Mapping[str, int], ...]
    stopped: str
    basis: tuple[Mapping[str, int], ...]
    dimension: int | None


@immutable(kw_only=True)
class Invariant:
    """A weighted sum of tokens that is ``total`` in every reachable marking."""

    weights: Mapping[str, int]
    total: int


@immutable(kw_only=True, slots=False, repr=False, enforced=True)
class Structure(Tabular):
    """Structural properties of a net, as returned by :func:`structure`.

    True and False are backed by certificates verified in integer arithmetic. None means unknown.

    Attributes
    ----------
    rank : int or None
        Rank of the incidence matrix.
    p_flows, t_flows : Flows
        Place and transition flows.
    invariants : tuple of Invariant
        One per minimal P-semiflow, or per basis vector if there are too many semiflows.
    bounds : mapping of str to int or None
        Upper bound on the token count of each place.
    bounded : bool or None
        Whether the net is bounded for every initial marking.
    conservative : bool or None
        Whether a positive weighting of all places is invariant.
    consistent, repetitive : bool or None
        Whether a positive firing count vector reproduces (consistent) or covers (repetitive) the
        marking. None if multiplicities depend on the marking.
    classes : tuple of str
        Net classes, such as "free choice".
    siphons, traps : Sets
        Minimal siphons and traps. The search can take seconds, so it waits until they are read.
    commoner : Commoner
        The siphon-trap property and its consequences. Reading it starts the search for siphons.
    conflicts, confusions : tuple
        Extended conflict sets, and triples of immediate transitions in confusion.
    remarks : tuple of str
        Caveats for extensions such as inhibitor arcs.
    limits : Limits
        The limits of each search.
    """

    net: Net
    rank: int | None
    p_flows: Flows
    t_flows: Flows
    invariants: tuple[Invariant, ...]
    bounds: Mapping[str, int | None]
    bounded: bool | None
    conservative: bool | None
    consistent: bool | None
    repetitive: bool | None
    classes: tuple[str, ...]
    conflicts: tuple[ConflictSet, ...]
    confusions: tuple[tuple[str, str, str], ...]
    remarks: tuple[str, ...]
    limits: search.Limits

    @cached_property
    def siphons(self) -> Sets:
        """The minimal siphons."""
        return minimal_siphons(self.net, self.limits)

    @cached_property
    def traps(self) -> Sets:
        """The minimal traps."""
        return minimal_traps(self.net, self.limits)

    @cached_property
    def commoner(self) -> Commoner:
        """The siphon-trap property, with all the minimal siphons that violate it."""
        return commoner(self.net, self.siphons)

    def __repr__(self) -> str:
        """Summarise the classes, invariants and places without a bound."""
        lines = [f"structure of {self.net.name}: {', '.join(self.classes) or 'not ordinary'}"]
        for i in self.invariants[:MAX_LISTED]:
            lines.append(
                "  "
                f"{weighted_sum(list(i.weights), dict(enumerate(i.weights.values())), MAX_LISTED)} "
                f"= {i.total}"
            )
        left = len(self.invariants) - MAX_LISTED
        unbounded = [p for p, b in self.bounds.items() if b is None]
        if left > 0:
            lines.append(f"  … {left} more invariants")
        if unbounded:
            more = ", …" if len(unbounded) > MAX_LISTED else ""
            lines.append(f"no bound: {', '.join(unbounded[:MAX_LISTED])}{more}")
        return "\n".join(lines)

    def names(self, places: Places) -> tuple[str, ...]:
        """Return the names of a set of place indices, in declaration order."""
        return tuple(self.net.places[p].name for p in sorted(places))

    def to_records(self) -> list[dict[str, Any]]:
        """Return the initial marking and the bound (None if unknown) of each place."""
        return [
            {"place": p.name, "initial": p.initial, "bound": self.bounds[p.name]}
            for p in self.net.places
        ]

    def to_table(self) -> Table:
        """Tabulate the initial marking and the bound of each place."""
        unknown = "finite" if self.bounded else "none"  # Bounds of a large net are not computed.
        most = {name: unknown if n is None else str(n) for name, n in self.bounds.items()}
        rows = tuple((p.name, str(p.initial), most[p.name]) for p in self.net.places)
        return Table(
            (Column("place"), Column("initial", Align.RIGHT), Column("at most", Align.RIGHT)), rows
        )

    def to_dict(self) -> dict[str, Any]:
        """Convert to JSON-compatible data."""
        return {
            "model": self.net.name,
            "places": len(self.net.places),
            "transitions": len(self.net.transitions),
            "rank": self.rank,
            "invariants": [{"weights": dict(i.weights), "total": i.total} for i in self.invariants],
            "p_flows": _flows_dict(self.p_flows),
            "t_flows": _flows_dict(self.t_flows),
            "bounds": dict(self.bounds),
            **{
                key: getattr(self, key)
                for key in ("bounded", "conservative", "consistent", "repetitive")
            },
            "classes": list(self.classes),
            "siphons": self._sets(self.siphons),
            "traps": self._sets(self.traps),
            "commoner": {
                "holds": self.commoner.holds,
                "uncontrolled_siphons": [list(self.names(s)) for s in self.commoner.uncontrolled],
                "deadlock_free": self.commoner.deadlock_free,
                "live": self.commoner.live,
                "why": self.commoner.why,
            },
            "conflicts": [
                {"transitions": list(c.transitions), "equal": c.equal, "immediate": c.immediate}
                for c in self.conflicts
            ],
            "confusions": [{"first": u, "other": v, "decided": w} for u, v, w in self.confusions],
            "remarks": list(self.remarks),
        }

    def _sets(self, minimal: Sets) -> dict[str, Any]:
        return {"sets": [list(self.names(s)) for s in minimal.sets], "stopped": minimal.stopped}


def _flows_dict(flows: Flows) -> dict[str, Any]:
    return {
        "dimension": flows.dimension,
        "minimal": [dict(y) for y in flows.minimal],
        "stopped": flows.stopped,
        "basis": [dict(y) for y in flows.basis],
    }


def structure(model: Net | HasNet, *, most: int = 2_000, seconds: float = 5.0) -> Structure:
    """Analyse the structure of a net without building its state space; see :func:`spn.structure`."""
    if isinstance(most, bool) or not isinstance(most, int) or most < 1 or not seconds > 0:
        raise make_error(
            AnalysisError,
            "E0682",
            f"the limits are most = {most!r}, seconds = {seconds!r}; both must be positive",
        )
    net = net_of(model).unfold()
    matrix = incidence(net)
    limits = search.Limits(most=most, seconds=seconds)
    p_flows = _place_flows(matrix, limits)
    t_flows = _transition_flows(matrix, limits)
    behaviour = _behaviour(net, matrix, p_flows, t_flows)
    # In a consistent net, a sum of tokens that never rises is constant. The semiflows then give the
    # same bounds as the linear programs.
    is_settled = behaviour["consistent"] and quick_bounds(net).complete
    bounds = place_bounds(net, best=not is_settled)
    return Structure(
        net=net,
        rank=_rank(matrix, seconds),
        p_flows=p_flows,
        t_flows=t_flows,
        invariants=_invariants(net, p_flows),
        bounds={p.name: b for p, b in zip(net.places, bounds, strict=True)},
        **behaviour,
        classes=classes(net),
        conflicts=conflict_sets(net),
        confusions=tuple(confusions(net)),
        remarks=_remarks(net, matrix),
        limits=limits,
    )


@strict_keywords
def bounds(model: Net | HasNet, *transitions: str) -> tuple[ThroughputBound, ...]:
    """Bound throughputs by linear programming, from the structure and mean firing times.

    See :mod:`spn.structural.throughput` for the constraints and references.

    Parameters
    ----------
    model : Model or Net
        The net to analyse. No state space is built.
    *transitions : str
        Transitions to bound. Defaults to all.

    Returns
    -------
    tuple of ThroughputBound
        Lower and upper bounds in firings per second.

    Raises
    ------
    AnalysisError
        If a transition is unknown, the net is too large or the program cannot be solved (E0681).

    Examples
    --------
    >>> builder = spn.NetBuilder()
    >>> builder.place("idle", 3)
    >>> builder.timed("work", "idle", "idle", 0.5, servers=2)
    >>> round(bounds(builder.build(), "work")[0].upper, 6)
    4.0
    """
    net = net_of(model).unfold()
    deadlock_free = (
        not inapplicable(net)
        and decide_commoner(net, search.Limits(most=500, seconds=1.0)).deadlock_free is True
    )
    return throughput_bounds(net, transitions or None, deadlock_free=deadlock_free)


def net_of(model: Net | HasNet) -> Net:
    """Return a net itself or the net of a model, and raise TypeError otherwise."""
    net = model if isinstance(model, Net) else getattr(model, "net", None)
    if not isinstance(net, Net):
        raise TypeError(f"expected a Model or a Net, got {type(model).__name__}")
    return net


# --- parts ----------------------------------------------------------------------------------------


def _rank(matrix: Incidence, seconds: float) -> int | None:
    try:
        return len(row_reduce([c.changes for c in matrix.columns], StepBudget(seconds)))
    except StepLimitError:
        return None


def _place_flows(matrix: Incidence, limits: search.Limits) -> Flows:
    rays = search.place_semiflows(matrix, limits)
    return _flows(
        rays, [c.changes for c in matrix.columns], range(len(matrix.places)), matrix.places, limits
    )


def _transition_flows(matrix: Incidence, limits: search.Limits) -> Flows:
    rays = search.transition_semiflows(matrix, limits)
    return _flows(
        rays,
        search.transition_rows(matrix),
        search.constant_transitions(matrix),
        matrix.transitions,
        limits,
    )


def _flows(
    rays: search.Rays,
    rows: Sequence[Vector],
    variables: Sequence[int],
    names: Sequence[str],
    limits: search.Limits,
) -> Flows:
    try:
        basis = kernel(rows, variables, StepBudget(limits.seconds))
    except StepLimitError:
        return Flows(
            minimal=_by_name(rays.vectors, names), stopped=rays.stopped, basis=(), dimension=None
        )
    return Flows(
        minimal=_by_name(rays.vectors, names),
        stopped=rays.stopped,
        basis=_by_name(basis, names),
        dimension=len(basis),
    )


def _by_name(vectors: Sequence[Vector], names: Sequence[str]) -> tuple[dict[str, int], ...]:
    return tuple({names[k]: v for k, v in sorted(y.items())} for y in vectors)


def _invariants(net: Net, flows: Flows) -> tuple[Invariant, ...]:
    initial = name_initial_tokens(net)
    chosen = flows.basis if flows.stopped else flows.minimal
    return tuple(
        Invariant(weights=y, total=sum(w * initial[p] for p, w in y.items())) for y in chosen
    )


def _behaviour(
    net: Net, matrix: Incidence, p_flows: Flows, t_flows: Flows
) -> dict[str, bool | None]:
    """Decide boundedness, conservativeness, consistency and repetitiveness by certificates."""
    columns = [c.changes for c in matrix.columns]
    rows = matrix.by_place()
    n = len(matrix.places)
    m = len(columns)
    varies = bool(matrix.varying)
    # These can stop the firings that would fill a place.
    is_limited = not {"inhibitor arcs", "guards", "capacities"}.isdisjoint(obstacles(net))

    def decide(of_places: bool, rising: int, *, may_refute: bool) -> bool | None:
        own, other = ((columns, n), (rows, m)) if of_places else ((rows, m), (columns, n))
        # Semiflows that cover all nodes add up to a certificate, without a linear program.
        semiflows = (p_flows if of_places else t_flows).minimal
        if len({name for y in semiflows for name in y}) == own[1]:
            return True
        if positive_certificate(*own, rising=rising) is not None:
            return True
        side = 1 if of_places else -1
        if may_refute and alternative_certificate(*other, rising=side, signed=not rising):
            return False
        return None

    return {
        "bounded": decide(True, -1, may_refute=not (varies or is_limited)),
        "conservative": decide(True, 0, may_refute=not varies),
        "consistent": None if varies else decide(False, 0, may_refute=True),
        "repetitive": None if varies else decide(False, 1, may_refute=True),
    }


def _remarks(net: Net, matrix: Incidence) -> tuple[str, ...]:
    """Explain how extensions of place/transition nets qualify the results."""
    remarks = []
    special = obstacles(net)
    if special:
        remarks.append(f"invariants, bounds, siphons and traps hold with {join_names(special)}")
        remarks.append("the net classes refer only to input and output arcs")
    if {"inhibitor arcs", "guards", "capacities"} & set(special):
        remarks.append("transition invariants may not be realisable, and bounds may not be tight")
    if matrix.varying:
        names = ", ".join(matrix.transitions[t] for t in sorted(matrix.varying)[:5]) + (
            ", …" if len(matrix.varying) > 5 else ""
        )
        remarks.append(
            f"transitions whose effect depends on the marking are left out of the transition "
            f"invariants: {names}"
        )
    if limits := restrictions(net):
        remarks.append(f"siphons and traps do not prove liveness with {join_names(limits)}")
    return tuple(remarks)
