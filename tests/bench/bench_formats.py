"""Reading and writing nets of other tools: a ring of 5,000 nodes. ``python -m
tests.bench.bench_formats`` prints seconds, best of five.
"""

from __future__ import annotations

import time
from collections.abc import Callable

from spn.core.model import Model
from spn.io.greatspn import write as write_pnpro
from spn.io.loading import parse
from spn.io.pnml_out import write as write_pnml

PAIRS = 2500


def ring(pairs: int) -> str:
    """A ring of places and transitions, as a net in PNML."""
    nodes = "\n".join(
        f'<place id="p{i}"><name><text>buffer '
        f"{i}</text></name><initialMarking><text>{int(i == 0)}</text></initialMarking></place>"
        f'<transition id="t{i}"><name><text>move {i}</text></name></transition>'
        f'<arc id="a{i}" source="p{i}" target="t{i}"/><arc id="b{i}" source="t{i}" '
        f'target="p{(i + 1) % pairs}"/>'
        for i in range(pairs)
    )
    kind = "http://www.pnml.org/version-2009/grammar"
    return (
        f'<pnml xmlns="{kind}/pnml"><net id="n" type="{kind}/ptnet"><page id="g">\n{nodes}\n'
        "</page></net></pnml>"
    )


def best(f: Callable[[], object]) -> float:
    times = []
    for _ in range(5):
        begin = time.perf_counter()
        f()
        times.append(time.perf_counter() - begin)
    return min(times)


def main() -> None:
    text = ring(PAIRS)
    model: Model = parse(text)
    project = write_pnpro(model).files[""]
    print(f"PNML in    {best(lambda: parse(text)):.3f}")
    print(f"PNML out   {best(lambda: write_pnml(model)):.3f}")
    print(f"PNPRO in   {best(lambda: parse(project)):.3f}")
    print(f"PNPRO out  {best(lambda: write_pnpro(model)):.3f}")


if __name__ == "__main__":
    main()
