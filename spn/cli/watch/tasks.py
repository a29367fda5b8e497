"""The messages between the server of the live page and its worker processes."""

from collections.abc import Callable, Mapping
from dataclasses import field
from pathlib import Path
from typing import Any

from spn.core.files import FileVersion
from spn.core.immutable import immutable
lazy from spn.cli.watch.controls import Control
lazy from spn.core.result import Estimate
lazy from spn.viz.diagram.draw import Drawing
lazy from spn.viz.document import Block
lazy from spn.viz.plot import Plot
lazy from spn.viz.tokengame.games import Games

# Aliases keep these imports lazy.
type Estimates = Mapping[str, Estimate]
type Controls = tuple[Control, ...]
type Blocks = tuple[Block, ...]
type Figure = Drawing | Plot
type TokenGames = Games


@immutable()
class Revision:
    """A model as it is after a certain number of saves, with the values that the user has set.

    Attributes
    ----------
    argument, path : str, Path
        The file as it was named on the command line, and where it was found.
    given : tuple of (str, str)
        The values from the command line, which unlike those from the page may name any file.
    saves : int
        How often the file, or a file that it reads, has changed.
    settings : tuple of (str, str)
        Parameter values as for ``-p``. They may include parameters of the other models.
    run : tuple of (str, str)
        The options of the analyses as the user wrote them, such as ``("horizon", "8 h")``.
    previous : mapping of str to Estimate
        The latest measures of an earlier revision, against which changes are shown.
    """

    argument: str
    path: Path
    seed: int
    lossy: bool = False
    settings: tuple[tuple[str, str], ...] = ()
    given: tuple[tuple[str, str], ...] = ()
    saves: int = 0
    run: tuple[tuple[str, str], ...] = ()
    previous: Estimates = field(default_factory=dict, compare=False)


@immutable(kw_only=True)
class Summary:
    """What the page can offer for a model: its controls, and which panels apply.

    `distributions` names the measures of a delay or of staleness, which can be shown as such.
    """

    controls: Controls = ()
    instances: tuple[str, ...] = ()
    measures: tuple[str, ...] = ()
    distributions: tuple[str, ...] = ()
    has_properties: bool = False
    has_questions: bool = False
    is_mechanism: bool = False


@immutable(kw_only=True)
class Panel:
    """The result of a task.

    Attributes
    ----------
    blocks, html : tuple of Block, str
        The content. A worker converts the blocks to HTML before it sends the panel.
    data : dict or None
        What the page's script needs besides the content, as JSON-compatible data.
    error : str
        Why the content or a part of it is missing, formatted as in a terminal.
    progress : str
        What the task is still doing. It is empty in the final result.
    command : str
        The command that reproduces the content.
    figure : Drawing, Plot or None
        What the user can download.
    summary, estimates
        What later tasks need to know about the model and its measures.
    games : Games or None
        What answers the moves of the token game. It runs in the server, since a worker may end.
    files : mapping of Path to FileVersion
        The files that the task has read.
    is_obsolete : bool
        Whether the selected node, which the panel was to show, no longer exists.
    is_question : bool
        Whether the `error` asks the open questions of a model.
    """

    blocks: Blocks = ()
    html: str = ""
    data: dict[str, Any] | None = None
    error: str = ""
    progress: str = ""
    command: str = ""
    figure: Figure | None = None
    summary: Summary | None = None
    estimates: Estimates = field(default_factory=dict)
    games: TokenGames | None = None
    files: Mapping[Path, FileVersion] = field(default_factory=dict)
    is_obsolete: bool = False
    is_question: bool = False


Report = Callable[[Panel], None]  # receives preliminary results


@immutable()
class Task:
    """The call ``compute(task, report)``, which fills the page's element with the ID `slot`.

    A task holds all inputs of its result. A result is therefore current exactly as long as the
    session would create an equal task.
    """

    slot: str
    compute: Callable[[Task, Report], Panel]
    revisions: tuple[Revision, ...]
    options: Any = None
    is_quick: bool = False  # Quick tasks have their own process, so no solver holds them up.


@immutable()
class DiagramOptions:
    """The options ``--open``, ``--values`` and ``--results`` of ``spn draw``."""

    opened: tuple[str, ...] = ()
    values: bool = False
    results: bool = False


@immutable()
class PlotOptions:
    """A measure, and how it is plotted.

    Attributes
    ----------
    kind : {"", "parameter", "time", "distribution"}
        What the x axis shows. It is empty if there is no plot.
    values : str
        The values of `parameter` as for ``--over``, or the last time as for ``--transient``.
    limit : str
        A condition as for ``--require``. It may leave out the plotted measure, as ``<= 2 min`` does.
    """

    measure: str = ""
    kind: str = ""
    parameter: str = ""
    values: str = ""
    limit: str = ""
