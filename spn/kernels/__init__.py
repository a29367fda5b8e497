"""Inner loops in Cython's pure Python syntax; docs/reference/architecture.md has a guide.

setup.py compiles the files of this package into the single module ``_compiled``. Import from the
package, because the files themselves cannot run in the interpreter.
"""

try:
    from spn.kernels._compiled import *  # noqa: F403 (the build decides the names)
except ModuleNotFoundError as error:
    raise ImportError(
        "spn was imported from a checkout whose kernels are not built for this Python; run "
        "`pip install -e .` there, or leave that folder to use an installed spn"
    ) from error
