"""What can be proved about training mechanisms.

A mechanism is a model of distributed training with the measure ``staleness``, the number of updates
applied while a gradient is in progress. The first worker's places and transitions are recognised by
their names in the model library (docs/reference/mechanisms.md). A guarantee is undecided if those
names are missing or its check exceeds the limits below. Every guarantee is about the model that was
solved, at its own size and with its delays, unless it is marked "(untimed)".
"""

from __future__ import annotations

import math
from collections.abc import Callable, Set
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import permutations

from spn.core import budget
from spn.core.errors import ModelError, RunInterruptedError, SpnError
from spn.core.expr.linear import linear_form
from spn.core.expr.nodes import Binary, BinaryOp, Number, Tokens, as_node, places_of
from spn.core.formatting import join_names
from spn.core.measure import Average, FiringRate, atoms, measure_rewards
from spn.core.model import Model, Property
from spn.core.net.enabling import whenever_enabled
from spn.core.net.model import Arc, ArcKind, Net, Timed, timed_transitions, transition_index
from spn.core.result import Result
from spn.core.result_table import MODEL, ResultTable
from spn.experiments.runner import Point
from spn.solvers import solve
from spn.solvers.properties import check_properties
from spn.statespace.properties import Verdict
from spn.statespace.space import Limits
from spn.structural.bounds import add_sum, best_bound, max_firings_while_held, terminates_without
from spn.structural.incidence import incidence
from spn.structural.marked_graph import dominates, precedence_graph
from spn.structural.proof import prove

SECONDS = 30.0  # per verdict
SIMULATION_SECONDS = 3.0  # for each of the two nets that are checked against each other
LIMITS = Limits(states=50_000)
MAX_ALTERNATIVES = 8  # with more rows than this, only the last row of each model is examined
MAX_UNFOLDED = 128  # workers
MAX_TERMS = 200  # places in a sum that is built here, whose depth grows with their number
UNDECIDED = "undecided"
UNTIMED = " (untimed)"
HEADINGS = ("deadlock-free", "max staleness", "max buffers", "survives a stopped worker")
_COMPUTING = ("ready[1,", "fetched")
_NO_DEADLOCK = Property(name="deadlock freedom", claim="deadlock_free", conditions=())
_NO_VERDICT = "neither a proof nor a counterexample was found"
_NO_TIME = "the time limit was reached"
_ALL_WAIT = "all workers wait for the stopped one, whatever the delays"
_UNFOLDED = "the net with unfold = true"


class _UndecidedError(Exception):
    """A guarantee cannot be decided, for the reason in the message."""


def add_guarantees(table: ResultTable, points: list[Point]) -> ResultTable:
    """Add ``guarantees`` and ``dominance`` to the details of a comparison of mechanisms.

    If the number of workers varies, the smallest number above two is used, or the largest number
    if none exceeds two.
    """
    if len(table.rows) != len(points):
        return table
    solved = [(r.coordinates, p) for r, p in zip(table.rows, points, strict=True) if r.result]
    sizes = sorted({at.get("workers", 0) for at, _ in solved})
    size = next((n for n in sizes if n > 2), max(sizes, default=0))
    solved = [(at, p) for at, p in solved if at.get("workers", 0) == size]
    if len(solved) > MAX_ALTERNATIVES:
        solved = list({at[MODEL]: (at, p) for at, p in solved}.values())
    rows = []
    mechanisms = {}
    notes = []
    for k, (at, point) in enumerate(solved):
        label = table.label(at)
        cells = dict.fromkeys(HEADINGS, UNDECIDED)
        reasons = dict.fromkeys(HEADINGS, _NO_TIME)
        # One share of the time is left for the theorems and the output.
        with suppress(budget.TimeLimitError), budget.share(1 / (len(solved) - k + 1)):
            budget.check()
            model = replace(point, measures=None, properties=True).load()
            if not any(m.name in ("staleness", "step_time") for m in model.measures):
                continue
            mechanisms[label] = _Mechanism(model)
            cells, reasons = mechanisms[label].derive()
        rows.append({MODEL: label, **cells})
        for reason in dict.fromkeys(reasons.values()):
            headings = join_names([h for h in reasons if reasons[h] == reason])
            notes.append(f"Undecided for ({label}): {headings}, because {reason}.")
        if untimed := [h for h in HEADINGS if cells[h].endswith(UNTIMED)]:
            notes.append(
                f"Untimed for ({label}): {join_names(untimed)}. The given delays may rule out the "
                "runs on which this rests."
            )
    pairs = []
    try:
        with budget.limit(min(SECONDS, budget.remaining() / 2)):
            for a, b in permutations(mechanisms, 2):
                if mechanisms[a].dominates(mechanisms[b]):
                    pairs.append((a, b))
                    notes.append(
                        f"Theorem: ({a}) is at least as fast as ({b}) for every distribution."
                    )
    except budget.TimeLimitError:
        notes.append("The search for theorems on which model is faster ran out of time.")
    return table.annotate(*notes, guarantees=rows, dominance=pairs) if rows else table


def derive_guarantees(model: Model) -> dict[str, str]:
    """Return the guarantees of one mechanism as text, by heading."""
    return _Mechanism(model).derive()[0]


@dataclass
class _Mechanism:
    """A solved model, with the variants of it that the proofs need."""

    solved: Model

    def derive(self) -> tuple[dict[str, str], dict[str, str]]:
        """Return the guarantees, and the reasons for the undecided ones, by heading."""
        checks: tuple[Callable[[], str], ...] = (
            self._deadlock_free,
            self._max_staleness,
            self._max_buffers,
            self._survives,
        )
        cells = dict.fromkeys(HEADINGS, UNDECIDED)
        reasons = {}
        for heading, check in zip(HEADINGS, checks, strict=True):
            try:
                with budget.share(1 if heading == HEADINGS[-1] else 0.75):
                    budget.check()
                    cells[heading] = check()
            except _UndecidedError as error:
                reasons[heading] = str(error)
            except RunInterruptedError:
                raise
            except SpnError as error:
                reasons[heading] = error.diagnostics[0].message
        return cells, reasons

    def dominates(self, other: _Mechanism) -> bool:
        """Return whether this mechanism is proved to be at least as fast as another."""
        if self.solved.measures != other.solved.measures:  # a cycle must mean the same in both
            return False
        if dominates(self.solved.net, other.solved.net):
            return True
        with suppress(_UndecidedError, ModelError):
            # The unfolded nets lack the features that only change the timing.
            is_plain = all(m.plain.net == m.solved.net for m in (self, other))
            if is_plain and dominates(self.unfolded.net, other.unfolded.net):
                self._check_unfolded()
                other._check_unfolded()
                return True
        return False

    @cached_property
    def plain(self) -> Model:
        """The model without features that enlarge the net but change only its timing."""
        # Slow periods would also hide a deadlock.
        off = dict.fromkeys(("slow_every", "interference", "unfairness", "persistence"), 0)
        model = _with_known_params(self.solved, **off)
        regrouped = _idle_places(model.net) != _idle_places(self.solved.net)
        return _with_known_params(model, unfold=1) if regrouped else model

    @cached_property
    def steady(self) -> Model:
        """The model without slow periods. Its finite runs can occur in the solved one."""
        return _with_known_params(self.solved, slow_every=0)

    @cached_property
    def unfolded(self) -> Model:
        """The model with places for each worker. Check it before drawing a conclusion."""
        values = {p.name: p.value for p in self.solved.parameters}
        workers = values.get("workers", 0)
        if "unfold" not in values or _idle_places(self.plain.net) == [1] * int(workers):
            return self.plain
        if workers > MAX_UNFOLDED:
            raise _UndecidedError(
                f"the proof follows single workers, which is limited to {MAX_UNFOLDED} of them"
            )
        try:
            return _with_known_params(self.plain, unfold=1)
        except ModelError as error:
            raise _UndecidedError(
                f"{_UNFOLDED} is invalid: {error.diagnostics[0].message}"
            ) from None

    def _check_unfolded(self, max_staleness: float = math.inf) -> None:
        """Raise _UndecidedError unless the unfolded net behaves like the solved one.

        A file whose arcs ignore the sizes of the groups describes another mechanism when unfolded.
        """
        if self.unfolded is self.plain:
            return
        if difference := self._difference:
            raise _UndecidedError(
                f"{_UNFOLDED}, which the proof needs, does not match the solved net in "
                f"{difference}; give the arcs of group g the multiplicity tokens[g], or declare "
                "`let anonymous : bool = false`"
            )
        mean = self._estimates.measures.get("staleness")
        if mean and mean.value - 2 * (mean.error or 0) > max_staleness + 1e-9:
            raise _UndecidedError(
                f"the mean staleness, {mean}, exceeds the bound {max_staleness} of {_UNFOLDED}"
            )

    @cached_property
    def _estimates(self) -> Result:
        return _simulate(self.plain)

    @cached_property
    def _difference(self) -> str:
        """The first property or measure in which unfolding changes the model, if any."""
        first, second = (
            {p.name: _holds(m.net, p) for p in (*m.properties, _NO_DEADLOCK)}
            for m in (self.plain, self.unfolded)
        )
        budget.check()  # a verdict that ran out of time is no difference
        for name in sorted(first.keys() & second.keys()):
            if first[name] != second[name]:
                return f"the verdict on {name}"
        for name, b in _simulate(self.unfolded).measures.items():
            a = self._estimates.measures[name]
            # Twice the sum of the half-widths is at least 3.9 standard errors of the difference.
            tolerance = 2 * ((a.error or 0) + (b.error or 0))
            if not math.isclose(a.value, b.value, rel_tol=1e-6, abs_tol=tolerance + 1e-9):
                return f"{name} ({b} against {a})"
        return ""

    def _decide(self, claim: Property) -> bool | None:
        """Decide a property of the solved net, on the plain one if timing plays no part in it."""
        on_plain = self.plain is not self.solved and claim in self.plain.properties
        if on_plain and _verdict(self.plain.net, claim).untimed:
            return True
        return _holds(self.solved.net, claim)

    def _deadlock_free(self) -> str:
        verdict = _verdict(self.plain.net, _NO_DEADLOCK)
        if verdict.holds is False and self.plain is not self.solved:
            return "no" if _holds(self.steady.net, _NO_DEADLOCK) is False else f"no{UNTIMED}"
        return _yes_or_no(self._carry_over(verdict))

    def _carry_over(self, verdict: Verdict) -> bool | None:
        """Return a verdict on the plain net, unless it holds only thanks to that net's timing."""
        if verdict.holds and not verdict.untimed and self.plain is not self.solved:
            raise _UndecidedError("it was proved only for a net with simpler timing")
        return verdict.holds

    def _max_staleness(self) -> str:
        fresh = next((p for p in self.solved.properties if p.name == "fresh"), None)
        if fresh and _covers_staleness(self.solved, fresh) and self._decide(fresh):
            return "0"
        # A gradient ages beyond any bound only if its computation can outlast any other.
        can_stall = _can_stall(self.solved.net)
        unbounded = "no bound" if can_stall else f"no bound{UNTIMED}"
        if _proves_unbounded_staleness(self.plain):
            return unbounded
        if _proves_no_gradient_ages(self.plain):
            return "0"
        bound = _bound_staleness(self.unfolded)
        self._check_unfolded(math.inf if bound is None else bound)
        if bound is not None:
            return str(bound) if can_stall or not bound else f"at most {bound}"
        if self.unfolded is not self.plain and _proves_unbounded_staleness(self.unfolded):
            return unbounded
        raise _UndecidedError("neither a bound nor a run that exceeds every bound was found")

    def _max_buffers(self) -> str:
        match next((p for p in self.solved.properties if p.name == "buffers"), None):
            case Property(conditions=(Binary(op=BinaryOp.LE, right=Number(value=limit)),)) as p:
                holds = _yes_or_no(self._decide(p)) == "yes"
                return str(limit) if holds else f"more than {limit}"
        return "-"

    def _survives(self) -> str:
        verdict = _survives_stopped_worker(self.plain)
        if verdict.holds is None and self.unfolded is not self.plain:
            verdict = _survives_stopped_worker(self.unfolded)
            if verdict.holds is not None:
                self._check_unfolded()
        if verdict.holds is False and verdict.reason != _ALL_WAIT and self.plain is not self.solved:
            return "no" if _survives_stopped_worker(self.steady).holds is False else f"no{UNTIMED}"
        return _yes_or_no(self._carry_over(verdict))


def _yes_or_no(verdict: bool | None) -> str:
    if verdict is None:
        budget.check()
        raise _UndecidedError(_NO_VERDICT)
    return "yes" if verdict else "no"


def _idle_places(net: Net) -> list[int]:
    """Return the initial number of workers in each group."""
    return [p.initial for p in net.places if p.name.startswith("idle[")]


def _simulate(model: Model) -> Result:
    measures = tuple(m for m in model.measures if m.name in ("steps", "staleness"))
    model = replace(model, measures=measures, properties=(), overrides=())
    try:
        with budget.limit(min(SIMULATION_SECONDS, budget.remaining() / 2)):
            result = solve(model, "simulate", precision=0.02, seed=0, n_jobs=1)
    except RunInterruptedError:
        raise
    except SpnError as error:
        raise _UndecidedError(
            f"{_UNFOLDED} could not be checked against the solved net: "
            f"{error.diagnostics[0].message}"
        ) from None
    if result.interrupted:
        raise KeyboardInterrupt
    return result


def _verdict(net: Net, claim: Property) -> Verdict:
    with budget.limit(SECONDS):
        return check_properties(net, [claim], LIMITS)[0]


def _holds(net: Net, claim: Property) -> bool | None:
    return _verdict(net, claim).holds


def _can_stall(net: Net) -> bool:
    """Return whether the first worker's computation can take longer than any given time."""
    return any(
        math.isinf(t.distribution.quantile(1.0))
        for t in timed_transitions(net)
        if t.name.startswith("forward[1,1,")
        or any(a.kind is ArcKind.INPUT and a.place.startswith(_COMPUTING) for a in t.arcs)
    )


def _with_known_params(model: Model, **values: int) -> Model:
    changes = {
        p.name: values[p.name] for p in model.parameters if values.get(p.name, p.value) != p.value
    }
    return model.with_params(**changes) if changes else model


def _staleness_terms(model: Model) -> list[Average]:
    terms = (a for m in model.measures if m.name == "staleness" for a in atoms(m.body))
    return [a for a in dict.fromkeys(terms) if isinstance(a, Average)]


def _covers_staleness(model: Model, claim: Property) -> bool:
    """Return whether a claim is about all the places that the staleness counts."""
    counted = {p for term in _staleness_terms(model) for p in places_of(term.value)}
    mentioned = {p for condition in claim.conditions for p in places_of(condition)}
    return counted <= mentioned


def _staleness_places(model: Model) -> tuple[set[str], set[str]]:
    """Return the updates that age the first worker's gradient, and the places in which they do."""
    net = model.net
    counted = dict[str, set[str]]()
    for term in _staleness_terms(model):
        counted.setdefault(term.given or "", set()).update(places_of(term.value))
    if not counted or "" in counted:
        raise _UndecidedError(
            "it needs the measure staleness = E(tokens in the places of gradients | update)"
        )
    places = set[str]().union(*counted.values())
    if sum(map(len, counted.values())) > len(places):
        return set(counted), places
    update, own = next(iter(counted.items()))  # each update ages its own gradients
    arcs = net.transitions[transition_index(net)[update]].arcs
    if any(a.kind is ArcKind.OUTPUT and a.place in places - own for a in arcs):
        raise _UndecidedError("the terms of staleness are successive stages of one gradient")
    return {update}, own


def _proves_no_gradient_ages(model: Model) -> bool:
    """Try to prove that the places of gradients are empty at every update."""
    net = model.net
    (updates, places) = _staleness_places(model)
    computing = {p.name for p in net.places if p.name.startswith(_COMPUTING)}
    if not computing or not computing <= places or len(places) > MAX_TERMS:
        return False
    total = sum(map(Tokens, sorted(places)), as_node(0))
    return all(prove(net, whenever_enabled(total <= 0, t, net)) for t in updates)


def _proves_unbounded_staleness(model: Model) -> bool:
    """Try to prove that updates go on for ever while one gradient is being computed."""
    updates, places = _staleness_places(model)
    net, stopped, waiting = _stop_worker(model.net)
    # If workers are tokens, an update may concern only some of them, as in gossip. The measure
    # then subtracts the others.
    forms = [linear_form(term.value) for term in _staleness_terms(model)]
    if not stopped and any(f is None or min([f[1], *f[0].values()]) < 0 for f in forms):
        return False
    # Only the computation may take the gradient away. Otherwise it could be cancelled.
    takers = [
        t
        for t in model.net.transitions
        if any(a.place in waiting and a.kind in (ArcKind.INPUT, ArcKind.FLUSH) for a in t.arcs)
    ]
    return (
        bool(waiting)
        and waiting <= places
        and len(takers) == len(waiting)
        and not (stopped and (precedence_graph(model.net) or terminates_without(net, stopped)))
        and terminates_without(net, stopped | updates)
        and bool(_holds(net, _NO_DEADLOCK))
    )


def _bound_staleness(model: Model) -> int | None:
    """Bound the number of updates applied while the first worker's gradient is in progress.

    The measure names the updates and the places of gradients. The first worker's gradient is
    followed through those places along the arcs.
    """
    net = model.net
    (updates, places) = _staleness_places(model)
    computing = {p.name for p in net.places if p.name.startswith(_COMPUTING)}
    if not computing:
        raise _UndecidedError("the net has no place `ready[1, …]` or `fetched` for a computation")
    held = _follow_tokens(net, computing, (places | {"computed[1]"}) - {"idle[1]"}, updates)
    if not held & places:
        raise _UndecidedError(
            f"a gradient reaches none of the places that staleness counts before {min(updates)}; "
            "put the transition that applies it after `|`, and count every place on its way there"
        )
    bound = max_firings_while_held(net, updates, held)
    return _max_gradients_ahead(net, updates, computing, held & places) if bound is None else bound


def _follow_tokens(net: Net, start: Set[str], within: Set[str], stops: Set[str]) -> set[str]:
    """Return the places that tokens reach from ``start``, without passing through ``stops``."""
    successors: dict[str, set[str]] = {}
    for t in net.transitions:
        outputs = {a.place for a in t.arcs if a.kind is ArcKind.OUTPUT} & within
        for a in t.arcs:
            if a.kind is ArcKind.INPUT and t.name not in stops:
                successors.setdefault(a.place, set()).update(outputs)
    reached = set[str]()
    new = set(start)
    while new:
        reached |= new
        new = {q for p in new for q in successors.get(p, ())} - reached
    return reached


def _max_gradients_ahead(
    net: Net, updates: Set[str], computing: Set[str], waiting: Set[str]
) -> int | None:
    """Bound the staleness of a worker with several gradients under way.

    If only its own steps add to them, none overtakes another, and each update takes one, then a
    gradient is as stale as the number of others that were there when it began.
    """
    queues = [
        (a.place, t)
        for t in net.transitions
        for a in t.arcs
        if a.kind is ArcKind.INPUT and a.place in waiting - computing
    ]
    if len(dict(queues)) < len(queues) or any(
        isinstance(t, Timed) and t.servers != 1 for _, t in queues
    ):
        return None
    if best_bound(add_sum(incidence(net), computing), len(net.places)) != 1:
        return None
    matrix = add_sum(incidence(net), computing | waiting)
    total = len(matrix.places) - 1
    entries = {p for p, name in enumerate(matrix.places) if name in computing}
    routes = {
        frozenset(p for p, k in c.changes.items() if k > 0 and matrix.places[p] in waiting)
        for c in matrix.columns
        if sum(c.changes.get(p, 0) for p in entries) < 0
    }
    if len(routes) > 1:  # a gradient on one route can overtake one on another
        return None
    for c in matrix.columns:
        begins = any(c.changes.get(p, 0) > 0 for p in entries)
        expected = (-1,) if matrix.transitions[c.transition] in updates else (0, int(begins))
        if c.changes[total] not in (expected if c.amount is None else (0,)):
            return None
    bound = best_bound(matrix, total)
    return None if bound is None else bound - 1


def _stop_worker(net: Net) -> tuple[Net, set[str], set[str]]:
    """Make one worker compute for ever.

    Return the new net, the transitions that no longer fire, and the places in which the worker
    can be. The net is unchanged if its names do not allow this.
    """
    runs = [t for t in net.transitions if t.name.startswith(("run[1,", "forward[1,1,"))]
    if runs and max(_idle_places(net), default=1) == 1:
        stopped = {t.name for t in runs}
        changed = {t.name: replace(t, guard=as_node(0)) for t in runs}
        waiting = {p.name for p in net.places if p.name.startswith(_COMPUTING)}
    else:
        # Workers are tokens. The last one in the place of the first operation never leaves it.
        begins = (t for t in net.transitions if t.name.startswith("begin[1,"))
        entries = (
            {a.place for t in begins for a in t.arcs} if runs else {p.name for p in net.places}
        )
        stopped = set()
        waiting = {p for p in entries if p.startswith(_COMPUTING)}
        if len(waiting) != 1:
            return net, stopped, set()
        another = Arc(place=min(waiting), kind=ArcKind.TEST, multiplicity=as_node(2))
        changed = {
            t.name: replace(t, arcs=(*t.arcs, another))
            for t in runs or net.transitions
            if any(a.kind is ArcKind.INPUT and a.place in waiting for a in t.arcs)
        }
    transitions = tuple(changed.get(t.name, t) for t in net.transitions)
    return replace(net, transitions=transitions), stopped, waiting


def _survives_stopped_worker(model: Model) -> Verdict:
    """Decide whether training continues with one worker stopped.

    Without the names of a computation, one token is removed from the place ``idle``.
    """
    net, stopped, waiting = _stop_worker(model.net)
    if stopped and (precedence_graph(model.net) or terminates_without(net, stopped)):
        return Verdict(holds=False, reason=_ALL_WAIT)
    if not stopped and not waiting:
        places = tuple(
            replace(p, initial=p.initial - 1) if p.name == "idle" and p.initial else p
            for p in net.places
        )
        if places == net.places:
            return Verdict(holds=None)
        net = replace(net, places=places)
    running = _verdict(net, _NO_DEADLOCK)
    # Some other activity, such as a heartbeat, could go on for ever without any training.
    rewards = (r for m in model.measures if m.name == "steps" for r in measure_rewards(m.body, net))
    steps = {r.transition for r in rewards if isinstance(r, FiringRate)}
    trains = not running.holds or terminates_without(net, stopped | steps)
    return running if trains else Verdict(holds=None)
