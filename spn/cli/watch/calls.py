"""What all panels need to call an analysis: its model and options, and the equivalent command."""

from collections.abc import Callable, Sequence
from functools import lru_cache
from typing import Any

from spn.cli.inputs import FLAGS, parse_duration, parse_fraction
from spn.cli.watch.access import check_access
from spn.cli.watch.tasks import Revision, Task
from spn.core.expr.text import name as quote
from spn.core.model import Model, check_overrides, with_default_measures
from spn.core.net.model import ArcKind, count_nodes
from spn.core.note import GROWTH_KINDS, NoteKind, merge_notes
from spn.core.result import Result
from spn.core.result_table import ResultTable
from spn.core.shell import format_command
from spn.io.loading import load, overridable_names
from spn.viz.document import Block, Folded

# The options of the analyses for which the page has a field, with the functions that read them.
RUN_OPTIONS: dict[str, Callable[[str], float]] = {
    "horizon": parse_duration,
    "max_seconds": parse_duration,
    "precision": parse_fraction,
}


def list_caveats(*results: Result | ResultTable) -> tuple[Block, ...]:
    """Return the notes on a plot or a node, except for what the page already says elsewhere."""
    omitted = *GROWTH_KINDS, NoteKind.MODEL_WARNING
    notes = merge_notes(n for r in results for n in r.list_notes() if n.kind not in omitted)
    if len(notes) > 2:  # Each point may have its own.
        return notes[0], Folded(f"{len(notes) - 1} more notes", notes[1:])
    return notes


@lru_cache(maxsize=4)  # Several panels show the same model.
def load_revision(revision: Revision) -> Model:
    """Load a model with the values that are set on the page."""
    settings = select_settings([revision])
    return check_overrides(load(revision.path, params=settings, lossy=revision.lossy or None))


def select_settings(revisions: Sequence[Revision]) -> dict[str, str]:
    """Return the values set on the page that at least one of these models declares."""
    if not revisions[0].settings:
        return {}
    selected = set()
    for revision in revisions:
        declared = overridable_names(revision.path)
        own = {item for item in revisions[0].settings if item[0] in declared}
        check_access(revision, *(value for _, value in own.difference(revision.given)))
        selected |= own
    return dict(item for item in revisions[0].settings if item in selected)


def is_empty(model: Model) -> bool:
    """Return whether a net has no nodes."""
    return not any(count_nodes(model.net))


def add_default_measures(model: Model) -> Model:
    """Give measures to a model that asks for nothing, as `spn solve` does."""
    return model if model.properties else with_default_measures(model)


def quote_measure(model: Model, name: str) -> str:
    """Write a measure for a condition or a list. The name of a default measure is its expression."""
    return quote(name) if name in model.measure_names else name


def format_call(name: str, revisions: Sequence[Revision], *flags: str) -> str:
    """Return the command `name` for some models, with the values that are set on the page."""
    files = (revision.argument for revision in revisions)
    words = [name, *(f"./{file}" if file.startswith("-") else file for file in files)]
    for parameter, value in select_settings(revisions).items():
        words += ["-p", f"{quote(parameter)}={value}"]
    if revisions[0].lossy:
        words.append("--lossy")
    return format_command(*words, *flags)


def format_seed(revision: Revision) -> list[str]:
    """Return the flag for the seed of the page."""
    return ["--seed", str(revision.seed)]


def read_options(revision: Revision) -> dict[str, Any]:
    """Return the keywords of an analysis: the seed, and the options set on the page."""
    return {"seed": revision.seed} | {name: RUN_OPTIONS[name](text) for name, text in revision.run}


def format_options(task: Task) -> list[str]:
    """Return the flags that correspond to :func:`read_options`."""
    revision = task.revisions[0]
    flags = format_seed(revision)
    for name, text in revision.run:
        flags += [FLAGS[name], text]
    return flags


def list_neighbours(model: Model, place: str, kind: ArcKind) -> list[str]:
    """Return the transitions that have an arc of this kind to a place."""
    transitions = model.net.transitions
    return [t.name for t in transitions for a in t.arcs if (a.place, a.kind) == (place, kind)]
