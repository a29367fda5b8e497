"""Location of the on-disk cache of compiled kernels. Does not import numba.

numba detects changes to a function's own file, but not to the files of its callees. The cache
folder is therefore named after a digest of all kernel sources.
"""

from __future__ import annotations

import hashlib
from functools import cache
from importlib.metadata import version
from pathlib import Path

from spn.core.resources import cache_folder

KERNEL_FILES = frozenset(
    {"kernels.py", "layout.py", "kinds.py", "instants.py", "random.py", "jit.py"}
)  # sources whose constants or code are compiled in
EXPLORATION = "kernels.expand-*.nbi"


@cache
def folder() -> Path | None:
    """The folder of this version of the kernels, or None if there is no safe one."""
    return cache_folder(f"kernels/{_digest()}")


def exploration_is_compiled() -> bool:
    """Return whether the state-space kernel is in the cache."""
    return _is_cached(EXPLORATION)


def _is_cached(pattern: str) -> bool:
    path = folder()
    return path is not None and any(path.rglob(pattern))


def _digest() -> str:
    digest = hashlib.sha256(version("numba").encode())
    for path in sorted(Path(__file__).parents[1].rglob("*.py")):
        if path.name in KERNEL_FILES:
            digest.update(path.read_bytes())
    return digest.hexdigest()[:16]
