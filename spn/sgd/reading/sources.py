"""Sorting and parsing of the files that a user names, each of them once.

`read_sources` tells a model's configuration, network benchmarks and recordings apart by their
content. Recordings with different numbers of workers are different jobs. The steps are not analysed
here, because that depends on the size of the gradients, which another source may supply.
"""

import os
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from functools import cache
from itertools import chain
from pathlib import Path
from typing import Any

from spn.core.errors import DataError, require
from spn.core.files import StrPath
from spn.core.immutable import immutable
from spn.core.keywords import is_sequence
from spn.sgd.errors import make_job_error
from spn.sgd.hardware.network import Level, read_benchmark
from spn.sgd.job.profile import Profile
from spn.sgd.job.transformer import Transformer, read_transformer
from spn.sgd.reading.groups import read_world_size
from spn.traces.combine import combine
from spn.traces.files import OF_STEPS, open_sources
from spn.traces.readers.folders import list_files
from spn.traces.readers.registry import LOG, find_reader, read_each
from spn.traces.records import Trace
from spn.traces.tables.sheet import TABLE_OPTIONS

JobSource = StrPath | Trace | Profile
JobSources = JobSource | Iterable[JobSource]

UNUSED_LOG = "{} is not used, since there is a profiler trace"
PARSER_OPTIONS = (*TABLE_OPTIONS, "format", "pattern", "censored")


@immutable(kw_only=True, eq=False)
class Records:
    """The parsed files of one job.

    Attributes
    ----------
    first_file : Path
        The file beside which ``spn record`` may have written its measurements.
    unused : list of str
        The logs that a profiler trace makes unnecessary.
    """

    trace: Trace
    first_file: Path
    unused: list[str]


@immutable(kw_only=True, eq=False)
class Sources:
    """What the files of a request contain. The `jobs` are in ascending order of their workers."""

    jobs: tuple[Records | Profile, ...] = ()
    benchmarks: tuple[Level, ...] = ()
    shape: Transformer | None = None


@immutable(eq=False)
class _Parsed:
    """The contents of one named file or folder, or an object that was given in its place."""

    parts: list[Trace] | Profile
    files: Sequence[Path] = ()

    @property
    def size(self) -> int:
        """The devices of the recorded job, or 0 for logs and tables, which are separated later."""
        if isinstance(self.parts, Profile):
            return self.parts.layout.devices
        origins = [file for trace in self.parts if not trace.is_table() for file in trace.parts]
        return max((read_world_size(file) or 1 for file in origins), default=0)


def list_sources(sources: Any) -> list[JobSource]:
    """Return the files, traces and profiles of a request, or raise TypeError."""
    # A DataFrame and a Trace are single objects, even if one can iterate over them.
    is_several = is_sequence(sources) and not hasattr(sources, "columns")
    items = list(sources) if is_several and not isinstance(sources, Trace) else [sources]
    for item in items:
        if not isinstance(item, str | os.PathLike | Trace | Profile):
            raise TypeError(f"expected a path, a Trace or a Profile, got {type(item).__name__}")
    return items


def read_sources(sources: JobSources, options: Mapping[str, Any]) -> Sources:
    """Sort and parse the sources of a request. Of the `options`, the ``PARSER_OPTIONS`` apply."""
    items = list_sources(sources)
    named = [Path(item) for item in items if not isinstance(item, Trace | Profile)]
    configurations = {path: read_transformer(path) for path in named}
    shapes = [shape for path in named if (shape := configurations[path])]
    require(len(shapes) < 2, "a model's configuration", "given once", [s.path for s in shapes])
    find_link = cache(read_benchmark)
    listed = [list_files([path], is_wanted=find_link) for path in named if not configurations[path]]
    # A shell's pattern also names the files that only accompany a trace.
    links = {file: find_link(file) for file in list_files(chain.from_iterable(listed))}
    recorded = [[file for file in files if file in links and not links[file]] for files in listed]
    objects = [item for item in items if isinstance(item, Trace | Profile)]
    parser_options = {name: options[name] for name in PARSER_OPTIONS if name in options}
    return Sources(
        jobs=_separate_jobs(_parse(objects, recorded, parser_options)),
        benchmarks=tuple(link for link in links.values() if link),
        shape=shapes[0] if shapes else None,
    )


def read_records(sources: Sequence[StrPath | Trace], options: Mapping[str, Any]) -> Records:
    """Parse the files of one job. The `options` are those of :func:`spn.read_trace`."""
    traces = [source for source in sources if isinstance(source, Trace)]
    files = list_files(Path(source) for source in sources if not isinstance(source, Trace))
    if not sources:
        read_each(files, options)  # raises the error that no trace was named
    return _join(_parse(traces, [files], options))


def read_run(path: Path) -> Records | None:
    """Parse a recording, or a training log that states its size. Return None for other input."""
    reader = None
    if not os.path.isdir(path):
        # A pipe can be read only once, so it is left to the reader of tables.
        if not os.path.isfile(path):
            return None
        with suppress(DataError):
            reader = find_reader(next(open_sources(path)))
        if reader and reader.open_sheet:
            return None
    try:
        records = read_records([path], {})
    except DataError:
        if reader in (None, LOG) and not path.is_dir():
            return None  # It may be a table of runs, whose reader reports what is wrong.
        raise
    trace = records.trace
    states_size = any(file.about.get("states_size") for file in trace.parts)
    return records if states_size or not trace.is_table() else None


def _shows_size(trace: Trace) -> bool:
    return not trace.is_table() or any(file.about.get("states_size") for file in trace.parts)


def _parse(
    objects: Sequence[Trace | Profile], groups: Sequence[list[Path]], options: Mapping[str, Any]
) -> list[_Parsed]:
    """Return the objects, followed by the contents of each group of files."""
    options = {name: value for name, value in options.items() if value is not None}
    if options and any(isinstance(item, Trace) for item in objects):
        message = f"{', '.join(options)} cannot apply to a trace that has been read"
        raise make_job_error(message, help="give such options to spn.read_trace")
    parsed = [_Parsed([item] if isinstance(item, Trace) else item) for item in objects]
    files = list(chain.from_iterable(groups))
    options[OF_STEPS] = ""
    contents = dict(zip(files, read_each(files, options), strict=True)) if files else {}
    for group in filter(None, groups):
        parsed.append(_Parsed([part for file in group for part in contents[file]], group))
    return parsed


def _separate_jobs(parsed: list[_Parsed]) -> tuple[Records | Profile, ...]:
    """Join the sources of each size, and empty `parsed`. Logs and tables go with the largest."""
    largest = max((item.size for item in parsed), default=0)
    jobs: list[Records | Profile] = []
    for size in sorted({item.size or largest for item in parsed}):
        own = [item for item in parsed if (item.size or largest) == size]
        # Joining copies the records, so the originals are released one job at a time.
        parsed[:] = [item for item in parsed if item not in own]
        first = own[0].parts
        jobs.append(first if isinstance(first, Profile) and len(own) == 1 else _join(own))
    return tuple(jobs)


def _join(parsed: Sequence[_Parsed]) -> Records:
    """Combine the sources of one job, without the logs that a profiler trace replaces."""
    traces: list[Trace] = []
    for item in parsed:
        if isinstance(item.parts, Profile):
            message = (
                "a profile describes a whole job, so it cannot be joined with other recordings"
            )
            help = "give the files of all ranks to one call of spn.read_profile"
            raise make_job_error(message, help=help)
        traces += item.parts
    used = [trace for trace in traces if not trace.is_table()] or traces
    unused = [trace.path for trace in traces if trace.is_table() and used is not traces]
    objects = sum(not item.files for item in parsed)
    if objects and len(used) > 1:
        _check_separate_files(used)
    files = [file for item in parsed for file in item.files]
    names = [str(file) for file in files if str(file) not in unused]
    path = (
        names[0] if len(names) == 1 and not objects else f"{len(used if objects else names)} files"
    )
    first_file = Path(traces[0].parts[0].path) if objects else files[0]
    return Records(trace=combine(used, path), first_file=first_file, unused=unused)


def _check_separate_files(traces: Sequence[Trace]) -> None:
    if any(len(t.parts) > 1 for t in traces) or len({t.origin.path for t in traces}) < len(traces):
        message = "traces can be joined only if each was read from one file of its own"
        help = "read all files of the job in one call of spn.read_trace"
        raise make_job_error(message, help=help)
