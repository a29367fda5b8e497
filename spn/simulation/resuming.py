"""The decorator of the analyses that take the checkpoint of a simulation."""

from spn.core.files import StrPath
from spn.io.resuming import resumes
from spn.io.stored_models import StoredModels
lazy from spn.simulation.checkpoint import read_models


def _read_models(path: StrPath) -> StoredModels | None:
    return read_models(path)  # Only a run with a checkpoint pays for the import.


resumes_simulation = resumes(_read_models)
