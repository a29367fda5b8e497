"""Execute the example notebooks.

``python -m tests.examples.notebooks`` regenerates their stored outputs. Large or interactive
outputs are stored as plain text.
"""

import sys
from pathlib import Path
from typing import Any

import nbformat
from nbclient import NotebookClient

FOLDER = Path(__file__).resolve().parents[2] / "examples" / "notebooks"
NOTEBOOKS = sorted(FOLDER.glob("*.ipynb"))
LARGEST = 200_000  # characters of an output that is kept
LIVE = "application/vnd.jupyter.widget-view+json"
TIMEOUT = 300  # seconds for a cell


def execute_notebook(path: Path) -> Any:
    """The notebook with the outputs that its cells have now; an error of a cell is raised."""
    book = nbformat.read(path, as_version=4)
    NotebookClient(
        book,
        timeout=TIMEOUT,
        kernel_name="python3",
        resources={"metadata": {"path": str(path.parent)}},
    ).execute()
    book.metadata = {
        "kernelspec": {"display_name": "Python 3", "language": "python", "name": "python3"},
        "language_info": {"name": "python"},
    }
    for cell in book.cells:
        cell.metadata = {}
        for output in cell.get("outputs", ()):
            data = output.get("data", {})
            for kind in [k for k, v in data.items() if k == LIVE or len(str(v)) > LARGEST]:
                del data[kind]
    return book


if __name__ == "__main__":
    for path in [Path(a) for a in sys.argv[1:]] or NOTEBOOKS:
        nbformat.write(execute_notebook(path), path)
        print(path.name, path.stat().st_size)
