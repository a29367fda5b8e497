"""Driver of the exploration kernel for large state spaces.

Markings are bit-packed. Field widths follow from structural bounds, or start minimal if there are
none. If a firing would overflow a field, the kernel stops and all markings are repacked with a
wider one.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from spn.core import budget
from spn.core.compiled import CompiledNet
from spn.core.errors import (
    NotApplicableError,
    SpnError,
    make_error,
)
from spn.core.net import semantics
from spn.core.net.model import Marking
from spn.core.net.semantics import Rules
from spn.statespace import kernels
from spn.statespace import layout as at
from spn.statespace.limits import Watch
from spn.statespace.packed_transitions import guards, plain_records
from spn.statespace.packing import MAX_FIELD_BITS, Fields, Markings, fields
from spn.statespace.space import Floats, Halves, Ints, Whole
from spn.statespace.unboundedness import fullest, path_to

GROWTH = 8  # factor by which arrays grow; what is reserved but not touched takes no memory
MIN_CAPACITY = 1 << 16  # initial capacity for states and arcs
MAX_LOAD_FACTOR = 0.7  # of the hash table
MAX_STATES = 2**31 - 2  # state indices are 32-bit
SLOT, PARENT, LENGTH, WORD, ARC, LABEL = 8, 4, 4, 8, 12, 4  # bytes


@dataclass(frozen=True, slots=True, kw_only=True)
class Explored:
    """Kernel output, with arcs in compressed sparse rows.

    For a chain, markings are tangible, rows are sorted and merged, and the initial distribution is
    ``probabilities`` on ``starts``. For a graph, all markings are included, ``via`` is the
    transition that discovered each state, and ``transition`` labels each arc.
    """

    markings: Markings
    indptr: Whole
    columns: Halves
    values: Floats
    parent: Halves
    firings: int
    starts: Ints
    probabilities: Floats
    via: Halves
    transition: Halves


class Workspace:
    """The kernels' registers and the arrays that they point to."""

    def __init__(
        self, rules: Rules, net: CompiledNet, distribution: Floats, packing: Fields, *, chain: bool
    ) -> None:
        self.rules, self.net, self.distribution = rules, net, distribution
        self.registers: Ints = np.zeros(at.R_SIZE, dtype=np.int64)
        self.registers[at.R_CHAIN] = int(chain)
        self.held: dict[int, NDArray[np.generic]] = {}
        places, transitions = len(rules.net.places), len(rules.net.transitions)
        passed, arcs = at.MAX_PASSED + 1, at.PASSED_ARCS
        for register, size in (
            (at.R_STACK, net.scratch),
            (at.R_CHOSEN, 2 * max(1, transitions)),
            (at.R_MARKING, places),
            (at.R_AFTER, places),
            (at.R_TROUBLE, places),
            (at.R_ENDS, at.BLOCK),
            (at.R_DEGREE, passed),
            (at.R_BEGIN, passed + 1),
            (at.R_TO, arcs),
            (at.R_BY, arcs),
            (at.R_ORDER, passed),
            (at.R_CHANCE, passed),
            (at.R_SHARE, arcs),
            (at.R_LOOKUP, at.LOOKUP),
            (at.R_PASSED, passed * max(1, places) if rules.immediates else 1),
        ):
            self.hold(register, np.zeros(max(1, size), dtype=np.int64))
        self.hold(at.R_NET, net.image)
        self.hold(at.R_DISTRIBUTION, distribution)
        self.hold(at.R_INITIAL, net.initial)
        self.set(at.R_PLACES, places)
        self.lay_out(packing)

    def hold(self, register: int, array: NDArray[np.generic]) -> None:
        """Keep an array alive and its address in a register."""
        self.held[register] = array
        self.registers[register] = array.ctypes.data

    def set(self, register: int, value: int) -> None:
        self.registers[register] = value

    def get(self, register: int) -> int:
        return int(self.registers[register])

    def lay_out(self, packing: Fields) -> None:
        self.fields = packing
        self.hold(
            at.R_FIELDS,
            np.ascontiguousarray(
                packing.table.reshape(-1) if packing.table.size else np.zeros(3, dtype=np.int64)
            ),
        )
        self.set(at.R_WIDTH, packing.width)
        self.hold(at.R_DELTAS, self._deltas())
        if packing.guarded:
            self.hold(at.R_GUARDS, guards(packing))
            self.hold(
                at.R_PLAIN,
                plain_records(
                    self.rules,
                    self.net,
                    self.distribution,
                    packing,
                    chain=self.get(at.R_CHAIN) != 0,
                ),
            )
        else:
            self.set(at.R_GUARDS, 0)

    def _deltas(self) -> Ints:
        """Return each firing's increment to a packed marking, valid if no field overflows."""
        deltas = np.zeros((max(1, len(self.rules.transitions)), self.fields.width), dtype=np.uint64)
        for t, tr in enumerate(self.rules.transitions):
            if tr.flushes or any(g.constant is None for g in (*tr.inputs, *tr.outputs)):
                continue
            for sign, groups in ((-1, tr.inputs), (1, tr.outputs)):
                for g in groups:
                    word, shift, _ = self.fields.table[g.place].tolist()
                    change = sign * (g.constant or 0) << shift
                    deltas[t, word] = (int(deltas[t, word]) + change) % 2**64
        return deltas.view(np.int64)


class Search:
    """One run of the exploration kernel. Transfers over links are not supported.

    ``distribution`` holds each transition's exponential rate at unit speed. ``most`` holds a token
    bound, or an initial guess, for each place.
    """

    def __init__(
        self,
        rules: Rules,
        net: CompiledNet,
        distribution: Floats,
        watch: Watch,
        most: Sequence[int],
        *,
        chain: bool,
    ) -> None:
        self.rules, self.watch, self.chain = rules, watch, chain
        self.places = len(rules.net.places)
        self.workspace = Workspace(
            rules,
            net,
            distribution,
            fields([min(k, 2**MAX_FIELD_BITS - 1) for k in most]),
            chain=chain,
        )
        self.workspace.set(at.R_HEAD, -1)
        self.starts, self.probabilities = np.zeros(0, dtype=np.int64), np.zeros(0)
        self._reserve_entries(at.BLOCK * (len(rules.transitions) + 2))
        self._reserve(MIN_CAPACITY)
        self._reserve_arcs(MIN_CAPACITY)

    # --- the History protocol

    @property
    def count(self) -> int:
        return self.workspace.get(at.R_COUNT)

    @property
    def arcs(self) -> int:
        return self.workspace.get(at.R_ARCS)

    def most(self) -> Ints:
        return self._markings().most()

    def ends(self) -> list[int]:
        markings = self._markings()
        return list(
            dict.fromkeys(
                [
                    self.count - 1,
                    *(int(markings.column(p).argmax()) for p in fullest(markings.most())),
                ]
            )
        )

    def path(self, state: int, max_length: int) -> list[Marking]:
        states = path_to(state, self._int32_view(at.R_PARENT))[-max_length:]
        markings = [tuple(m) for m in self._markings()[states].tolist()]
        first: Marking = tuple(self.workspace.net.initial.tolist())
        return (
            markings
            if markings[0] == first or self._int32_view(at.R_PARENT)[states[0]] >= 0
            else [first, *markings]
        )

    # --- the search

    def run(self) -> Explored | None:
        """Explore all states; return None if a chain meets a vanishing loop or long cascade."""
        while True:
            budget.check()
            started = self.workspace.get(at.R_HEAD) >= 0
            self.workspace.set(at.R_MOST, min(self.watch.next_count, MAX_STATES) if started else 1)
            status = kernels.expand(self.workspace.registers)
            if not started and status == at.LOOK:
                self._take_initial_distribution()
                continue
            if status == at.DONE and self.workspace.get(at.R_HEAD) == self.count:
                self._check_limits()
                return self._build_result()
            if status == at.LOOP:
                return None
            self._handle_status(status)

    def _handle_status(self, status: int) -> None:
        """Handle the status with which the kernel paused."""
        if status == at.LOOK:
            self.watch.look(self, self.bytes(), self.arcs)
            if self.count >= MAX_STATES:
                raise self.watch.too_large(self, self.arcs)
        elif status == at.ROOM:
            self._grow()
        elif status == at.ARCS:
            self._reserve_arcs(
                self._next_capacity(self.arcs, self.per_arc(), self.count * self.per_state())
            )
        elif status == at.ENTRIES:
            self._reserve_entries(2 * self.workspace.get(at.R_ENTRY_ROOM))
        elif status == at.WIDEN:
            self._widen(self.workspace.get(at.R_PLACE), self.workspace.get(at.R_TOKENS))
        elif status == at.WRONG:
            raise self._marking_error()

    def _check_limits(self) -> None:
        if self.watch.full(self.count, self.bytes()):
            self.watch.look(self, self.bytes(), self.arcs)

    def _take_initial_distribution(self) -> None:
        """Extract the initial distribution, which the kernel writes as its first row."""
        n = self.arcs
        self.starts = self._int32_view(at.R_COLUMNS)[:n].astype(np.int64)
        self.probabilities = self.workspace.held[at.R_VALUES].view(np.float64)[:n].copy()
        for register in (at.R_ARCS, at.R_FIRINGS):
            self.workspace.set(register, 0)

    # --- memory management

    def per_state(self) -> float:
        return (
            WORD * self.workspace.fields.width
            + SLOT / MAX_LOAD_FACTOR
            + PARENT
            + LENGTH
            + (0 if self.chain else LABEL)
        )

    def per_arc(self) -> float:
        return ARC + (0 if self.chain else LABEL)

    def bytes(self) -> float:
        """Return the memory in use."""
        return self.count * self.per_state() + self.arcs * self.per_arc()

    def _next_capacity(self, used: int, each: float, others: float) -> int:
        """Return the next array capacity, within the memory limit."""
        left = int((self.watch.limits.memory - others) / each)
        need = used + used // 16 + self.workspace.get(at.R_ENTRY_ROOM)
        if left < need:
            raise self.watch.too_large(self, self.arcs)
        return min(left, max(GROWTH * used, need))

    def _resize(
        self, register: int, shape: tuple[int, ...], kind: type[np.generic], used: int
    ) -> None:
        grown = np.empty(shape, dtype=kind)
        if used:
            grown[:used] = self.workspace.held[register][:used]
        self.workspace.hold(register, grown)

    def _grow(self) -> None:
        """Enlarge the hash table, and the state arrays if they are also full."""
        if self.count + self.workspace.get(at.R_ENTRY_ROOM) > self.state_capacity:
            self._reserve(
                self._next_capacity(self.count, self.per_state(), self.arcs * self.per_arc())
            )
        else:
            self._rehash()

    def _reserve(self, states: int) -> None:
        states = max(states, MIN_CAPACITY) + self.workspace.get(at.R_ENTRY_ROOM)
        n = self.count
        self._resize(at.R_WORDS, (states, self.workspace.fields.width), np.int64, n)
        self._resize(at.R_LENGTHS, (states,), np.int32, max(0, self.workspace.get(at.R_HEAD)))
        self._resize(at.R_PARENT, (states,), np.int32, n)
        if not self.chain:
            self._resize(at.R_VIA, (states,), np.int32, n)
        self.state_capacity = states
        self._rehash()

    def _rehash(self) -> None:
        """Rebuild the hash table with spare capacity, freeing the old one first."""
        n = self.count
        slots = 1 << max(
            12, int((n * 1.4 + self.workspace.get(at.R_ENTRY_ROOM)) / MAX_LOAD_FACTOR).bit_length()
        )
        self.workspace.held.pop(at.R_SLOTS, None)
        self.workspace.hold(at.R_SLOTS, np.zeros(slots, dtype=np.int64))
        self.workspace.set(at.R_MASK, slots - 1)
        self.workspace.set(at.R_ROOM, min(self.state_capacity, int(MAX_LOAD_FACTOR * slots)))
        kernels.enter(self.workspace.registers)

    def _reserve_arcs(self, arcs: int) -> None:
        arcs = max(arcs, MIN_CAPACITY) + self.workspace.get(at.R_ENTRY_ROOM)
        n = self.arcs
        self._resize(at.R_COLUMNS, (arcs,), np.int32, n)
        self._resize(at.R_VALUES, (arcs,), np.float64, n)
        if not self.chain:
            self._resize(at.R_TRANSITIONS, (arcs,), np.int32, n)
        self.workspace.set(at.R_ARC_ROOM, arcs)

    def _reserve_entries(self, entries: int) -> None:
        self.workspace.hold(
            at.R_ENTRIES,
            np.empty(entries * (at.E_SIZE + self.workspace.fields.width), dtype=np.int64),
        )
        self.workspace.set(at.R_ENTRY_ROOM, entries)

    def _widen(self, place: int, tokens: int) -> None:
        """Repack all markings with a wider field for one place."""
        old, most = self.workspace.fields, self.workspace.fields.most.tolist()
        most[place] = min(2**MAX_FIELD_BITS - 1, max(tokens, 2 * most[place] + 1))
        new = fields(most)
        words = np.empty((self.state_capacity, new.width), dtype=np.int64)
        flat = [np.ascontiguousarray(f.table.reshape(-1)) for f in (old, new)]
        scratch = np.zeros(self.places, dtype=np.int64)
        before = self.workspace.held[at.R_WORDS].view(np.int64)
        assert (
            kernels.repack(
                before, flat[0], old.width, self.count, words, flat[1], new.width, scratch
            )
            < 0
        )
        self.workspace.lay_out(new)
        self.workspace.hold(at.R_WORDS, words)
        self._reserve_entries(self.workspace.get(at.R_ENTRY_ROOM))
        self._rehash()

    # --- results

    def _markings(self) -> Markings:
        return Markings(
            self.workspace.held[at.R_WORDS].view(np.int64)[: self.count], self.workspace.fields
        )

    def _int32_view(self, register: int) -> Halves:
        return self.workspace.held[register].view(np.int32)

    def _build_result(self) -> Explored:
        n, arcs = self.count, self.arcs
        self.workspace.held.pop(at.R_SLOTS)
        indptr: Whole = (
            np.zeros(n + 1, dtype=np.int32)
            if arcs <= MAX_STATES
            else np.zeros(n + 1, dtype=np.int64)
        )
        np.cumsum(self._int32_view(at.R_LENGTHS)[:n], out=indptr[1:])
        nothing = np.zeros(0, dtype=np.int32)
        return Explored(
            markings=self._markings(),
            indptr=indptr,
            columns=self._int32_view(at.R_COLUMNS)[:arcs],
            values=self.workspace.held[at.R_VALUES].view(np.float64)[:arcs],
            parent=self._int32_view(at.R_PARENT)[:n],
            firings=self.workspace.get(at.R_FIRINGS),
            starts=self.starts,
            probabilities=self.probabilities,
            via=nothing if self.chain else self._int32_view(at.R_VIA)[:n],
            transition=nothing if self.chain else self._int32_view(at.R_TRANSITIONS)[:arcs],
        )

    def _marking_error(self) -> SpnError:
        """Use the reference semantics to diagnose the marking that stopped the kernel."""
        m: Marking = tuple(self.workspace.held[at.R_TROUBLE].tolist())
        try:
            for t, _ in semantics.enabled_immediates(self.rules, m):
                semantics.fire(self.rules, t, m)
            for t in semantics.clock_rates(self.rules, m):
                semantics.fire(self.rules, t, m)
        except SpnError as error:
            return error
        return make_error(
            NotApplicableError,
            "E0603",
            "a rate or a number of tokens is too large to compute with in marking "
            f"{semantics.marking_text(self.rules.net, m)}",
            help="scale the model's units, or bound its places",
        )
