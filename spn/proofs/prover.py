"""Proofs that a condition holds in all reachable markings of a parametric net, for any delays.

Place invariants are tried first. Then further invariants are guessed, and those that some firing
can break are removed until the rest are inductive (Flanagan and Leino 2001,
doi:10.1007/3-540-45251-6_29). Traps and congruences follow. The last resort is the integer state
equation.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from copy import copy
from dataclasses import replace
from functools import cached_property
from itertools import combinations, islice

import z3

from spn.core import budget
from spn.core.expr.nodes import ONE, Binary, BinaryOp, Node, Number, Tokens, as_node, equal, walk
from spn.core.expr.symbols import (
    ZERO,
    UnsupportedError,
    add_all,
    conjoin,
    find_places,
    format_formula,
    simplify,
)
from spn.core.model import Model, Property
from spn.core.net.enabling import folded_enabling_condition
from spn.core.net.folding import Aggregate
from spn.core.net.model import ArcKind, Immediate, Net, Roles, Transition, immediate_transitions
from spn.lang.parametric.symbolic import ParametricNet, list_cases
from spn.proofs.abstraction import (
    ACTOR,
    Formula,
    InitialMarking,
    Marking,
    Successor,
    count_changes,
    evaluate_at,
    relate_by_firings,
)
from spn.proofs.flows import (
    Effects,
    Peer,
    aggregate,
    describe_invariant,
    evaluate_initially,
    find_invariants,
    is_replicated,
    list_effects,
)
from spn.proofs.guesses import drop_premises, find_trap, guess_phases
from spn.proofs.smt import (
    RECORD,
    Solver,
    Term,
    explain,
    list_preconditions,
    list_values,
    read_integer,
)
from spn.structural.marked_graph import is_live_marked_graph, precedence_graph

_SUMMABLE = (BinaryOp.EQ, BinaryOp.LE, BinaryOp.GE)
_STATE_EQUATION = "the state equation in integers"
MARKED_GRAPH = "the net is a marked graph in which every circuit holds a token"
MAX_GUESSED = 80  # places of a parametric net for which invariants are guessed
MAX_PAIRS = 150  # guesses that two places exclude each other
MAX_TRAPS = 8  # rounds in which traps are added
MAX_CORE = 12  # invariants of a proof among which redundant ones are sought


def create_provers(model: Model, symbols: Collection[str] = ()) -> list[Prover]:
    """Return a prover for each case of a model file, or raise UnsupportedError."""
    if model.instantiate is None or model.has_edited_net:
        raise UnsupportedError("the model was not loaded from a model file")
    return [Prover(family) for family in list_cases(model.instantiate(), symbols, list_values)]


def find_property(properties: Sequence[Property], p: Property) -> Property:
    """Return the form that a property takes with other parameter values."""
    if not (p.folded or p).conditions:
        return p
    if p.span is None and not any(map(find_places, p.conditions)):
        return p
    for other in properties:
        if p.span and other.span == p.span:
            return other
    raise UnsupportedError(f"{p.name} is not declared in the model file")


class Prover:
    """Collects the invariants of a parametric or an ordinary net, and proves claims from them.

    A condition that reads a replicated place outside an aggregate is about every replica. All
    methods raise UnsupportedError if the solver gives up.
    """

    def __init__(self, net: ParametricNet | Net) -> None:
        self._is_from_file = isinstance(net, ParametricNet)
        self.family = net if isinstance(net, ParametricNet) else ParametricNet(net)
        self.net = self.family.net
        self._may_guess = not self._is_from_file or len(self.net.places) <= MAX_GUESSED
        self._is_strengthened = False
        self._proofs: dict[Node, list[str]] = {}
        # For each search without a proof, the number of invariants that were known at its end.
        self._failures: dict[tuple[Node, bool], int] = {}
        # The provers of this net with version numbers, by the gradient place that they follow.
        self.with_versions: dict[str, Prover] = {}

    @cached_property
    def enabled(self) -> dict[str, Node]:
        """The enabling condition of each transition."""
        budget.spend(len(self.net.transitions) * (30 + len(self.net.places) // 50))
        return {t.name: folded_enabling_condition(t, self.net) for t in self.net.transitions}

    @cached_property
    def effects(self) -> Effects:
        """By how much each transition changes each place."""
        return {
            t.name: {Tokens(p): x for p, x in list_effects(t).items()} for t in self.net.transitions
        }

    @cached_property
    def invariants(self) -> list[Node]:
        """The conditions that are known to hold in all reachable markings."""
        places = self.net.places
        capacities = [Tokens(p.name) <= p.capacity for p in places if p.capacity is not None]
        flows = find_invariants(self.family, [Tokens(p.name) for p in places], self.effects)
        invariants: list[Node] = [*flows, *capacities]
        if record := RECORD.get():
            record.provers.append(self)
        return invariants

    def with_roles(self, roles: Roles) -> Prover:
        """Return a prover for the same net with other roles. The two share their invariants."""
        other = copy(self)
        other.invariants = self.invariants
        other.net = replace(self.net, roles=roles)
        other.family = replace(self.family, net=other.net)
        other.with_versions = {}
        return other

    def all_disabled(self, names: Iterable[str]) -> Node:
        """Return the condition that no copy of these transitions is enabled."""
        return aggregate(self.family, BinaryOp.AND, conjoin(~self.enabled[name] for name in names))

    def get_property(self, p: Property) -> Property:
        """Return the form that a property takes in this net."""
        return find_property(self.family.properties, p) if self._is_from_file else p

    def get_condition(self, p: Property) -> Node:
        """Return the condition on markings that a safety property claims."""
        p = self.get_property(p)
        match p.claim:
            case "deadlock_free":
                return ~self.all_disabled(self.enabled)
            case "always" | "invariant":
                condition = p.conditions[0] if p.claim == "always" else equal(*p.conditions)
                return conjoin([condition, *list_preconditions(condition)])
        raise UnsupportedError(f"invariants cannot prove `{p.claim}` for this net")

    def prove_property(self, p: Property, *, is_quick: bool = False) -> list[str] | None:
        """Return the facts from which a property follows, or None if no proof is found."""
        if p.claim in ("deadlock_free", "live", "bounded") and self.is_live_marked_graph():
            return [MARKED_GRAPH]
        if p.claim == "bounded" and not self._can_grow():
            return ["no combination of firings adds tokens without removing others"]
        if (
            p.claim == "deadlock_free"
            and len(self.net.places) > MAX_GUESSED
            and self._is_marked_graph()
            and not RECORD.get()
        ):
            return None
        return self.prove(self.get_condition(p), is_quick=is_quick)

    def is_live_marked_graph(self) -> bool:
        """Return whether all nets are strongly connected marked graphs without an empty circuit."""
        if RECORD.get():  # Another solver could not check this argument.
            return False
        # A circuit of the whole net maps to circuits of the folded one.
        return self._is_marked_graph() and is_live_marked_graph(self.net)

    def _is_marked_graph(self) -> bool:
        own = self.family.replicated
        return (
            all(isinstance(p.initial, int) for p in self.net.places)
            and all(a.place in own for t in self.net.transitions if t.name in own for a in t.arcs)
            and all(a.multiplicity == ONE for t in self.net.transitions for a in t.arcs)
            and precedence_graph(self.net) is not None
        )

    @explain("No combination of firings adds tokens without removing others.")
    def _can_grow(self) -> bool:
        firings = Marking(Formula(self.family))
        changes = list(count_changes(firings, of_totals=True, is_upper_bound=True).values())
        firings.formula.assume(z3.Sum(changes) > 0, *(change >= 0 for change in changes))
        return (
            len(changes) < len(self.net.places) or firings.formula.create_solver().is_satisfiable()
        )

    def prove(self, condition: Node, *, is_quick: bool = False) -> list[str] | None:
        """Return the facts from which a condition follows, or None if no proof is found."""
        if condition in self._proofs:  # `progress` often comes down to `deadlock_free`.
            return self._proofs[condition]
        if self._failures.get((condition, is_quick)) == len(self.invariants):
            return None
        text = format_formula(condition) if RECORD.get() else ""
        with explain(f"In every reachable marking: {text}"):
            proof = self._search_proof(condition, is_quick=is_quick)
        if proof is None:
            self._failures[condition, is_quick] = len(self.invariants)
        else:
            self._proofs[condition] = proof
        return proof

    def _search_proof(self, condition: Node, *, is_quick: bool) -> list[str] | None:
        totals = (False, True) if self.family.replicated else (False,)
        if len(self.net.places) > MAX_GUESSED:  # Its invariants are many and long.
            for with_totals in totals:
                with suppress(UnsupportedError):
                    if self._follows_from_state_equation(condition, with_totals=with_totals):
                        return [_STATE_EQUATION]
        for with_totals in totals:
            if (proof := self._deduce(condition, with_totals=with_totals)) is not None:
                return proof
        self.strengthen()
        rounds = [[], [condition, *drop_premises(condition)]]
        if not is_quick:
            rounds.append([condition, *self._guess_exclusions()])
        for guesses in rounds:
            self._add_inductive(guesses)
            if (proof := self._deduce(condition)) is not None:
                return proof
        if self._add_traps(condition):
            return self._deduce(condition)
        for congruence in self._find_congruences():
            with suppress(UnsupportedError):
                if (proof := self._deduce(condition, congruence)) is not None:
                    return proof
        return self._deduce(condition, with_firings=True)

    def _follows_from_state_equation(self, condition: Node, *, with_totals: bool) -> bool:
        formula = Formula(self.family)
        marking = Marking(formula)
        formula.assume(
            relate_by_firings(
                InitialMarking(formula), marking, Marking(formula), with_totals=with_totals
            )
        )
        violated = marking.truth(~condition)
        return not formula.create_solver().is_satisfiable(violated)

    def implies(self, condition: Node) -> bool:
        """Return whether a condition follows from the invariants found so far."""
        return not self.seek_violation(condition).is_satisfiable()

    def seek_violation(self, condition: Node, *, with_firings: bool = False) -> Solver:
        """Return a solver for the markings that satisfy the invariants, but not the condition."""
        formula = Formula(self.family)
        marking = self.create_marking(formula)
        if with_firings:
            formula.assume(relate_by_firings(InitialMarking(formula), marking, Marking(formula)))
        violated = marking.truth(~condition)
        solver = marking.formula.create_solver()
        solver.add(violated)
        return solver

    def create_marking(self, formula: Formula) -> Marking:
        """Return an arbitrary marking that satisfies the invariants."""
        marking = Marking(formula)
        formula.assume(*(self._translate_invariant(x, marking) for x in self.invariants))
        return marking

    def _translate_invariant(self, invariant: Node, marking: Marking) -> Term:
        """Translate an invariant. If it is linear in one replica, add its sum over all."""
        fact = marking.truth(invariant)
        if (
            isinstance(invariant, Binary)
            and invariant.op in _SUMMABLE
            and len(self.family.find_classes(invariant)) == 1
            and not isinstance(invariant.right, Peer)
        ):
            total = aggregate(self.family, BinaryOp.ADD, invariant.left - invariant.right)
            return z3.And(fact, marking.truth(Binary(invariant.op, total, ZERO)))
        return fact

    def _deduce(
        self, condition: Node, *lemmas: Node, with_totals: bool = True, with_firings: bool = False
    ) -> list[str] | None:
        formula = Formula(self.family)
        marking = Marking(formula)
        facts = {
            describe_invariant(x): self._translate_invariant(x, marking)
            if with_totals
            else marking.truth(x)
            for x in (*self.invariants, *lemmas)
        }
        if with_firings:
            facts[_STATE_EQUATION] = relate_by_firings(
                InitialMarking(formula), marking, Marking(formula)
            )
        switches = {text: formula.declare(z3.BoolSort(), text) for text in facts}
        formula.assume(*(z3.Implies(switches[text], fact) for text, fact in facts.items()))
        violated = marking.truth(~condition)
        solver = formula.create_solver()
        solver.add(violated)
        if solver.is_satisfiable(*switches.values()):
            return None
        core = {switch.get_id() for switch in solver.list_core()}
        used = [text for text, switch in switches.items() if switch.get_id() in core]
        for text in used[::-1] if len(used) <= MAX_CORE else ():
            # The proof must not be lost in an attempt to shorten it.
            with (
                suppress(UnsupportedError, budget.WorkLimitError),
                budget.allow(budget.remaining_work() / MAX_CORE),
                explain(None),
            ):
                if not solver.is_satisfiable(*(switches[other] for other in used if other != text)):
                    used.remove(text)
        return used

    # --- inductive invariants

    def strengthen(self) -> None:
        """Add the invariants that rest on flush, test and inhibitor arcs."""
        if self._is_strengthened or not self._may_guess:
            return
        # A transition that resets places often restores the sums that the others preserve.
        effects = {
            name: dict(row)
            for name, row in self.effects.items()
            if not any(map(find_places, row.values()))
        }
        quantities: list[Node] = [Tokens(p.name) for p in self.net.places]
        tested = {
            a.place for t in self.net.transitions for a in t.arcs if a.kind is ArcKind.INHIBITOR
        }
        for place in sorted(tested.difference(self.family.replicated)):
            is_empty = equal(Tokens(place), 0)
            if changes := self._find_changes(is_empty):
                quantities.append(is_empty)
                for name in changes.keys() & effects.keys():
                    effects[name][is_empty] = changes[name]
        known = set(self.invariants)
        equations = []
        # With the same effects and quantities as before, all equations are already known.
        has_new_quantities = len(quantities) > len(self.net.places)
        if effects != self.effects or has_new_quantities:
            found = find_invariants(self.family, quantities, effects)
            equations = [x for x in found if x not in known]
        own = [p.name for p in self.net.places if p.name in self.family.replicated]
        blocked = [
            equal(Tokens(p), 0) | equal(Tokens(q), 0) for p in own if p in tested for q in own
        ]
        guesses = [*blocked, *equations, *(x for e in equations for x in self._weaken(e))]
        # Without replicas, every guess is about a sum that these effects leave unchanged.
        self._add_inductive(guesses, harmless=() if self.family.replicated else effects)
        self._add_inductive(list(guess_phases(self.net)))
        self._is_strengthened = True

    def add_lemmas(self, guesses: Sequence[Node]) -> None:
        """Add those guesses to the invariants that can be proved by induction."""
        self.strengthen()
        self._add_inductive([guess for guess in guesses if guess not in self.invariants])

    @explain(None)
    def _add_traps(self, condition: Node) -> bool:
        """Exclude violations in which a marked trap is empty. Return whether none is left.

        See Esparza et al. 2014, doi:10.1007/978-3-319-08867-9_40.
        """
        for _ in range(MAX_TRAPS if self._may_guess else 0):
            marking = self.create_marking(Formula(self.family))
            totals = {p.name: marking.get_total(p.name) for p in self.net.places}
            violated = marking.truth(~condition)
            solver = marking.formula.create_solver()
            if not solver.is_satisfiable(violated):
                return True
            own = [p for p in totals if p in self.family.replicated]
            empty = [p for p in totals if not read_integer(solver, totals[p])]
            trap = map(Tokens, find_trap(self.net, empty))
            sums = [add_all(aggregate(self.family, BinaryOp.ADD, p) for p in trap)]
            for replica in marking.formula.witnesses:
                counts = {p: evaluate_at(marking.get(p), replica) for p in own}
                empty = [p for p in own if not read_integer(solver, counts[p])]
                sums.append(add_all(map(Tokens, find_trap(self.net, empty))))
            known = len(self.invariants)
            self._add_inductive([total >= 1 for total in sums if total != ZERO])
            if len(self.invariants) == known:
                break
        return False

    def _find_congruences(self) -> Iterator[Node]:
        """Yield ``#p mod n == 0`` for the places whose tokens come and go in lots of n.

        These are nonlinear, so they are kept apart from the other invariants.
        """
        case = (*self.family.domain, *self.family.case)
        for p in self.net.places if self._may_guess else ():
            tokens = Tokens(p.name)
            changes = [row[tokens] for row in self.effects.values() if tokens in row]
            if any(isinstance(x, Number) or find_places(x) for x in changes):
                continue
            for lot in map(simplify, changes):
                is_multiple = conjoin(equal(x % lot, 0) for x in (*changes, as_node(p.initial)))
                with suppress(UnsupportedError):
                    with explain(f"#{p.name} starts at, and changes by, multiples of one number."):
                        may_differ = Solver((*case, (lot < 1) | ~is_multiple)).is_satisfiable()
                    if not may_differ:
                        yield equal(tokens % lot, 0)

    def _weaken(self, equation: Binary) -> Iterator[Node]:
        if not isinstance(equation.right, Peer):
            yield equation.left <= equation.right
            yield equation.left >= equation.right
        for part in walk(equation.left):
            if isinstance(part, Aggregate):
                yield part.body <= evaluate_initially(self.family, part.body)

    def _guess_exclusions(self) -> list[Node]:
        places = [Tokens(p.name) for p in self.net.places]
        shared = [p for p in places if not is_replicated(self.family, p)]
        pairs = list(
            islice(
                ((p, q) for p, q in combinations(places, 2) if p in shared or q in shared),
                MAX_PAIRS,
            )
        )
        return [*(p <= 1 for p in places), *(equal(p, 0) | equal(q, 0) for p, q in pairs)]

    def may_fire(self, t: Transition) -> Node:
        """Return the condition that a transition is enabled, and none of a higher priority."""
        budget.spend(20 * len(self.net.transitions))
        rivals = (
            u.name
            for u in immediate_transitions(self.net)
            if not isinstance(t, Immediate) or u.priority > t.priority
        )
        return self.enabled[t.name] & self.all_disabled(rivals)

    @explain(None)
    def _find_changes(self, quantity: Node) -> dict[str, Node]:
        """Return by how much transitions change a shared quantity; nothing unless that is fixed."""
        before = self.create_marking(Formula(self.family))
        steps = {}
        for t in self.net.transitions:
            if find_places(quantity).isdisjoint(list_effects(t)):
                continue
            change = Successor(before, t).number(quantity) - before.number(quantity)
            fires = evaluate_at(before.truth(self.may_fire(t)), ACTOR)
            steps[t.name] = fires, change
        solver = before.formula.create_solver()
        changes = {}
        for name, (fires, change) in steps.items():
            if solver.is_satisfiable(fires):
                value = read_integer(solver, change)
                if solver.is_satisfiable(fires, change != value):
                    return {}
                changes[name] = as_node(value)
        return changes

    @explain(None)  # spn.proofs.obligations checks the outcome instead.
    def _add_inductive(self, guesses: Sequence[Node], harmless: Collection[str] = ()) -> None:
        """Add the largest set of guesses that hold initially, and that together survive any firing.

        The transitions `harmless` are known to preserve each guess.
        """
        if not guesses or not self._may_guess:
            return
        switches = {guess: z3.Bool(f"guess {k}") for k, guess in enumerate(guesses)}
        initial = InitialMarking(Formula(self.family))
        claims = {guess: initial.truth(guess) for guess in switches}
        _remove_violated(initial.formula.create_solver(), claims, switches)
        before = self.create_marking(Formula(self.family))
        before.formula.assume(
            *(z3.Implies(on, self._translate_invariant(x, before)) for x, on in switches.items())
        )
        steps = []
        for t in self.net.transitions:
            if t.name in harmless:
                continue
            budget.spend(20 * len(switches))
            after = Successor(before, t)
            claims = {
                x: after.truth(x) for x in switches if not find_places(x).isdisjoint(after.effects)
            }
            steps.append((claims, evaluate_at(before.truth(self.may_fire(t)), ACTOR)))
        solver = before.formula.create_solver()
        checked = 0
        while checked != len(switches):
            checked = len(switches)
            for claims, fires in steps:
                _remove_violated(solver, claims, switches, fires)
        known = set(self.invariants)
        self.invariants += (guess for guess in switches if guess not in known)


def _remove_violated(
    solver: Solver, claims: Mapping[Node, Term], switches: dict[Node, Term], *assumptions: Term
) -> None:
    """Remove guesses from `switches` until the claims about the remaining ones cannot fail."""
    while left := {guess: claim for guess, claim in claims.items() if guess in switches}:
        if not solver.is_satisfiable(
            z3.Not(z3.And(*left.values())), *switches.values(), *assumptions
        ):
            return
        for guess, claim in left.items():
            if not z3.is_true(solver.evaluate(claim)):
                del switches[guess]
