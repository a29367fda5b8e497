"""The line of a timer in the reference engine; see :mod:`spn.core.net.timers`."""

import math
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import astuple, dataclass, field
from typing import Any

from spn.core.net.model import INFINITE
from spn.core.net.timers import Timer
from spn.simulation.engines.state import SuspendedClock, load_clock


@dataclass(slots=True, eq=False)
class Ticket:
    """A token in the places of a timer. ``kept`` is its clock while that is suspended."""

    place: str
    token: int
    kept: SuspendedClock | None = None
    is_running: bool = False
    is_handed_on: bool = False  # whether only a move in this instant has suspended the clock
    factor: float = 1.0  # of the arm in which the clock ran last


@dataclass(slots=True)
class Line:
    """The tokens of a timer, in the order of their turns."""

    timer: Timer
    tickets: list[Ticket] = field(default_factory=list)

    def find(self, place: str, token: int) -> Ticket:
        """Return the ticket of a token."""
        return next(x for x in self.tickets if x.token == token and x.place == place)

    def enter(self, place: str, tokens: Iterable[int]) -> None:
        """Add new tokens at the end."""
        self.tickets += [Ticket(place, token) for token in tokens]

    def move(self, ticket: Ticket, place: str, token: int) -> None:
        """Follow a token to another place. One that returns from a pause has to queue again."""
        if ticket.place not in self.timer.arms:
            self.tickets.remove(ticket)
            self.tickets.append(ticket)
            ticket.is_handed_on = False
        ticket.place = place
        ticket.token = token

    def select(self, room: Mapping[str, int]) -> dict[Ticket, None]:
        """Return the tickets that get a server, given the clocks that each place's arm allows."""
        servers = self.timer.first.servers
        limit = math.inf if servers == INFINITE else servers
        left = dict(room)
        served: dict[Ticket, None] = {}
        for ticket in self.tickets:
            if len(served) < limit and left.get(ticket.place):
                left[ticket.place] -= 1
                served[ticket] = None
        return served

    def get_state(self) -> list[tuple[Any, ...]]:
        """Return the tickets as plain values."""
        return [astuple(ticket) for ticket in self.tickets]

    def set_state(self, tickets: Iterable[Sequence[Any]]) -> None:
        """Restore the result of :meth:`get_state`."""
        self.tickets = [
            Ticket(place, token, kept and load_clock(SuspendedClock, kept), *more)
            for place, token, kept, *more in tickets
        ]
