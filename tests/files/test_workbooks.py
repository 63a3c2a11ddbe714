"""xlsx files: an export has typed cells, and an import stores what each cell means."""

import csv
import io
import re
import shutil
import subprocess
from datetime import UTC, date, datetime, time, timedelta
from pathlib import Path
from typing import Any
from uuid import UUID
from zipfile import ZipFile

import bson
import pytest
from bson import Binary, Decimal128, Int64, ObjectId
from openpyxl import Workbook, load_workbook
from openpyxl.utils.datetime import MAC_EPOCH
from openpyxl.worksheet.formula import ArrayFormula

from zkv.errors import InvalidRequest
from zkv.files.documents import DocumentLine, Table, Typing, document_table, write_documents
from zkv.files.formats import Format, Reading
from zkv.files.formula_guards import GUARD
from zkv.files.given_types import given_types
from zkv.files.workbooks.cells import Sheet
from zkv.files.workbooks.codes import code_of
from zkv.files.workbooks.records import sheet_documents, sheet_lines
from zkv.files.workbooks.writing import write_workbook

STRICT = {
    "schemas.openxmlformats.org/spreadsheetml/2006/main": "purl.oclc.org/ooxml/spreadsheetml/main",
    "schemas.openxmlformats.org/officeDocument/2006/relationships": "purl.oclc.org/ooxml/officeDocument/relationships",
}
COMPUTED = {' fullCalcOnLoad="1"': ""}
TEXTS = [
    "00123",
    "1/2",
    "1E5",
    "=1+1",
    "+34 600",
    "@a",
    "-1",
    "TRUE",
    "#N/A",
    "2024-01-31",
    " a ",
    "'a",
    "_x0041_",
    "ä\nb",
]
DOCUMENTS = [
    {
        "_id": Binary.from_uuid(UUID(int=number)),
        "text": text,
        "other": ObjectId(f"{number:024}"),
        "count": 10**number * 1_001,
        "long": Int64(number),
        "share": number / 4,
        "total": Decimal128(f"{number}.50"),
        "paid": bool(number % 2),
        "at": datetime(1895 + 10 * number, 1, 31, 12, 30, 5),
        "tags": ["a", number],
    }
    for number, text in enumerate(TEXTS)
]


def exported(documents: list[dict[str, Any]]) -> bytes:
    file = io.BytesIO()
    with document_table(documents, print) as cells:
        write_workbook(file, cells)
    return file.getvalue()


def lines_of(
    content: bytes, sheet: str | None = None, tell=print, header=None, skipped_lines=0, **typing: Any
) -> list[DocumentLine]:
    reading = Reading(header=header, skipped_lines=skipped_lines)
    return list(sheet_documents(Sheet(content, sheet, typing.get("nulls", ())), reading, Typing(**typing), tell))


def imported(content: bytes, **options: Any) -> list[Any]:
    """Return the document of each line, or its fault."""
    return [line.fault or line.document for line in lines_of(content, **options)]


def is_same(some: list[dict[str, Any]], others: list[dict[str, Any]]) -> bool:
    return list(map(bson.encode, some)) == list(map(bson.encode, others))


def saved(*sheets: list[list[Any]], merged: tuple[str, ...] = (), epoch=None) -> bytes:
    """A cell that is a pair has a value and a format."""
    workbook, file = Workbook(), io.BytesIO()
    workbook.epoch = epoch or workbook.epoch
    for rows in sheets:
        sheet = workbook.create_sheet()
        for number, row in enumerate(rows, 1):
            for place, cell in enumerate(row, 1):
                written = sheet.cell(number, place, cell[0] if isinstance(cell, tuple) else cell)
                written.number_format = cell[1] if isinstance(cell, tuple) else written.number_format
    for cells in merged:
        sheet.merge_cells(cells)
    workbook.save(file)
    return file.getvalue()


def edited(content: bytes, changes: dict[str, str]) -> bytes:
    """Replace patterns in the XML, to get what another program writes."""
    file, unused = io.BytesIO(), set(changes)
    with ZipFile(io.BytesIO(content)) as source, ZipFile(file, "w") as target:
        for name in source.namelist():
            text = source.read(name).decode()
            for old, new in changes.items():
                text, count = re.subn(old, new, text)
                unused -= {old} if count else set()
            target.writestr(name, text)
    assert unused == set()
    return file.getvalue()


def test_an_import_restores_the_values_without_options() -> None:
    exact = {"text": f"\0\r\n{GUARD}", "share": 0.1 + 0.2, "at": datetime(2027, 1, 1, 0, 0, 0, 123_000)}
    documents = [*DOCUMENTS, DOCUMENTS[0] | exact, DOCUMENTS[0] | {"total": Decimal128("1E+40"), "share": -0.0}]
    assert is_same(imported(exported(documents)), documents)


def test_keys_and_values_are_restored() -> None:
    rows, file = [["id", "name"], ["007", ""], ["\x10b", f"{GUARD}=1"]], io.BytesIO()
    table = Table({"key": "text", "value": "text"}, lambda: ([(text, "text") for text in row] for row in rows))
    write_workbook(file, table, has_pairs=True)
    lines = sheet_lines(Sheet(file.getvalue(), None), Reading())
    assert [[one.key.decode(), one.value.decode()] for one in lines] == rows


def test_each_number_of_an_export_is_a_number() -> None:
    columns = {
        "floats": [18, 11.5, 18.0],
        "decimals": [18, Decimal128("11.50"), Decimal128("1E+3")],
        "longs": [Int64(18), 11, 3],
        "mixed": [18, 11.5, "about 3"],
    }
    documents = [dict(zip(columns, row, strict=True)) for row in zip(*columns.values(), strict=True)]
    content = exported(documents)
    rows = list(load_workbook(io.BytesIO(content)).active.values)
    assert rows[1:] == [(18, 18, 18, 18), (11.5, 11.5, 11, 11.5), (18, 1_000, 3, "about 3")]
    restored = imported(content)
    assert [repr(one["floats"]) for one in restored] == ["18", "11.5", "18.0"]
    assert [str(one["decimals"]) for one in restored] == ["18", "11.50", "1000"]
    assert [one["mixed"] for one in restored] == columns["mixed"]


def test_the_cells_of_another_program_give_the_types() -> None:
    content = saved([["Report"], ["zip", "amount", "day"], ["12345", 1.5, datetime(2027, 1, 2)], ["678", 2]])
    with pytest.raises(InvalidRequest, match="--skip-lines 1"):
        imported(content)
    assert imported(content, skipped_lines=1) == [
        {"zip": "12345", "amount": 1.5, "day": datetime(2027, 1, 2, tzinfo=UTC)},
        {"zip": "678", "amount": 2, "day": None},
    ]


@pytest.mark.parametrize(
    ("number", "form", "code"),
    [
        (123, "00000", "00123"),
        (1234567, "00000", "1234567"),
        (21341234, r"00000\-0000", "02134-1234"),
        (2134, r"[<=99999]00000;00000\-0000", "02134"),
        (21341234, r"[<=99999]00000;00000\-0000", "02134-1234"),
        (612345678, '0#" "##" "##" "##" "##', "06 12 34 56 78"),
        (7, '[Red]"INV-"000', "INV-007"),
        (30123, r"\0#", "030123"),
        *[(7, form, None) for form in ("0", "#,##0", "00.00", "00%", '0" kg"', "[$€-407]00", "General")],
        (-7, "000", None),
    ],
)
def test_a_format_with_leading_zeros_makes_a_code(number: int, form: str, code: str | None) -> None:
    assert code_of(number, form) == code


@pytest.mark.parametrize("changes", [{}, STRICT, {"<fill>.*?</fill>": "<fill/>"}, {' r="[A-Z]*[0-9]"': ""}])
@pytest.mark.parametrize("epoch", [None, MAC_EPOCH])
def test_a_cell_has_its_value_whatever_it_shows(changes: dict[str, str], epoch: datetime | None) -> None:
    cells = {
        "noise": ((77, "0.00"), 3.3),
        "half": (0.4285714285714285, 0.428571428571429),
        "hidden": ((1.256, "0.0"), 1.256),
        "whole": ((5, "0.00"), 5),
        "share": ((0.05, "0%"), 0.05),
        "long": (88, 12345678901234567),
        "zip": ((21341234, r"00000\-0000"), "02134-1234"),
        "no code": ((1.5, "00000"), 1.5),
        "day": (date(2027, 1, 2), datetime(2027, 1, 2, tzinfo=UTC)),
        "start": (time(9, 30), "09:30:00"),
        "length": ((timedelta(hours=31, minutes=5), "[h]:mm"), "31:05:00"),
        "paid": (False, False),
        "text": ("box005F_1", "box005F_1"),
    }
    content = saved([list(cells), [cell for cell, _ in cells.values()]], epoch=epoch)
    own = {">77<": ">3.3000000000000003<", ">88<": ">12345678901234567<", '("b"><v>)0': r"\1false"}
    documents = imported(edited(content, own | changes), header=True)
    assert repr(documents) == repr([{title: value for title, (_, value) in cells.items()}])


def test_a_decimal_has_15_digits() -> None:
    content = edited(saved([["total"], [77], [(0.125, "0.00")]]), {">77<": ">139.92999999999998<"})
    assert [str(one["total"]) for one in imported(content, known={"total": "decimal"})] == ["139.93", "0.125"]


def test_a_text_with_a_comma_is_not_taken_for_thousands() -> None:
    with pytest.raises(InvalidRequest, match=r"'1,300' in line 3.*--decimal"):
        imported(saved([["total"], [1.5], ["1,300"]]), types=given_types(["total=decimal"], ()))


def test_a_date_before_1900_is_read_and_a_negative_time_is_rejected() -> None:
    old, negative = imported(saved([["born"], [datetime(1890, 5, 6)], [(-0.25, "h:mm")]]), header=True)
    assert old == {"born": datetime(1890, 5, 6, tzinfo=UTC)}
    assert "A3 has a negative time" in negative


def test_a_merged_cell_fills_its_range() -> None:
    rows = [
        [None, "Stock"],
        [None, "region", "low", "high"],
        [None, "north", 1, 2],
        [None, None, 3],
        [None, None, 5, 6],
    ]
    content = saved(rows, merged=("B1:D1", "B3:B4", "C4:D4"))
    with pytest.raises(InvalidRequest, match="--skip-lines 1"):
        imported(content)
    documents = imported(content, skipped_lines=1)
    assert [list(one.values()) for one in documents] == [["north", 1, 2], ["north", 3, 3], ["", 5, 6]]


def test_a_remark_leaves_the_other_cells_of_its_column_alone() -> None:
    content, told = saved([["name", "amount"], ["a\nb", 19.99], ["c", "about 20"], ["d", "#N/A"]]), []
    *lines, error = lines_of(content, tell=told.append)
    assert [(one.number, one.document["amount"]) for one in lines] == [(2, 19.99), (3, "about 20")]
    assert (error.number, error.fault.partition(";")[0]) == (4, "B4 has the error #N/A")
    assert "column 'amount' has numbers such as '19.99' in line 2 and text such as 'about 20' in line 3" in told[0]
    assert [one["amount"] for one in imported(content, nulls=("#N/A", "about 20"))] == [19.99, None, None]
    assert [one["amount"] for one in imported(content, texts=("amount",))[:2]] == ["19.99", "about 20"]


@pytest.mark.parametrize(
    ("changes", "total"),
    [
        (COMPUTED, None),
        ({"<v ?/>|<v></v>": "<v>0</v>"}, None),
        ({"<v ?/>|<v></v>": "<v>0</v>", 'fullCalcOnLoad="1"': 'calcMode="manual" calcOnSave="0"'}, None),
        ({"<v ?/>|<v></v>": "<v>0</v>", **COMPUTED}, 0),
        ({"><f>": ' t="str"><f>', **COMPUTED}, ""),
    ],
)
def test_a_formula_needs_a_computed_result(changes: dict[str, str], total: object) -> None:
    first, second = imported(edited(saved([["id", "total"], [1, "=A2-1"], [2]]), changes))
    assert second["id"] == 2
    if total is None:
        assert "formula in B2 has no computed result" in first
    else:
        assert first["total"] == total


def test_each_row_of_an_uncomputed_array_is_rejected() -> None:
    faults = imported(saved([["id", "total"], [1, ArrayFormula("B2:B4", "=A2:A4")], [2, 0]]))
    assert [fault.split()[3] for fault in faults] == ["B2", "B3", "B4"]


def test_one_of_several_sheets_must_be_chosen() -> None:
    content = edited(saved([["id"], [1]], [["id"], [2]]), {'(sheetId="3") state="visible"': r'\1 state="hidden"'})
    for sheet in (None, "Other"):
        with pytest.raises(InvalidRequest, match=r"'Sheet1', 'Sheet2' \(hidden\)") as refusal:
            imported(content, sheet=sheet)
        assert "--sheet" in str(refusal.value)
    assert imported(content, sheet="Sheet2") == [{"id": 2}]


def test_what_would_be_lost_is_refused() -> None:
    with pytest.raises(InvalidRequest, match=r"longer text.*--format jsonl"):
        exported([{"_id": 1, "text": "a" * 32_768}])
    for content in (b"id\n1\n", edited(saved([["id"], [1], [2]]), {'<row r="3".*': ""})):
        with pytest.raises(InvalidRequest, match="no valid xlsx"):
            imported(content)
    assert imported(exported([])) == []


@pytest.mark.release
@pytest.mark.skipif(shutil.which("soffice") is None, reason="needs LibreOffice")
def test_libreoffice_shows_the_texts_and_saves_the_values(tmp_path: Path) -> None:
    def converted(name: str, form: str, *options: str) -> Path:
        profile = f"-env:UserInstallation={(tmp_path / 'profile').as_uri()}"
        words = ["--headless", *options, "--convert-to", form, "--outdir", tmp_path / "out", tmp_path / name]
        subprocess.run(["soffice", profile, *words], check=True, capture_output=True, timeout=100)
        return (tmp_path / "out" / name).with_suffix(f".{form.partition(':')[0]}")

    (tmp_path / "typed.xlsx").write_bytes(exported(DOCUMENTS))
    (tmp_path / "guarded.csv").write_bytes(b"".join(write_documents(DOCUMENTS, Format.spreadsheet, print)))
    detects_dates = "--infilter=CSV:44,34,76,1,,1033,false,true"
    for name, options in (("typed.xlsx", ()), ("guarded.csv", (detects_dates,))):
        content = converted(name, "csv:Text - txt - csv (StarCalc):44,34,76", *options).read_text("utf-8-sig")
        shown = list(csv.DictReader(io.StringIO(content.replace(GUARD, "") if options else content)))
        assert [row["text"] for row in shown] == TEXTS
        assert [row["_id"] for row in shown] == [str(UUID(int=number)) for number in range(len(TEXTS))]
        assert [row["count"] for row in shown] == [str(one["count"]) for one in DOCUMENTS]
    assert is_same(imported(converted("typed.xlsx", "xlsx").read_bytes()), DOCUMENTS)
