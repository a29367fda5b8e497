"""The shipped models against their own expectations, by the command that users run; exactly where
that is possible and by simulation.
"""

from spn.cli.main import main
from tests.models.shipped import FOLDER

# The tutorial on staleness limits finds the faults of these two.
FAULTY = {FOLDER / "rl/lost_credit.spn", FOLDER / "rl/overtaken.spn"}


def test_the_shipped_models_meet_their_expectations() -> None:
    files = {*FOLDER.rglob("*.spn")} - {*FOLDER.glob("library/*")} - FAULTY
    assert main(["test", *map(str, sorted(files)), "--seed", "20261130"]) == 0


def test_the_faulty_models_fail() -> None:
    for file in FAULTY:
        assert main(["test", str(file), "--seed", "20261130"]) == 1
