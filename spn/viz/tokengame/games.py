"""Live token games and their request protocol."""

from collections.abc import Mapping
from typing import Any

from spn.core.errors import SpnError
from spn.core.net.model import Marking
from spn.simulation.streams import fresh_seed, generator
from spn.viz.tokengame.frames import Frame, View
from spn.viz.tokengame.steps import Steps

MAX_AT_ONCE = 1000  # firings per request
MAX_GAMES = 16  # concurrent games
MAX_CLOCKS = 10_000  # With more, each firing is slow, so a request gets only one.
MAX_CACHED_MARKINGS = 100_000


class Game:
    """A simulation run that can be rewound by replaying its firings from the same seed."""

    def __init__(
        self, view: View, seed: int, marking: Marking | None = None, time: float = 0.0
    ) -> None:
        self.view = view
        self.time = time  # start time
        self._seed = seed
        self._marking = marking
        self._replay([])

    def now(self) -> Frame:
        """Return the current state."""
        s = self.steps
        time = self.time + s.time
        return self.view.frame(s.marking, s.totals(), s.time, time, s.clocks(), s.may_fire())

    def go_on(self, at: int, chosen: int | None, count: int) -> list[Frame]:
        """Rewind to firing ``at`` and return up to ``count`` further frames.

        If given, ``chosen`` fires first. Raises ValueError if it cannot fire.
        """
        if at != len(self.choices):
            self._replay(self.choices[:at])
        if chosen is not None and chosen not in self.steps.may_fire():
            raise ValueError("that transition cannot fire now")
        frames: list[Frame] = []
        for k in range(count):
            forced = chosen if k == 0 else None
            before = self.steps.marking
            try:
                if not self._step(forced):
                    break
            except SpnError:
                # Roll back the partial firing.
                self._replay(self.choices)
                if not frames:
                    raise
                break
            frames.append(
                self.view.fired(self.now(), self.steps.last, before, chosen=forced is not None)
            )
            if sum(len(s.running) for s in self.steps.stations.values()) > MAX_CLOCKS:
                break
        return frames

    def _step(self, chosen: int | None) -> bool:
        if not self.steps.step(chosen):
            return False
        self.choices.append(chosen)
        self.steps.forget(MAX_CACHED_MARKINGS)
        return True

    def _replay(self, choices: list[int | None]) -> None:
        """Begin again, and repeat these firings. None lets the simulator choose."""
        view = self.view
        self.steps = Steps(view.compiled, view.rewards, generator(self._seed, 0), self._marking)
        self.choices: list[int | None] = []
        for chosen in choices:
            self._step(chosen)


class Games:
    """The active games of a model, controlled by JSON requests.

    ``{"begin": seed or null}``, optionally with ``marking`` and ``time``, returns ``game``,
    ``seed`` and the initial ``frames``. ``{"game": id, "at": n, "fire": transition or null,
    "count": k}`` returns up to k ``frames`` after firing n. Failures return an ``error`` message.
    """

    def __init__(self, view: View) -> None:
        self.view = view
        self._games: dict[int, Game] = {}
        self._begun = 0

    def respond(self, request: Mapping[str, Any]) -> dict[str, Any]:
        """Handle a request, reporting errors in the response."""
        try:
            return self._begin(request) if "begin" in request else self._go_on(request)
        except SpnError as error:
            return {"error": error.diagnostics[0].message}
        except ValueError as error:
            return {"error": str(error)}
        except KeyError, TypeError, IndexError:
            return {"error": "invalid game request"}

    def _begin(self, request: Mapping[str, Any]) -> dict[str, Any]:
        seed = fresh_seed() if request["begin"] is None else int(request["begin"])
        marking = request.get("marking")
        if marking is not None and (
            len(marking) != len(self.view.net.places)
            or not all(isinstance(k, int) and k >= 0 for k in marking)
        ):
            raise ValueError("invalid marking for this net")
        game = Game(self.view, seed, marking and tuple(marking), request.get("time") or 0.0)
        self._begun += 1
        self._games[self._begun] = game
        if len(self._games) > MAX_GAMES:
            del self._games[min(self._games)]
        return {"game": self._begun, "seed": seed, "frames": [game.now()]}

    def _go_on(self, request: Mapping[str, Any]) -> dict[str, Any]:
        game = self._games.get(request["game"])
        if game is None:
            raise ValueError("this game has expired; restart it")
        count = max(1, min(int(request.get("count", 1)), MAX_AT_ONCE))
        return {"frames": game.go_on(request["at"], request.get("fire"), count)}
