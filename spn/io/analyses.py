"""The public forms of the analyses whose own layers cannot load a file."""

from spn.core.keywords import strict_keywords
from spn.core.net.model import Net
from spn.io.loading import ModelSource, load_if_path
from spn.statespace.states import States
from spn.statespace.states import states as explore_states
from spn.structural.analysis import Structure
from spn.structural.analysis import structure as analyse_structure


@strict_keywords
def states(
    model: ModelSource | Net, *, max_states: int | None = None, max_memory: float | None = None
) -> States:
    """Explore and summarise the reachable markings of a net.

    Distributions are ignored: any running clock may expire next.

    Parameters
    ----------
    model : Model, path or Net
        The net to explore.
    max_states : int, optional
        Maximum number of markings. Defaults to 20 million.
    max_memory : float, optional
        Maximum memory in bytes. Defaults to 70 % of what is available.

    Returns
    -------
    States
        Numbers of markings and firings, token bounds, recurrent classes and liveness.

    Raises
    ------
    AnalysisError
        If a limit is exceeded, or the net is unbounded (with a repeatable firing sequence).
    SemanticsError
        If behaviour is undefined in a reachable marking.

    Examples
    --------
    >>> builder = spn.NetBuilder()
    >>> builder.place("jobs", 2)
    >>> builder.timed("serve", "jobs", rate=1)
    >>> summary = spn.states(builder.build())
    >>> len(summary), summary.dead, summary.live
    (3, 1, False)
    """
    return explore_states(load_if_path(model), max_states=max_states, max_memory=max_memory)


@strict_keywords
def structure(model: ModelSource | Net, *, most: int = 2_000, seconds: float = 5.0) -> Structure:
    """Analyse the structure of a net without building its state space.

    Parameters
    ----------
    model : Model, path or Net
        The net to analyse.
    most : int, default 2000
        Maximum number of minimal semiflows, siphons or traps, which can be exponentially many.
    seconds : float, default 5
        Work limit of each search, in nominal seconds that do not depend on the machine.

    Returns
    -------
    Structure
        Searches that reach a limit are marked as stopped, and a basis replaces the semiflows.

    Raises
    ------
    AnalysisError
        If a limit is not positive (E0682).

    Examples
    --------
    >>> builder = spn.NetBuilder()
    >>> builder.place("up", 3)
    >>> builder.place("down")
    >>> builder.timed("fail", "up", "down", rate=1)
    >>> builder.timed("repair", "down", "up", rate=2)
    >>> spn.structure(builder.build()).invariants
    (Invariant(weights={'up': 1, 'down': 1}, total=3),)
    """
    return analyse_structure(load_if_path(model), most=most, seconds=seconds)
