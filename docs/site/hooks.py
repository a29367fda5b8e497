"""MkDocs hooks that generate the references, gallery and notebook pages, and copy linked files.

Generated text replaces the comment ``<!-- generated -->`` in a page.
"""

import json
import re
from collections.abc import Iterator
from itertools import takewhile
from pathlib import Path
from textwrap import dedent, fill

import typer
from markdown.extensions.toc import slugify
from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files
from mkdocs.structure.pages import Page

import spn
from spn.cli.app import COMMANDS, build_app
from spn.sgd.comparison.guarantees import derive_guarantees
from spn.solvers.auto.methods import METHODS, load_method

ROOT = Path(__file__).resolve().parents[2]
DOCS = ROOT / "docs"
NOTEBOOKS = ROOT / "examples/notebooks"
FOLDERS = {
    "intro": "A first look",
    "sgd": "Distributed training",
    "rl": "Reinforcement learning on language models",
    "library": "Building blocks",
    "basics": "Textbook nets",
}
EXPORTS = ["to_pandas", "to_csv", "to_markdown", "to_latex"]  # shown also where inherited
UPWARD_LINK = re.compile(r"\]\((\.\./[^)#\s]+)(#[^)\s]*)?\)")


def on_files(files: Files, config: MkDocsConfig) -> Files:
    """Fill in the generated pages and redirect links that leave docs/."""
    extra: dict[str, str] = {}
    generated = {
        "reference/api.md": _api_reference(),
        "reference/commands.md": _command_reference(),
        "reference/errors/index.md": _error_index(),
        "reference/gallery.md": _gallery(extra),
    }
    for page in files.documentation_pages():
        body = "\n".join(generated.get(page.src_uri, ()))
        text = page.content_string.replace("<!-- generated -->", body)
        text = re.sub(
            r"(?m)^```spn (?!title=).*", "```spn", text
        )  # the other words are for the tests
        page.content_string = _redirect_links(text, page.src_uri, extra)
    for path in NOTEBOOKS.glob("*.ipynb"):
        extra[f"notebooks/{path.stem}.md"] = "\n\n".join(_notebook_page(path, extra))
    for name, content in extra.items():
        files.append(File.generated(config, name, content=content))
    return files


def on_page_content(html: str, page: Page, config: MkDocsConfig, files: Files) -> str:
    """Remove Sphinx roles, such as ``:func:``, from rendered docstrings."""
    return re.sub(r":(?:func|mod|class|data|meth|attr):<code>~?", "<code>", html)


def _redirect_links(text: str, page: str, extra: dict[str, str]) -> str:
    """Point links to repository files at copies, which are added to `extra`."""
    up = "../" * page.count("/")

    def redirect(link: re.Match[str]) -> str:
        target = ((DOCS / page).parent / link[1]).resolve()
        if target.is_relative_to(DOCS) or not target.exists():
            return link[0]  # MkDocs validates it
        if target.is_dir() and target.is_relative_to(ROOT / "models"):
            return f"]({up}reference/gallery.md)"
        if target.suffix == ".ipynb":
            return f"]({up}notebooks/{target.stem}.md)"
        name = f"files/{target.relative_to(ROOT).as_posix()}.txt"  # browsers display .txt files
        if target.is_dir():
            extra[name] = "\n".join(sorted(path.name for path in target.glob("*.*")))
        else:
            extra[name] = target.read_text(encoding="utf-8")
        return f"]({up}{name})"

    return UPWARD_LINK.sub(redirect, text)


def _notebook_page(path: Path, extra: dict[str, str]) -> Iterator[str]:
    """Yield a notebook's cells and stored outputs, and add its file and figures to `extra`."""
    content = path.read_text(encoding="utf-8")
    extra[f"notebooks/{path.name}"] = content
    for cell in json.loads(content)["cells"]:
        source = "".join(cell["source"])
        if cell["cell_type"] == "markdown":
            yield source.replace("](../../docs/", "](../").replace(".ipynb)", ".md)")
            continue
        language = "spn" if source.startswith("%%spn") else "python"
        yield f"```{language}\n{source}\n```"
        for output in cell["outputs"]:
            data = output.get("data") or {"text/plain": output["text"]}
            formats = {kind: "".join(lines) for kind, lines in data.items()}
            if "image/svg+xml" not in formats:
                text = "\n".join(map(_wrap_sentence, formats["text/plain"].splitlines()))
                yield f"```output\n{text}\n```"
            markup = formats.get("image/svg+xml") or formats.get("text/html", "")
            for figure in re.findall(r"(?s)<svg.*?</svg>", markup):
                name = f"{path.stem}-{len(extra)}.svg"
                extra[f"notebooks/{name}"] = figure
                yield f"![The figure that this cell draws]({name})"
    yield f"To run [this notebook]({path.name}), open it in `examples/notebooks` with Jupyter."


def _wrap_sentence(line: str) -> str:
    is_table_row = "  " in line
    return line if is_table_row else fill(line, 100, break_on_hyphens=False)


def _api_reference() -> Iterator[str]:
    """Yield a section for each row of the page's table of tasks, and one for the solvers."""
    text = (DOCS / "reference/api.md").read_text(encoding="utf-8")
    sections = {
        task: {name: getattr(spn, name) for name in re.findall(r"`(\w+)`", cells)}
        for task, cells in re.findall(r"(?m)^\| (.*?) \|(.*`.*)", text)
    }
    sections["Choose a solver from `spn.solvers`"] = {
        solver.__name__: solver
        for solver in map(load_method, METHODS)
        if solver.__name__ not in spn.__all__
    }
    for title, members in sections.items():
        yield f"## {title}\n"
        for name, member in members.items():
            yield f"::: {member.__module__}.{member.__qualname__}"
            yield f"    options: {{heading: {name}, toc_label: {name}, inherited_members: {EXPORTS}}}\n"


def _command_reference() -> Iterator[str]:
    for name in COMMANDS:
        command = typer.main.get_command(build_app([name])).commands[name]
        context = typer.Context(command, info_name=name)
        yield f"## spn {name}\n"
        for paragraph in command.help.split("\n\n"):
            if paragraph.startswith("\b"):  # a heading, followed by preformatted lines
                _, heading, lines = paragraph.split("\n", 2)
                yield f"{heading}\n\n```text\n{dedent(lines)}\n```\n"
            else:
                yield f"{paragraph}\n"
        yield "| argument or option | meaning |\n| --- | --- |"
        for usage, meaning in filter(None, (p.get_help_record(context) for p in command.params)):
            yield f"| `{re.sub(r' +<(list.)?str.?>', '', usage)}` | {meaning} |"
        yield ""


def _error_index() -> Iterator[str]:
    yield "## All codes\n\n| code | meaning |\n| --- | --- |"
    yield from sorted(
        f"| [{code}]({path.name}#{slugify(f'{code} {title}', '-')}) | {title} |"
        for path in (DOCS / "reference/errors").glob("*.md")
        for code, title in re.findall(r"(?m)^## (\w+): (.*)", path.read_text(encoding="utf-8"))
    )


def _gallery(extra: dict[str, str]) -> Iterator[str]:
    """Yield the gallery, and add its diagrams and mechanism pages to `extra`."""
    for folder, title in FOLDERS.items():
        yield f"## {title}\n"
        for path in sorted((ROOT / "models" / folder).glob("*.spn")):
            yield f"### {path.stem}\n\n{_leading_comment(path.read_text(encoding='utf-8'))}\n"
            if folder != "library":
                image = f"images/models/{folder}-{path.stem}.svg"
                model = spn.load(path)
                extra[image] = spn.draw(model).svg()
                figure = f"\n![{path.stem} as a Petri net](../{image})\n"
                if folder == "sgd":
                    if "data_parallel" in model.traits:
                        chart = image.replace(".svg", "-gantt.svg")
                        extra[chart] = spn.draw(model, gantt=True).svg()
                        figure += f"\n![The first steps of each worker](../{chart})\n"
                    page = f"mechanism-{path.stem}.md"
                    extra[f"reference/{page}"] = "\n".join(_mechanism_page(path, figure))
                    figure += f"\n[Parameters and guarantees]({page}) ·"
                yield figure
            yield f"[Source](../../models/{folder}/{path.name})\n"


def _mechanism_page(path: Path, figure: str) -> Iterator[str]:
    model = spn.load(path)
    yield f"# {path.stem}\n\n{model.doc}\n{figure}\n"
    if any(m.name == "staleness" for m in model.measures):
        yield "## Guarantees\n\n[Derived](mechanisms.md#guarantees) for N workers:\n"
        proved = derive_guarantees({"": model})
        yield from (f"- {name}: {value}" for name, value in proved.cells[""].items())
        yield from (f"\n{note}" for note in proved.footnotes)
    yield f"\n## Definition\n\n```spn\n{path.read_text()}```\n\n## Parameters and assumptions"
    sources = {p.span.source.name: p.span.source.text for p in reversed(model.parameters)}
    for name, text in sources.items():
        yield f"\n### {Path(name).name}\n\n{_leading_comment(text)}\n"
        yield "| parameter | type | default | meaning |\n| --- | --- | --- | --- |"
        for p in (p for p in model.parameters if p.span.source.name == name):
            comment = p.doc or text[p.span.end :].partition("\n")[0].partition("//")[2]
            yield " ".join(f"| `{p.name}` | `{p.kind}` | `{p.text}` | {comment} |".split())


def _leading_comment(text: str) -> str:
    lines = takewhile(lambda line: line.startswith("///"), text.splitlines())
    return "\n".join(line.removeprefix("///").strip() for line in lines)
