"""What a prediction takes from a recording."""

import spn

QUICK = {"explain": False, "n_jobs": 1, "seed": 1}


def read_values(sources, **options):
    """Return the values that the coarse model of a prediction gets, in seconds and bytes."""
    return spn.predict(sources, workers=1, detail="coarse", **QUICK, **options).focus.values


def export_job(sources, folder, **options):
    """Write the model of a prediction, and return its path."""
    spn.predict(sources, **QUICK, **options).focus.export(folder / "job.spn")
    return folder / "job.spn"
