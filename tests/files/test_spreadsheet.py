"""csv for spreadsheets: no cell is a formula, and an import restores the bytes."""

import csv
import io
from uuid import UUID

import pytest
from bson import Binary
from hypothesis import given
from hypothesis import strategies as st

from zkv import limits
from zkv.errors import InvalidRequest
from zkv.files.documents import write_documents
from zkv.files.formats import Format, read_lines, write_long_row, write_row
from zkv.files.formula_guards import BYTE_ORDER_MARK, GUARD

PIECES = [one.encode() for one in [*"=+-@;,'\" \t\r\n1a\u2060\uff1d\ufeff", GUARD, "\x10", "\x10b"]] + [b"\xe9"]
TEXTS = st.lists(st.sampled_from(PIECES), max_size=6).map(b"".join)


def rows_of(content: bytes) -> list[tuple[bytes, bytes]]:
    return [(line.key, line.value) for line in read_lines(io.BytesIO(content), Format.csv)]


@given(TEXTS.filter(bool), TEXTS)
def test_both_forms_restore_the_bytes(key: bytes, value: bytes) -> None:
    for form, start in ((Format.spreadsheet, BYTE_ORDER_MARK), (Format.csv, b"")):
        assert rows_of(start + b"k,v\r\n" * 3 + write_row(form)(key, value))[3:] == [(key, value)]


@pytest.mark.parametrize(
    "text",
    [
        "=1+1",
        "@SUM(1,2)",
        "+1+1",
        "-1+1",
        " =1",
        "\t=1",
        "\r=1",
        "a;=1+1",
        'a;"=1',
        "a\n=1+1;",
        "a\r\n\r\n =1",
        "a\r@b",
    ],
)
@pytest.mark.parametrize("delimiter", [",", ";"])
def test_no_cell_begins_a_formula(text: str, delimiter: str) -> None:
    line = write_row(Format.spreadsheet)(text.encode(), text.encode()).decode()
    line = f"key,{line}"  # a reader of semicolons sees no quotes after the start of a line
    cells = [cell for row in csv.reader(io.StringIO(line, newline=""), delimiter=delimiter) for cell in row]
    assert [cell for cell in cells if cell.lstrip().startswith(tuple("=+-@"))] == []


def test_numbers_foreign_apostrophes_and_exact_csv_are_unchanged() -> None:
    assert write_row(Format.spreadsheet)(b"a", b"-1.5") == b"a,-1.5\r\n"
    assert write_row(Format.csv)(b"a", b"=1+1") == b"a,=1+1\r\n"
    assert rows_of(b"a,'=1+1\r\n") == [(b"a", b"'=1+1")]


@pytest.mark.parametrize("form", [Format.csv, Format.spreadsheet])
def test_bytes_of_another_encoding_are_restored_far_from_the_start(form: Format) -> None:
    assert rows_of(b"k,%b\r\n" % (b"v" * 1_000) * 100 + write_row(form)(b"a", b"caf\xe9"))[-1] == (b"a", b"caf\xe9")


def test_large_value_is_refused_with_the_format_that_takes_it() -> None:
    with pytest.raises(InvalidRequest, match=r"'film' is too large for a spreadsheet.*--format csv"):
        write_long_row(Format.spreadsheet, b"film", [b"=1"])


@pytest.mark.slow
@pytest.mark.parametrize("piece", [b"\n", b"=\n", b";\r=", b"\t;"])
def test_largest_value_is_restored_with_all_its_guards(piece: bytes) -> None:
    value = piece * (limits.VALUE_BYTES_MAX // len(piece))
    assert rows_of(b"k,v\r\n" * 3 + write_row(Format.spreadsheet)(b"a", value))[3:] == [(b"a", value)]


@pytest.mark.parametrize("text", ["00123", "1/2", "1E5", "1.50", "3 pm", "MARCH1", "5 %", "TRUE", "1" * 16, "'a"])
def test_text_that_could_be_converted_has_a_guard(text: str) -> None:
    assert write_row(Format.spreadsheet)(b"user1", text.encode()).decode() == f"user1,{GUARD}{text}\r\n"
    lines = list(write_documents([{"_id": 7, "code": text}], Format.spreadsheet, lambda _: None))
    assert lines[1].decode() == f"7,{GUARD}{text}\r\n"


def test_a_uuid_is_written_as_its_text() -> None:
    id = UUID(int=0xABC)
    lines = list(write_documents([{"_id": Binary.from_uuid(id), "code": "12"}], Format.spreadsheet, lambda _: None))
    assert lines[1].decode().replace(GUARD, "'").endswith(f"{id},'12\r\n")
