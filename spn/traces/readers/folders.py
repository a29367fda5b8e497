"""The choice of the files that a folder stands for."""

import re
from collections.abc import Callable, Iterable
from pathlib import Path

from spn.core.errors import DataError
from spn.core.files import record_reads
from spn.core.grouping import group_pairs
from spn.core.output_kinds import find_kind
from spn.traces.files import open_sources
from spn.traces.readers import execution_graphs, jsontrace, nsight, stepstats, xplane

PYTORCH = ".pt.trace.json"
# What spn record, Lightning and TensorBoard write beside a PyTorch trace.
_COMPANION = re.compile(
    r"rank\d+\.steps\.csv|(fit|validate|test|predict)-.*\.txt|hparams\.yaml|metrics\.csv"
    r"|events\.out\.tfevents\..*"
)
_RECORDED = re.compile(r"rank\d+\.pt\.trace\.json(\.gz)?")
_BINARY_READERS = (nsight, stepstats, xplane, execution_graphs)


def list_files(
    paths: Iterable[str | Path], is_wanted: Callable[[Path], object] = lambda _: False
) -> list[Path]:
    """Replace folders by their files, and omit those that only accompany a trace.

    A folder with profiler traces stands for these, and for the other files that are wanted.
    """
    files = []
    for path in map(Path, paths):
        files += _list_folder(path, is_wanted) if path.is_dir() else [path]
    if any(PYTORCH in file.name for file in files):
        files = [file for file in files if not _COMPANION.fullmatch(file.name)]
    return [file for file in files if not file.name.endswith(".recording.json")] or files


def _list_folder(folder: Path, is_wanted: Callable[[Path], object]) -> list[Path]:
    # JAX and TensorFlow name each run by its time, and write it in several formats.
    folder = max(folder.glob("plugins/profile/*/"), default=folder)
    files = sorted(folder.glob("*.xplane.pb")) or sorted(folder.glob("[!.]*"))
    exported = {file.stem for file in files if file.suffix == ".sqlite"}
    files = [file for file in files if file.suffix == ".sqlite" or file.stem not in exported]
    if not any(PYTORCH in file.name for file in files):
        files += _find_nested_traces(folder)
    files = [file for file in files if file.is_file()]
    with record_reads():  # A look at a file does not make it an input.
        inputs = [file for file in files if PYTORCH in file.name or not find_kind(file)] or files
        traces = _select_traces(inputs) or inputs
        others = sorted(filter(is_wanted, set(inputs).difference(traces)))
    return traces + others or [folder]


def _select_traces(files: list[Path]) -> list[Path]:
    """Return the profiler traces among the files of a folder."""
    # A trace that was unpacked for a viewer must not count twice.
    packed = {file.with_suffix("") for file in files if file.suffix in (".gz", ".zst")}
    files = [file for file in files if file not in packed]
    recorded = [file for file in files if _RECORDED.fullmatch(file.name)]
    if recorded and any(file.name.endswith(".recording.json") for file in files):
        return recorded
    # If rank0.json is a trace, a damaged rank1.json must be reported rather than left out.
    families = group_pairs((re.sub(r"\d+", "0", file.name), file) for file in files).values()
    traces = {file for family in families if any(map(_is_trace, family)) for file in family}
    return [file for file in files if file in traces]


def _is_trace(file: Path) -> bool:
    if PYTORCH in file.name:
        return True
    try:
        head = next(open_sources(file)).head
    except DataError:
        return False
    if any(reader.recognises(head) for reader in _BINARY_READERS):
        return True
    keys = "|".join(["ph", *jsontrace.CONSUMERS]).encode()
    return jsontrace.recognises(head) and bool(re.search(rb'"(%b)"\s*:\s*["[]' % keys, head))


def _find_nested_traces(folder: Path) -> list[Path]:
    """Return the traces in a folder for each rank, or in the latest of Lightning's versions."""
    versions = [*folder.glob("version_*/"), *folder.glob("lightning_logs/version_*/")]
    versions = [version for version in versions if any(version.rglob("*.pt.trace.json*"))]
    if versions:
        latest = max(versions, key=lambda version: (len(version.name), version.name))
        return sorted(latest.rglob("*.pt.trace.json*"))
    return sorted(folder.glob("*/*trace.json*"))
