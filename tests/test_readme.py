"""The code blocks of the README and the documentation run, and print what the pages show."""

import re
import shutil
from pathlib import Path

import pytest

import spn
from spn.cli.main import main
from tests.examples.console import check_block, is_another_sample, is_excerpt, regenerate
from tests.examples.documents import COPIED, DOCUMENTS, ROOT, Block, Runner, blocks, check_marks
from tests.marks import slow

TOURS = [path for path in DOCUMENTS if path.parent.name == "how-to"]  # overlap with tests/cli
TOURS.append(ROOT / "docs/tutorials/staleness-limit.md")  # overlaps with tests/models/test_rl.py


@pytest.mark.parametrize(
    "document", [*(d for d in DOCUMENTS if d not in TOURS), *slow(TOURS)], ids=lambda p: p.name
)
def test_every_block_of_a_document_runs(document: Path, tmp_path: Path) -> None:
    found = list(blocks(document.read_text(encoding="utf-8")))
    check_marks(found)
    runner = Runner(tmp_path)
    for block in found:
        try:
            check_block(runner, block)
        except Exception as error:
            raise AssertionError(f"{document.name}, line {block.line}: {error}") from error


def test_the_tutorial_builds_the_model_of_the_readme() -> None:
    readme = (ROOT / "README.md").read_text(encoding="utf-8")
    (model,) = (block for block in blocks(readme) if block.language == "spn")
    assert model.text in (ROOT / "docs/tutorials/sgd-net.md").read_text(encoding="utf-8")


@pytest.mark.heavy
def test_the_main_job_needs_no_file_of_the_clone(tmp_path: Path) -> None:
    readme = (ROOT / "README.md").read_text(encoding="utf-8")
    main_job, _, output = list(blocks(readme))[:3]
    runner = Runner(tmp_path)
    for name in COPIED:
        shutil.rmtree(tmp_path / name)
    check_block(runner, main_job)
    check_block(runner, output)


def test_the_tables_of_the_readme_fit_a_terminal() -> None:
    rules = re.findall(r"(?m)^-[- ]+$", (ROOT / "README.md").read_text(encoding="utf-8"))
    assert max(map(len, rules)) <= 80


def find_row(markdown: str, label: str) -> list[str]:
    """Return the cells of the row of a table that begins with `label`."""
    for line in markdown.splitlines():
        cells = [cell.strip() for cell in line.strip("|").split("|")]
        if cells[0] == label:
            return cells
    raise AssertionError(f"no row begins with {label}")


def read_accuracy(section: str, label: str) -> tuple[str, str, str, str]:
    """Return the error, the baseline's error, the covered runs and the half-width of a validation."""
    page = (ROOT / "docs/validation.md").read_text(encoding="utf-8")
    cells = find_row(page.partition(f"<!-- {section} -->")[2].partition("<!-- end -->")[0], label)
    if section == "gpu":
        covered, width = cells[3].split(" covered, median half-width ")
        return cells[4], cells[6], covered, width
    if section == "scaling":
        _, points, error, baseline, share, width, _ = cells
        covered_points = round(int(points) * float(share.removesuffix(" %")) / 100)
        return error, baseline, f"{covered_points} of {points}", width
    _, error, _, baseline, covered, width = cells
    return error, baseline, covered, width


# For each row of the README's table: its link, and the generated table and row that it summarises.
ACCURACY_ROWS = {
    "real-architectures": ("architectures", "all"),
    "gpu-jobs": ("gpu", "mean absolute error"),
    "published-runs-with-and-without-small-runs": ("scaling", "scaling series, from one device"),
}


def test_the_accuracy_table_of_the_readme_repeats_the_validation() -> None:
    readme = (ROOT / "README.md").read_text(encoding="utf-8")
    rows = dict(re.findall(r"(?m)^\| \[.*\]\(docs/validation.md#(.*?)\) \| (.*) \|$", readme))
    assert rows.keys() == ACCURACY_ROWS.keys()
    for anchor, source in ACCURACY_ROWS.items():
        error, baseline, covered, width = read_accuracy(*source)
        expected = [round_error(error), round_error(baseline), covered, f"±{width}"]
        assert [cell.split(" (")[0] for cell in rows[anchor].split(" | ")] == expected


def round_error(cell: str) -> str:
    """Keep two digits of a mean error, so that "19.8 % (+43 %)" becomes "20 %"."""
    return f"{float(cell.split(maxsplit=1)[0]):#.2g}".removesuffix(".") + " %"


def list_recipes() -> dict[str, str]:
    """Return the model text that the cookbook shows for each bundled file."""
    cookbook = (ROOT / "docs/cookbook.md").read_text(encoding="utf-8")
    names = re.findall(r"\$ spn solve (\S+)", cookbook)
    texts = [block.text for block in blocks(cookbook) if block.language == "spn"]
    return dict(zip(names, texts, strict=True))


@pytest.mark.parametrize("name", list_recipes())
def test_a_recipe_is_a_bundled_model_whose_formulas_hold(name: str) -> None:
    """The one simulated recipe has a tolerance of over three standard errors (false alarm < 1 %)."""
    source = (ROOT / "models" / name).read_text(encoding="utf-8")
    assert re.sub(r"(?m)^(///|expect ).*\n", "", source).strip() == list_recipes()[name].strip()
    assert not spn.load(name).warnings
    assert main(["test", name, "--seed", "1"]) == 0


# --- the runner itself ----------------------------------------------------------------------------

SAMPLE = """\
# Sample

<!-- not run: changes the machine -->

```bash
pip install thing
```

```bash
echo made > made.txt
```

1. nested:

   ~~~python
   import pathlib
   read = pathlib.Path("made.txt").read_text()
   ~~~

```python
assert read == "made\\n"
```

```console
$ cat made.txt; seq 3
made
…
3
$ echo "8.41 steps/s"
8.40 steps/s
$ true
```

```text
shown, not run: exit 1
```
"""


def test_blocks_are_found_with_line_language_text_and_mark() -> None:
    found = list(blocks(SAMPLE))
    assert [(b.line, b.language) for b in found] == [
        (5, "bash"), (9, "bash"), (15, "python"), (20, "python"), (24, "console"), (34, "text"),
    ]  # fmt: skip
    assert [b.not_run for b in found] == ["changes the machine", None, None, None, None, None]
    assert found[2].text == 'import pathlib\nread = pathlib.Path("made.txt").read_text()\n'


def test_blocks_run_in_order_in_one_folder(tmp_path: Path) -> None:
    runner = Runner(tmp_path)
    for block in blocks(SAMPLE):
        check_block(runner, block)
    assert (tmp_path / "made.txt").read_text() == "made\n"


@pytest.mark.parametrize(
    "block",
    [
        Block(1, "bash", "false\ntrue\n"),
        Block(1, "bash", "false | cat\n"),
        Block(1, "bash", "spn check missing.spn\nspn --version\n"),
        Block(1, "python", "assert False\n"),
        Block(1, "console", "$ echo a\nb\n"),
        Block(1, "console", "$ echo a\n"),
        Block(1, "console", "$ true\na\n"),
        Block(1, "output", "a\n"),
    ],
    ids=lambda b: b.text,
)
def test_a_block_that_does_not_hold_fails(block: Block, tmp_path: Path) -> None:
    with pytest.raises(AssertionError):
        check_block(Runner(tmp_path), block)


@pytest.mark.parametrize(
    "text", ["place p = 1 timed t : p -> q ~ exp(rate = 1/s)\n", "place place\n"]
)
def test_a_wrong_model_fails(text: str, tmp_path: Path) -> None:
    from spn.core.errors import ModelError

    with pytest.raises(ModelError):
        Runner(tmp_path).run(Block(1, "spn", text))


@pytest.mark.parametrize(
    "markdown",
    [
        "```\nspn solve x\n```\n",
        "<!-- not run: lazy -->\n```bash\nspn solve x\n```\n",
        "<!-- not run: -->\n```bash\npytest\n```\n",
    ],
)
def test_marks_that_are_not_allowed_fail(markdown: str) -> None:
    with pytest.raises(AssertionError):
        check_marks(list(blocks(markdown)))


def test_of_a_block_of_ci_all_runs_but_the_set_up(tmp_path: Path) -> None:
    set_up = "python3 -m venv .venv && . .venv/bin/activate && pip install --quiet . && \\\n"
    main_job = f"<!-- ci: main job -->\n```bash\n{set_up}touch made \\\n  also\n```\n"
    tests = f"<!-- ci: tests -->\n```bash\n{set_up}python -m pytest -n 2\n```\n"
    runner = Runner(tmp_path)
    for block in blocks(main_job + tests):
        runner.run(block)
    assert (tmp_path / "made").exists() and (tmp_path / "also").exists()
    assert not (tmp_path / ".venv").exists()


def test_the_shim_runs_the_command_of_this_checkout(tmp_path: Path) -> None:
    block = Block(1, "console", f"$ spn --version | cat\nspn {spn.__version__}\n")
    check_block(Runner(tmp_path), block)


@pytest.mark.parametrize(
    ("shown", "printed", "agrees"),
    [
        ("8.40 steps/s", "8.41  steps/s", True),
        ("error +0.3 %", "error +0.4 %", True),
        ("costs 9,040", "costs 9,050", True),
        ("a\n…\nd", "a\nb\nc\nd", True),
        ("8.53 steps/s", "8.41 steps/s", False),
        ("8 workers", "9 workers", False),
        ("error +3.0 %", "error -3.0 %", False),
        ("1.5e-07", "1.5e-08", False),
        ("551 ms", "551 s", False),
        ("5… ms", "551 ms", False),
        ("a\nc", "a\nb\nc", False),
        ("…\na", "a", False),
    ],
)
def test_output_is_compared_line_by_line_within_a_tolerance(shown, printed, agrees) -> None:
    assert is_excerpt(shown.splitlines(), printed.splitlines()) == agrees


def test_regeneration_fills_blocks_and_keeps_omissions(tmp_path: Path) -> None:
    template = (
        "```console\n$ seq \\\n  2\n{}$ seq 3; echo rate 8.41; seq 2\n…\nrate {}\n…\n```\n"
        "```python\nprint(6 * 7)\n```\n```output\n{}```\n"
    )
    page = tmp_path / "page.md"
    page.write_text(template.format("", "8.53", ""), encoding="utf-8")
    regenerate(page)
    assert page.read_text(encoding="utf-8") == template.format("1\n2\n", "8.41", "42\n")


def test_another_sample_needs_overlapping_intervals_and_equal_exact_values() -> None:
    shown = ["a is fastest", "a 10.3 ± 0.1", "b 7"]
    assert is_another_sample(shown, ["a is fastest", "a 10.45 ± 0.09", "b 7"])
    assert not is_another_sample(shown, ["a is fastest", "a 10.6 ± 0.1", "b 7"])
    assert not is_another_sample(shown, ["a is fastest", "a 10.3 ± 0.1", "b 8"])
