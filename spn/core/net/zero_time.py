"""The error for a loop of firings that never lets time pass."""

from __future__ import annotations

import math
from collections.abc import Sequence

from spn.core.errors import SemanticsError, SpnError, make_error
from spn.core.net.model import Marking, Net
from spn.core.net.semantics import marking_text


def zero_time_loop(net: Net, m: Marking, fired: Sequence[int], time: float) -> SpnError:
    """Build the error that names the transitions in ``fired``, which keep firing at one instant."""
    loop = sorted(set(fired))
    names = ", ".join(net.transitions[t].name for t in loop)
    fire = "fires" if len(loop) == 1 else "fire"
    when = "one instant" if math.isnan(time) else f"time {time:g}"
    return make_error(
        SemanticsError,
        "E0701",
        f"{names} {fire} repeatedly at {when} and time never passes (a zero-time loop)",
        span=net.transitions[loop[0]].span,
        help="give one of them a delay, or a guard or an inhibitor that ends the loop",
        notes=(f"the marking reached there is {marking_text(net, m)}",),
    )
