"""How a job is divided among its devices.

For example, ``tensor=2,pipeline=4,data=8`` uses 64 *devices*. The two devices of a tensor-parallel
group run in lockstep, so a net treats them as one *worker*, and has 32 workers. Four workers in
sequence form one of the 8 *replicas*, each of which processes its own batch.
"""

from collections.abc import Mapping
from dataclasses import asdict

from spn.core.errors import DataError, make_error
from spn.core.immutable import immutable

_ABBREVIATIONS = {"dp": "data", "fsdp": "shard", "tp": "tensor", "pp": "pipeline", "ep": "expert"}


@immutable(kw_only=True)
class Layout:
    """Degrees of parallelism. All but ``expert`` multiply to the number of devices.

    Attributes
    ----------
    data : int
        Replicas that each hold all parameters and all optimizer state.
    shard : int
        Data-parallel workers that divide this state among them, as in ZeRO and FSDP.
    tensor : int
        Devices that compute each layer together, including sequence and context parallelism.
    pipeline : int
        Stages.
    expert : int
        Devices among which the experts are divided. They also count in the other degrees.
    """

    data: int = 1
    shard: int = 1
    tensor: int = 1
    pipeline: int = 1
    expert: int = 1

    @property
    def replicas(self) -> int:
        """The number of batches that are processed side by side."""
        return self.data * self.shard

    @property
    def workers(self) -> int:
        """The workers of a model, each of which stands for one tensor-parallel group."""
        return self.replicas * self.pipeline

    @property
    def devices(self) -> int:
        """The world size."""
        return self.workers * self.tensor

    def __str__(self) -> str:
        degrees = [f"{axis}={degree}" for axis, degree in asdict(self).items() if degree > 1]
        return ",".join(degrees) or "data=1"


def parse_degrees(layout: Layout | Mapping[str, int] | str) -> dict[str, int]:
    """Return the degrees that a text such as "tensor=2,data=8" names, or raise DataError (E0845)."""
    if isinstance(layout, Layout):
        return asdict(layout)
    if not isinstance(layout, str):
        layout = ",".join(f"{axis}={degree}" for axis, degree in layout.items())
    axes = asdict(Layout())
    degrees = {}
    for item in layout.replace(" ", "").split(","):
        name, _, degree = item.partition("=")
        axis = _ABBREVIATIONS.get(name, name)
        if axis not in axes or axis in degrees or not degree.isdecimal() or int(degree) < 1:
            help = f"give one positive integer for any of {', '.join(axes)}, as in tensor=2,data=8"
            raise make_error(DataError, "E0845", f"{item!r} is not valid in a layout", help=help)
        degrees[axis] = int(degree)
    return degrees
