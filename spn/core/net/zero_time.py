"""The error for a loop of firings that never lets time pass."""

import math
from collections.abc import Sequence

from spn.core.errors import SemanticsError, SpnError, make_error
from spn.core.net.model import Marking, Net
from spn.core.net.semantics import marking_text


def zero_time_loop(
    net: Net, m: Marking, fired: Sequence[int], time: float, limit: int | None = None
) -> SpnError:
    """Build the error that names the transitions in ``fired``, which keep firing at one instant.

    A simulator passes the ``limit`` of firings at which it gave up, since it has no proof.
    """
    loop = sorted(set(fired))
    names = ", ".join(net.transitions[t].name for t in loop)
    fire = "fires" if len(loop) == 1 else "fire"
    when = "one instant" if math.isnan(time) else f"time {time:g}"
    notes = [f"the marking reached there is {marking_text(net, m)}"]
    if limit is not None:
        notes.append(
            f"the simulator gives up after {limit:,} firings at one instant; if the loop has an "
            "exit that is rarer than that, replace the loop by its outcome or use an exact method"
        )
    return make_error(
        SemanticsError,
        "E0701",
        f"{names} {fire} repeatedly at {when} and time never passes (a zero-time loop)",
        span=net.transitions[loop[0]].span,
        help="give one of them a delay, or a guard or an inhibitor that ends the loop",
        notes=tuple(notes),
    )
