"""What the XML of an .xlsx or .ods file says about a sheet, and calamine does not report."""

import re
from dataclasses import dataclass, field
from pathlib import PurePosixPath
from xml.etree import ElementTree
from zipfile import ZipFile

Position = tuple[int, int]  # row and column, from 0

FORMULA = "=…"  # stands for one that has not been computed
_TABLE = "{urn:oasis:names:tc:opendocument:xmlns:table:1.0}"
_CALC = "{urn:org:documentfoundation:names:experimental:calc:xmlns:calcext:1.0}"
# Parsing all elements of an .xlsx file would take several times as long as calamine does.
_FILLED = rb' r="%b"[^>]*+(?<!/)>(?!</)'
_HIDDEN = re.compile(rb'row(?= [^>]*?\bhidden="[1t])[^>]*? r="(\d+)"')
# A formula of the type str may have the empty text as its value.
_UNCOMPUTED = re.compile(
    rb'r="([A-Z]+)(\d+)"(?![^>]*t="str")[^>]*>\s*<(?:\w+:)?f\b[^>]*>(?:[^<]*</[\w:]+>)?+\s*+'
    rb"(?!<(?:\w+:)?v>[^<])"
)


@dataclass
class Markup:
    """The number of filled cells of a sheet, the corner that they span, and what else is stated."""

    filled: int = 0
    corner: Position = 0, 0
    hidden: set[int] = field(default_factory=set)
    merged: list[tuple[Position, Position]] = field(default_factory=list)
    texts: dict[Position, str] = field(default_factory=dict)  # of cells that calamine leaves empty


def read_xlsx(archive: ZipFile, name: str) -> Markup:
    """Return the markup of a sheet of Excel."""
    sheets = ElementTree.fromstring(archive.read("xl/workbook.xml")).iterfind(".//{*}sheet")
    keys = {sheet.get("name"): key for sheet in sheets for k, key in sheet.items() if "}id" in k}
    links = ElementTree.fromstring(archive.read("xl/_rels/workbook.xml.rels"))
    target = {link.get("Id"): link.attrib["Target"] for link in links}[keys[name]]
    data = archive.read(str(PurePosixPath("/xl", target))[1:])
    columns = re.findall(_FILLED % rb"([A-Z]+)\d+", data)
    last = re.match(rb"(?s).*" + _FILLED % rb"[A-Z]+(\d+)", data)
    return Markup(
        filled=len(columns),
        corner=(int(last[1]) - 1, max(map(_count_letters, set(columns)))) if last else (0, 0),
        hidden={int(row) - 1 for row in (_HIDDEN.findall(data) if b"hidden" in data else ())},
        texts={
            (int(row) - 1, _count_letters(letters)): FORMULA
            for letters, row in (_UNCOMPUTED.findall(data) if b"f>" in data else ())
        },
    )


def _count_letters(letters: bytes) -> int:
    return sum((letter - ord("@")) * 26**k for k, letter in enumerate(letters[::-1])) - 1


def read_ods(archive: ZipFile) -> dict[str, Markup]:
    """Return the markup of each sheet of LibreOffice."""
    sheets, markup, row, column = {}, Markup(), 0, 0
    for _, node in ElementTree.iterparse(archive.open("content.xml")):
        kind = node.tag.removeprefix(_TABLE)
        stated = {key.removeprefix(_TABLE): value for key, value in node.items()}
        if kind in ("table-cell", "covered-table-cell"):
            if node.get(f"{_CALC}value-type") == "error":
                markup.texts[row, column] = "".join(node.itertext())
            has_value = len(node) or any(key.endswith("}value-type") for key in stated)
            if "formula" in stated and not has_value:
                markup.texts[row, column] = FORMULA
            if (height := int(stated.get("number-rows-spanned", 1))) > 1:
                markup.merged.append(((row, column), (row + height - 1, column)))
            column += int(stated.get("number-columns-repeated", 1))
            if has_value:
                markup.filled += 1
                markup.corner = row, max(markup.corner[1], column - 1)
        elif kind == "table-row":
            height = int(stated.get("number-rows-repeated", 1))
            if stated.get("visibility", "visible") != "visible" and markup.corner[0] == row:
                markup.hidden.update(range(row, row + min(height, 1 << 20)))
            row, column = row + height, 0
            node.clear()
        elif kind == "table":
            sheets[stated.get("name", "")], markup, row = markup, Markup(), 0
    return sheets
