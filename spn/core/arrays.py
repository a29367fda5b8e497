"""Type aliases for NumPy arrays. Docstrings give the shapes."""

from typing import Any

import numpy as np
from numpy.typing import NDArray

Floats = NDArray[np.float64]
# Large tables use 8 or 32 bits. With a generic integer type, the type checker would not know that a
# quotient of two such arrays is `Floats`.
Ints = NDArray[Any]
Int32s = NDArray[np.int32]  # where a kernel requires this width, as for the numbers of states
Flags = NDArray[np.bool_]
