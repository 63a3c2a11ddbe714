"""Parquet files: other tools get typed columns, and an import restores the values."""

import io
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from typing import Any
from uuid import UUID

import pytest
from bson import Binary, Decimal128, Int64, ObjectId

from zkv.errors import InvalidRequest
from zkv.files.documents import document_table

pa, pq = pytest.importorskip("pyarrow"), pytest.importorskip("pyarrow.parquet")
parquet = pytest.importorskip("zkv.files.parquet")
AT = datetime(2027, 1, 2, 3, 4, 5, 6_000, UTC)


def exported(documents: list[dict[str, Any]]) -> io.BytesIO:
    file = io.BytesIO()
    with document_table(documents, print, is_exact=True) as table:
        parquet.write_parquet(file, table)
    return file


def saved(**columns: Any) -> io.BytesIO:
    file = io.BytesIO()
    pq.write_table(pa.table(columns), file)
    return file


def imported(file: io.BytesIO) -> list[Any]:
    return [line.fault or line.document for line in parquet.parquet_documents(file, None)]


def test_an_export_has_typed_columns_and_is_restored() -> None:
    columns = {
        "_id": ("string", ObjectId(b"a" * 12), ObjectId(b"b" * 12)),
        "text": ("string", "", None),
        "count": ("int64", 2**40, None),
        "long": ("int64", Int64(1), Int64(2)),
        "price": ("double", 18, 11.5),
        "total": ("decimal128(38, 2)", Decimal128("4.50"), Decimal128("-0.25")),
        "wide": ("string", Decimal128("1E+40"), Decimal128("NaN")),
        "paid": ("bool", True, False),
        "at": ("timestamp[ms, tz=UTC]", AT, None),
        "uuid": ("extension<arrow.uuid>", Binary.from_uuid(UUID(int=7)), None),
        "tags": ("extension<arrow.json>", ["a", {"n": Int64(1)}], None),
    }
    documents = [{name: cells[at] for name, cells in columns.items()} for at in (1, 2)]
    file = exported([one | {"at": one["at"] and one["at"].replace(tzinfo=None)} for one in documents])
    assert [str(one) for one in pq.read_schema(file).types] == [cells[0] for cells in columns.values()]
    restored = imported(file)
    assert restored == documents
    assert type(restored[0]["long"]) is Int64
    assert imported(exported([])) == []


def test_the_values_of_another_program_are_stored_as_models_store_them() -> None:
    file = saved(
        day=[date(2027, 1, 2)],
        start=[time(9, 30)],
        length=pa.array([timedelta(hours=2)], pa.duration("ns")),
        at=pa.array([1_000_001], pa.timestamp("ns", "UTC")),
        huge=pa.array([2**63], pa.uint64()),
        lines=[[{"total": Decimal("1.50")}]],
        names=pa.array([[(1, "a")]], pa.map_(pa.int8(), pa.string())),
    )
    assert imported(file) == [
        {
            "day": datetime(2027, 1, 2),
            "start": "09:30:00",
            "length": 7_200,
            "at": datetime(1970, 1, 1, 0, 0, 0, 1_000, UTC),
            "huge": Decimal128(str(2**63)),
            "lines": [{"total": Decimal128("1.50")}],
            "names": {"1": "a"},
        }
    ]


def test_a_decimal_that_would_lose_digits_is_rejected() -> None:
    kept, long = imported(saved(total=[Decimal(15), Decimal("0." + "3" * 36)]))
    assert kept["total"].to_decimal() == 15
    assert "more than the 34 digits" in long


def test_rows_need_two_columns_or_a_key() -> None:
    pairs, wide = saved(id=[1], value=[b"\xff"]), saved(id=["a"], n=[1], m=[None])
    assert [one[1:3] for one in parquet.parquet_lines(pairs, None)] == [(b"1", b"\xff")]
    assert [one[1:3] for one in parquet.parquet_lines(wide, "id")] == [(b"a", b'{"n": 1, "m": null}')]
    for file, cause in [(wide, "--key COLUMN"), (io.BytesIO(b"id\n1\n"), "cannot be read as Parquet")]:
        with pytest.raises(InvalidRequest, match=cause):
            list(parquet.parquet_lines(file, None))
