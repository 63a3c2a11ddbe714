"""xlsx files: each text stays text, and an import restores the values."""

import csv
import io
import shutil
import subprocess
from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from uuid import UUID

import bson
import pytest
from bson import Binary, Decimal128, Int64, ObjectId
from openpyxl import Workbook

from zkv.errors import InvalidRequest
from zkv.files.documents import Typing, document_table, read_documents, write_documents
from zkv.files.formats import Format, Reading, read_lines
from zkv.files.formula_guards import GUARD
from zkv.files.workbooks import read_workbook, write_workbook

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
        write_workbook(file, cells.types, cells.rows)
    return file.getvalue()


def imported(content: bytes, **reading: Any) -> list[dict[str, Any]]:
    with (
        read_workbook(io.BytesIO(content), Reading(**reading), Typing()) as sheet,
        read_documents(sheet.source, Format.csv, sheet.reading, sheet.typing, print) as lines,
    ):
        return [line.document for line in lines]


def is_same(some: list[dict[str, Any]], others: list[dict[str, Any]]) -> bool:
    return list(map(bson.encode, some)) == list(map(bson.encode, others))


def saved(*sheets: list[list[Any]]) -> bytes:
    workbook, file = Workbook(), io.BytesIO()
    for rows in sheets:
        sheet = workbook.create_sheet()
        for row in rows:
            sheet.append(row)
    workbook.save(file)
    return file.getvalue()


def test_an_import_restores_the_values_without_options() -> None:
    exact = {"text": f"\0\r\n{GUARD}", "share": 0.1 + 0.2, "at": datetime(2027, 1, 1, 0, 0, 0, 123_000)}
    documents = [*DOCUMENTS, DOCUMENTS[0] | exact, DOCUMENTS[0] | {"total": Decimal128("1E+40"), "share": -0.0}]
    assert is_same(imported(exported(documents)), documents)


def test_keys_and_values_are_restored() -> None:
    rows, file = [["id", "name"], ["007", ""], ["\x10b", f"{GUARD}=1"]], io.BytesIO()
    write_workbook(file, None, rows)
    with read_workbook(io.BytesIO(file.getvalue()), Reading(), Typing()) as sheet:
        assert [
            [one.key.decode(), one.value.decode()] for one in read_lines(sheet.source, Format.csv, sheet.reading)
        ] == rows


def test_the_cells_of_another_program_give_the_types() -> None:
    content = saved([["Report"], ["zip", "amount", "day"], ["12345", 1.5, datetime(2027, 1, 2)], ["678", 2]])
    with pytest.raises(InvalidRequest, match="--skip-lines 1"):
        imported(content)
    assert imported(content, skipped_lines=1) == [
        {"zip": "12345", "amount": 1.5, "day": datetime(2027, 1, 2, tzinfo=UTC)},
        {"zip": "678", "amount": 2, "day": None},
    ]


def test_a_number_keeps_the_leading_zeros_that_its_cell_shows() -> None:
    workbook, file = Workbook(), io.BytesIO()
    for row in (["name", "zip"], ["a", 123], ["b", 12345]):
        workbook.active.append(row)
    for cell in workbook.active["B"]:
        cell.number_format = "00000"
    workbook.save(file)
    assert [one["zip"] for one in imported(file.getvalue())] == ["00123", "12345"]


def test_what_would_be_lost_is_refused() -> None:
    with pytest.raises(InvalidRequest, match=r"longer text.*--format jsonl"):
        exported([{"_id": 1, "text": "a" * 32_768}])
    for content, cause in [
        (saved([["id"], [1]], [["id"], [2]]), "several sheets"),
        (saved([["id"], ["=1+1"]]), "result of the formula in A2"),
        (b"id\n1\n", "no valid xlsx"),
    ]:
        with pytest.raises(InvalidRequest, match=cause):
            imported(content)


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
