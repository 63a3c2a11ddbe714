"""Files of documents: the types of csv columns, and round trips."""

import io
import random
import tracemalloc
from datetime import datetime
from typing import Any

import bson
import pytest

from zkv.errors import InvalidRequest
from zkv.files import documents, row
from zkv.files.column_types import Mark
from zkv.files.documents import Typing, read_documents, write_documents
from zkv.files.extended_json import lost_digits, parse_json
from zkv.files.formats import Format, Reading
from zkv.files.formula_guards import GUARD


def read(content: bytes, form: Format = Format.csv, *typing: Any) -> tuple[list[dict[str, Any]], str]:
    """The documents, and what the user is told."""
    told: list[str] = []
    with read_documents(io.BytesIO(content), form, Reading(), Typing(*typing), told.append) as lines:
        return [line.document or {"fault": line.fault} for line in lines], "\n".join(told)


def column(cells: list[str], delimiter: str = ",", *typing: Any) -> tuple[str, str]:
    """The values as Python shows them, so that 7 differs from 7.0."""
    content = "".join(f'name{delimiter}"{cell}"\r\n' for cell in ["n", *cells])
    found, told = read(content.encode(), Format.csv, *typing)
    return repr([document["n"] for document in found]), told


@pytest.mark.parametrize(
    ("cells", "values", "told"),
    [
        (["7", "", " -3 "], [7, None, -3], "has integers"),
        (["12,50", "7", "1.300", "1,300"], [12.5, 7.0, 1300.0, 1.3], "decimal comma"),
        (["1,300.75", "7", "1,300", "1e3", ".5"], [1300.75, 7.0, 1300.0, 1000.0, 0.5], "decimal point"),
        (["1\u202f300,5", "\u22122"], [1300.5, -2.0], "decimal comma"),
        (["1,300", "1,300,000"], [1300, 1300000], "has integers"),
        (["1.250", "2"], [1.25, 2.0], "'1.250' in line 2 is read with a decimal point"),
        (["9007199254740993", "1"], [9007199254740993, 1], "has integers"),
        (["0.10000000000000001"], [0.1], "decimal point"),
        (["Ada", ""], None, ""),
        (["7", "1,300"], None, "stays text: '1,300' in line 3 can have decimals or thousands; use --decimal"),
        (["28013", "01234"], None, "stays text: '01234' in line 3"),
        (["+34600", "5"], None, "stays text: '+34600' in line 2"),
        (["12,50 €", "$3"], None, "stays text: '12,50 €' in line 2"),
        (["1\u00a0200"], [1200], "has integers"),
        (["n/a", "5"], None, "stays text: 'n/a' in line 2"),
        (["1,5", "2.5"], None, "'1,5' in line 2 and '2.5' in line 3"),
        (["1", "12345678901234567890"], None, "in line 3 would lose digits"),
        (["9007199254740993", "0.5"], None, "in line 2 would lose digits"),
        (["0.1234567890123456789"], None, "would lose digits"),
        (["1e999"], None, "would lose digits"),
        (["9" * 5_000], None, "stays text"),
        (["612 345 678"], None, "can be an id"),
        (["192.168.100.200"], None, "can be an id"),
    ],
)
def test_all_cells_decide_the_type_of_their_column(cells: list[str], values: list[object] | None, told: str) -> None:
    found, said = column(cells)
    assert found == repr(values or cells)
    assert told in said
    assert bool(told) == bool(said)


@pytest.mark.parametrize(("cell", "delimiter", "values"), [("1,300", ",", (1300, 1.3)), ("1.300", ";", (1.3, 1300))])
def test_option_settles_an_ambiguous_column(cell: str, delimiter: str, values: tuple[float, float]) -> None:
    assert [column([cell], delimiter, mark)[0] for mark in Mark] == [repr([value]) for value in values]
    assert column([cell], delimiter, None, ("n",)) == (repr([cell]), "")


def test_semicolons_and_decimal_commas_make_points_ambiguous() -> None:
    with pytest.raises(InvalidRequest, match=r"column 'n' is ambiguous: '1\.300' in line 2"):
        column(["1.300"], ";")
    with pytest.raises(InvalidRequest, match="column 'b' is ambiguous"):
        read(b'a,b\n"1,5",1.300\n')
    with pytest.raises(InvalidRequest, match="no column 'c': a, b"):
        read(b"a,b\n1,2\n", Format.csv, None, ("c",))


def test_key_does_not_discard_a_field_of_a_document_with_an_id() -> None:
    content = b'{"email": "a"}\n{"_id": 1, "email": "b"}\n'
    with read_documents(io.BytesIO(content), Format.jsonl, Reading(key="email"), Typing(), print) as lines:
        first, second = lines
    assert (first.document, first.fault) == ({"_id": "a"}, "")
    assert "has an `_id` already" in second.fault


@pytest.mark.slow
def test_last_row_of_a_long_pipe_decides_in_bounded_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    class Pipe(io.BytesIO):
        def seek(self, *_: int) -> int:
            raise io.UnsupportedOperation

    monkeypatch.setattr(documents, "_MEMORY_BYTES_MAX", 10_000)
    source = Pipe(b"zip,note\n" + b"28013,%b\n" % (b"x" * 4_000) * 1_000 + b"01234,x\n")
    tracemalloc.start()
    try:
        with read_documents(source, Format.csv, Reading(), Typing(), print) as lines:
            assert {line.document["zip"] for line in lines} == {"28013", "01234"}
        assert tracemalloc.get_traced_memory()[1] < 1_000_000
    finally:
        tracemalloc.stop()


def test_json_keeps_all_types_also_in_a_long_line(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(row, "_LINE_MAX", 100)
    document = {
        "_id": bson.ObjectId(),
        "numbers": [1, 1.0, {"long": bson.Int64(1)}, float("inf"), bson.Decimal128("1.10")],
        "times": [datetime(2027, 1, 5, 9, 12, 44, 120_000), datetime(1, 1, 1), bson.DatetimeMS(2**62)],
        "others": [b"\xff", bson.Binary(bytes(16), 4), bson.Regex("^a", "i"), bson.Timestamp(1, 2), None, "ñ\n"],
    }
    content = b"".join(write_documents([document], Format.jsonl, print))
    found, wrong = read(content + b'{"_id": {"$oid": "5f1d"}}\n', Format.jsonl)[0]
    assert bson.encode(found) == bson.encode(document)
    assert wrong["fault"].startswith("no valid document")


def test_csv_has_a_column_for_each_field_and_guards_formulas() -> None:
    given = [{"_id": 1, "=name": "=1+1", "n": -2.5}, {"_id": 2, "tags": ["a"], "at": datetime(2027, 1, 5)}]
    exact, guarded = (b"".join(write_documents(given, form, print)) for form in (Format.csv, Format.spreadsheet))
    assert exact == b'_id,=name,n,tags,at\r\n1,=1+1,-2.5,,\r\n2,,,"[""a""]",2027-01-05T00:00:00.000Z\r\n'
    assert guarded.decode() == "\ufeff" + exact.decode().replace("=", "'\u2060=")
    assert read(guarded) == read(exact)
    assert read(guarded)[0][0] == given[0] | {"tags": "", "at": ""}


@pytest.mark.parametrize("form", [Format.csv, Format.spreadsheet])
@pytest.mark.parametrize("text", ["1,300", f"{GUARD}a;{GUARD}", "\x10b=1", f"\x10{GUARD}a", "a\n=1"])
def test_csv_restores_text(form: Format, text: str) -> None:
    given = [{"_id": text, "formula": "=1+1", "same": text}]
    assert read(b"".join(write_documents(given, form, print)))[0] == given


@pytest.mark.parametrize(
    ("above", "cause"),
    [
        (b"Report,,\n,,\n", "looks like a title.*'Report'"),
        (b"# Exported: today\n# Source: shop\n", "looks like a title.*# Exported: today"),
        (b"Details,,,Values\n", "columns without a name.*--skip-lines"),
    ],
)
def test_rows_above_the_header_are_named_before_any_document(above: bytes, cause: str) -> None:
    with pytest.raises(InvalidRequest, match=cause):
        read(above + b"name,zip,city\nAda,1,London\nAlan,2,Leeds\n")


def test_commas_in_a_comma_separated_file_can_be_lists() -> None:
    found, told = column(["2,2", "3"])
    assert found == repr(["2,2", "3"])
    assert "'2,2' in line 2 can be a list; --decimal comma" in told
    assert column(["2,2", "3"], ",", Mark.comma)[0] == column(["2,2", "3"], ";")[0] == repr([2.2, 3.0])


def test_tsv_with_a_header_and_null_values() -> None:
    content = b"mass\tsex\tcountry\n3750\tNA\tNA\nNA\tf, young\tES\n"
    assert "--null 'NA'" in read(content, Format.tsv)[1]
    found, _ = read(content, Format.tsv, None, ("country",), ("NA",))
    assert found == [{"mass": 3750, "sex": None, "country": "NA"}, {"mass": None, "sex": "f, young", "country": "ES"}]


def test_single_object_with_records_is_named() -> None:
    line = b'{"features": [{"a": 1}]}\n'
    found, told = read(line, Format.jsonl)
    assert found == [{"features": [{"a": 1}]}]
    assert "--records 'features'" in told
    assert not read(line * 2, Format.jsonl)[1]


@pytest.mark.parametrize(
    ("content", "cause"),
    [
        (b"id,name\n1,Ada\n", "has no tab"),
        (b"id;name\n1;Ada\n", "has no tab"),
        (b'id\ttitle\n1\t"Open\n2\tEmma\n3\tDisk of 5"\n', "quote in line 2"),
    ],
)
def test_tsv_is_refused_if_columns_or_rows_would_merge(content: bytes, cause: str) -> None:
    with pytest.raises(InvalidRequest, match=cause):
        read(content, Format.tsv)
    with read_documents(
        io.BytesIO(content), Format.tsv, Reading(delimiter="tab", header=True), Typing(), print
    ) as lines:
        assert [line.fault for line in lines] == [""]


def test_number_of_json_passes_if_a_program_prints_a_float_so() -> None:
    def fault(text: str) -> str:
        return lost_digits(parse_json(f'{{"n": {text}}}'))

    rng = random.Random(1)
    floats = [0.0, 5e-324, 2.0**89, 1e23, *(rng.uniform(-1, 1) * 10.0 ** rng.randint(-30, 30) for _ in range(300))]
    printed = [format(one, form) for one in floats for form in ("", ".17g", ".20g", ".18e", ".15g", "f", ".25f")]
    assert list(filter(fault, [*printed, "0.30000000000000005", "1.50000000000000000000000", "0E-400"])) == []
    assert all(map(fault, ["99999999999999.99", "9007199254740993.0", "0.333333333333333333", "1e400", "1e-400"]))
