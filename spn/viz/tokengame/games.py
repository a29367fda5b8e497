"""Games that are played live: what a page asks, and what it is answered."""

from __future__ import annotations

from collections.abc import Mapping
from threading import Lock
from typing import Any

from spn.core.errors import SpnError
from spn.core.model import Model
from spn.core.net.model import Marking
from spn.simulation.engines.snapshot import Snapshot
from spn.simulation.streams import fresh_seed, generator
from spn.viz.tokengame.frames import Frame, View
from spn.viz.tokengame.steps import Steps

EVERY = 50  # firings between two snapshots
SNAPSHOTS = 200  # that are kept: so far back a game can be taken up again
MAX_AT_ONCE = 1000  # firings that one request gets
MAX_GAMES = 16  # kept at once, for as many open pages
MAX_KNOWN = 100_000  # markings that a trajectory remembers things of


class Game:
    """One run of a model from a marking on, that can be taken up again at every firing it had: from
    snapshots, and by doing the firings in between again.
    """

    def __init__(
        self, view: View, seed: int, marking: Marking | None = None, time: float = 0.0
    ) -> None:
        self.view = view
        self.time = time  # at which it begins
        self.steps = Steps(view.compiled, view.primitives, generator(seed, 0), marking)
        self.choices: list[int | None] = []
        self.snapshots: dict[int, Snapshot] = {0: self.steps.snapshot()}

    def now(self) -> Frame:
        """The present state."""
        s = self.steps
        return self.view.frame(s.marking, s.totals(), s.time, self.time + s.time, s.clocks())

    def go_on(self, at: int, chosen: int | None, count: int) -> list[Frame]:
        """The frames of the next firings after the first ``at``, the very next being that of
        ``chosen`` if one is given; fewer than ``count`` where nothing will ever fire again.
        IndexError where that is too long ago, ValueError where ``chosen`` may not fire.
        """
        if at != len(self.choices):
            self._return_to(at)
        if chosen is not None and chosen not in self.steps.may_fire():
            raise ValueError("that transition cannot fire now")
        found: list[Frame] = []
        for k in range(count):
            wanted = chosen if k == 0 else None
            before = self.steps.marking
            try:
                if not self._step(wanted):
                    break
            except SpnError:
                # the trajectory stands in the middle of a firing
                self._return_to(len(self.choices))
                if not found:
                    raise
                break
            found.append(
                self.view.fired(self.now(), self.steps.last, before, chosen=wanted is not None)
            )
        return found

    def _step(self, chosen: int | None) -> bool:
        if not self.steps.step(chosen):
            return False
        self.choices.append(chosen)
        if len(self.choices) % EVERY == 0:
            self.snapshots[len(self.choices)] = self.steps.snapshot()
            self.steps.forget(MAX_KNOWN)
            if len(self.snapshots) > SNAPSHOTS:
                del self.snapshots[min(self.snapshots)]
        return True

    def _return_to(self, at: int) -> None:
        """Be again where the game was after so many firings."""
        earlier = [k for k in self.snapshots if k <= at]
        if not earlier or at > len(self.choices):
            raise IndexError("the game cannot be taken up there any more; begin it anew")
        last = max(earlier)
        again = self.choices[last:at]
        self.steps.restore(self.snapshots[last])
        self.snapshots = {k: s for k, s in self.snapshots.items() if k <= last}
        del self.choices[last:]
        for chosen in again:
            self._step(chosen)


class Games:
    """All games that are played of a model, and the protocol: one request in JSON, one answer.

    ``{"begin": seed}`` (null for a fresh one), with ``marking`` and ``time`` where it goes on from
    elsewhere, gives ``game``, ``seed`` and the first of ``frames``. ``{"game": …, "at": n, "fire":
    transition or null, "count": k}`` gives the ``frames`` of the next k firings after the first n;
    fewer where nothing can fire any more. What cannot be answered gives ``error``, a text.
    """

    def __init__(self, model: Model) -> None:
        self.view = View(model)
        self._games: dict[int, Game] = {}
        self._begun = 0
        self._lock = Lock()

    def answer(self, request: Mapping[str, Any]) -> dict[str, Any]:
        """The answer to a request; nothing is raised for a wrong one."""
        with self._lock:
            try:
                return self._begin(request) if "begin" in request else self._go_on(request)
            except SpnError as error:
                return {"error": error.diagnostics[0].message}
            except (KeyError, TypeError, ValueError, IndexError) as error:
                return {
                    "error": str(error.args[0])
                    if isinstance(error, ValueError | IndexError)
                    else "that is no request of a game"
                }

    def _begin(self, request: Mapping[str, Any]) -> dict[str, Any]:
        seed = fresh_seed() if request["begin"] is None else int(request["begin"])
        marking = request.get("marking")
        if marking is not None and (
            len(marking) != len(self.view.net.places)
            or not all(isinstance(k, int) and k >= 0 for k in marking)
        ):
            raise ValueError("that is no marking of the net")
        game = Game(
            self.view,
            seed,
            None if marking is None else tuple(marking),
            float(request.get("time") or 0.0),
        )
        self._begun += 1
        self._games[self._begun] = game
        if len(self._games) > MAX_GAMES:
            del self._games[min(self._games)]
        return {"game": self._begun, "seed": seed, "frames": [game.now()]}

    def _go_on(self, request: Mapping[str, Any]) -> dict[str, Any]:
        game = self._games.get(request["game"])
        if game is None:
            raise ValueError("this game has been given up for newer ones; begin it anew")
        count = max(1, min(int(request.get("count", 1)), MAX_AT_ONCE))
        return {"frames": game.go_on(int(request["at"]), request.get("fire"), count)}
