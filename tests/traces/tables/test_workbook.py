"""Workbooks that are written here, so that the right values are known by construction."""

import zipfile
from datetime import datetime, time, timedelta

import openpyxl
import pytest
from openpyxl.utils.datetime import MAC_EPOCH

import spn
from spn.traces import read_rows
from spn.traces.fitting import durations
from tests.traces.tables.test_saved_forms import SECONDS


def save_workbook(path, **sheets):
    book = openpyxl.Workbook()
    book.remove(book.active)
    for name, rows in sheets.items():
        sheet = book.create_sheet(name)
        for row in rows:
            sheet.append(row)
    book.save(path)
    return path


def test_workbooks(tmp_path):
    start = datetime(2026, 3, 13)
    rows = [
        [None, i, 1.125, timedelta(seconds=int(s)), start, start + timedelta(seconds=int(s))]
        for i, s in enumerate(SECONDS)
    ]
    calls = [["Calls"], [], [None, "id", "wait (s)", "talk", "Opened", "Closed"], *rows]
    path = save_workbook(tmp_path / "book.xlsx", Notes=[["Read me"]], Calls=calls, Empty=[])
    for column in ("talk", "Closed - Opened"):
        assert durations(spn.read_trace(path, column=column))[0].tolist() == SECONDS.tolist()
    assert spn.fit(path, "exp", name="wait").mean == 1.125

    save_workbook(path, March=calls, April=[["talk"], [time(3, 59)], [time(1, 4)]])
    with pytest.raises(spn.DataError, match=r"several sheets: March, April\n.*--sheet"):
        spn.read_trace(path)
    with pytest.raises(spn.DataError, match="line 2: '3:59'"):
        spn.read_trace(path, sheet="april")
    assert durations(spn.read_trace(path, sheet="April", unit="min"))[0].tolist() == [239, 64]

    save_workbook(path, Stays=[["stay"], [timedelta(hours=3)], [timedelta(hours=30)]])
    assert durations(spn.read_trace(path))[0].tolist() == [3 * 3600, 30 * 3600]

    path.write_bytes(path.read_bytes()[:-200])
    with pytest.raises(spn.DataError, match="damaged workbook"):
        spn.read_trace(path)


def test_merged_label_belongs_to_each_row(tmp_path):
    book = openpyxl.Workbook()
    for row in (["Agent", "wait_s"], ["A", 1], [None, 2], ["B", 3]):
        book.active.append(row)
    book.active.merge_cells("A2:A3")
    book.save(path := tmp_path / "book.xlsx")
    assert durations(spn.read_trace(path, where="Agent=A"))[0].tolist() == [1, 2]


@pytest.fixture
def sheet():
    return openpyxl.Workbook().active


@pytest.fixture
def read(sheet, tmp_path):
    def save_and_read(**options):
        sheet.parent.save(tmp_path / "book.xlsx")
        trace = spn.read_trace(tmp_path / "book.xlsx", **options)
        return durations(trace)[0].tolist(), trace.warnings()

    return save_and_read


def fill(sheet, *rows):
    for row in rows:
        sheet.append(row)


def test_merged_duration_counts_once(sheet, read, tmp_path):
    fill(
        sheet,
        [None, "team", "part", "repair_s", "wait_s"],
        [None, 1, "a", 50, 1],
        [None, None, "b", None, 2],
        [None, 2, "b", 50, 3],
    )
    sheet.merge_cells("B2:B3")
    sheet.merge_cells("D2:D3")
    assert read(column="repair_s") == read(column="repair_s", where="part=b") == ([50, 50], [])
    assert read(column="wait_s", where="team!=1") == ([3], [])
    with pytest.raises(spn.DataError, match="line 3: only some of the durations are merged"):
        read_rows(tmp_path / "book.xlsx")


@pytest.mark.parametrize("is_mac", [False, True])
def test_long_durations_are_not_dates(sheet, read, is_mac):
    days = [0.25, 1, 58.5, 61, 400.75]
    if is_mac:
        sheet.parent.epoch = MAC_EPOCH
    fill(sheet, ["life"], *([d] for d in days))
    for (cell,) in sheet["A2:A6"]:
        cell.number_format = "d hh:mm"
    assert read(unit="h")[0] == [86400 * d for d in days]
    sheet["A4"] = 60.5
    if not is_mac:
        with pytest.raises(spn.DataError, match=r"line 4: the format .*\n.*\[h\]:mm"):
            read(unit="h")


@pytest.mark.parametrize(("cell", "message"), [("#REF!", "'#REF!'"), ("=2*3", "has no value")])
def test_cells_without_a_value_do_not_vanish(sheet, read, cell, message):
    fill(sheet, ["wait_s"], [4], [2], [3], [1], [cell])
    with pytest.raises(spn.DataError, match=f"(?s)line 6: .*{message}"):
        read()
    sheet["A6"], sheet["B1"], sheet["B6"] = 5, "note", cell
    assert read() == ([4, 2, 3, 1, 5], [])


def test_hidden_rows_are_asked_about(sheet, read):
    fill(sheet, ["wait_s"], [4], [2], [3])
    sheet.row_dimensions[9].hidden = True
    assert read() == read(hidden="skip") == ([4, 2, 3], [])
    sheet.row_dimensions[3].hidden = True
    with pytest.raises(spn.DataError, match=r"1 hidden row, from line 3\n.*--hidden skip"):
        read()
    assert (read(hidden="skip"), read(hidden="read")) == (([4, 3], []), ([4, 2, 3], []))


def test_stray_cells(sheet, read):
    fill(sheet, ["id", "wait_s"], ["a", 4], ["b", 2], ["c", 3])
    sheet["XFD3"] = "x"
    assert read() == ([4, 2, 3], [])
    sheet["Z1048576"] = "x"
    with pytest.raises(spn.DataError, match="row 1,048,576 and column 16,384, past the limit"):
        read()


def save_ods(path, *rows):
    names = " ".join(
        f'xmlns:{n}="urn:oasis:names:tc:opendocument:xmlns:{n}:1.0"'
        for n in ("office", "table", "text")
    )
    calc = "urn:org:documentfoundation:names:experimental:calc:xmlns:calcext:1.0"
    body = "".join(f"<table:table-row {own}>{''.join(row)}</table:table-row>" for own, *row in rows)
    with zipfile.ZipFile(path, "w") as archive:
        archive.writestr("mimetype", "application/vnd.oasis.opendocument.spreadsheet")
        archive.writestr("META-INF/manifest.xml", "<manifest/>")
        archive.writestr(
            "content.xml",
            f'<office:document-content {names} xmlns:calcext="{calc}"><office:body>'
            f'<office:spreadsheet><table:table table:name="S">{body}</table:table>'
            "</office:spreadsheet></office:body></office:document-content>",
        )
    return path


def word(text, more=""):
    kind = f'office:value-type="string" {more}'
    return f"<table:table-cell {kind}><text:p>{text}</text:p></table:table-cell>"


def number(value):
    return f'<table:table-cell office:value-type="float" office:value="{value}"/>'


def test_libreoffice(tmp_path):
    rows = [
        ["", word("team"), word("wait_s")],
        ['table:number-rows-repeated="2"', "<table:table-cell/>"],
        ["", word("A", 'table:number-rows-spanned="2"'), number(4)],
        ["", "<table:covered-table-cell/>", number(2)],
        ['table:visibility="filter"', word("B"), number(3)],
        ["", word("B"), number(1)],
    ]
    path = save_ods(tmp_path / "book.ods", *rows)
    for team, expected in (("A", [4, 2]), ("B", [1])):
        trace = spn.read_trace(path, where=f"team={team}", hidden="skip")
        assert durations(trace)[0].tolist() == expected
    error = word("#REF!", 'office:string-value="" calcext:value-type="error"')
    gap = ['table:number-rows-repeated="1000000"', "<table:table-cell/>"]
    far = '<table:table-cell table:number-columns-repeated="25"/>'
    for more, message in (
        ([["", word("B"), error]], "line 8: '#REF!'"),
        ([["", word("B"), '<table:table-cell table:formula="of:=1"/>']], "has no value"),
        ([gap, ["", far, word("x")]], "past the limit"),
    ):
        with pytest.raises(spn.DataError, match=message):
            spn.read_trace(save_ods(path, *rows, *more), hidden="read")
