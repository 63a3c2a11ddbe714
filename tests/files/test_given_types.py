"""`zkv import --documents --type` gives the columns of a csv file their types."""

from dataclasses import dataclass
from datetime import UTC, date, datetime
from decimal import Decimal
from io import BytesIO
from pathlib import Path
from typing import Any
from uuid import UUID

import pytest
from bson import Decimal128, json_util

from tests.client.memory_databases import blocking_database
from tests.documents.store.shop import Shop
from zkv.cli.main import run
from zkv.errors import InvalidRequest
from zkv.files.documents import Typing, read_documents
from zkv.files.formats import Format, Reading
from zkv.files.given_types import given_types

DAY = datetime(2024, 2, 1, tzinfo=UTC)


def column(option: str, cells: str) -> list[Any]:
    """Import the cells, which `|` separates, as the column `a`."""
    content = "a;b\n" + "".join(f"{cell};x\n" for cell in cells.split("|"))
    typing = Typing(nulls=("NA",), types=given_types(option.split(), ()))
    reading = Reading(delimiter=";", header=True)
    with read_documents(BytesIO(content.encode()), Format.csv, reading, typing, print) as lines:
        return [line.document["a"] for line in lines]


@pytest.mark.parametrize(
    ("kind", "cells", "values"),
    [
        ("date", "2024-02-01|2024/2/1|20240201|1-Feb-2024|February 1st, 2024", [DAY] * 5),
        ("date", "2024-02-01T01:00+01:00|2024-02-01 00:00:00.000Z|1 Feb 2024 12:00\u202fAM", [DAY] * 3),
        ("date", "01.02.2024|13.02.2024| |NA", [DAY, DAY.replace(day=13), None, None]),
        ("date", "2/1/2024 2:30 PM|2/13/2024", [DAY.replace(hour=14, minute=30), DAY.replace(day=13)]),
        ("date:dmy", "01/02/2024", [DAY]),
        ("date:%m/%d/%y", "2/1/24", [DAY]),
        ("bool", "TRUE|no|1| f |", [True, False, True, False, None]),
        ("bool:wahr/falsch", "WAHR|FALSCH", [True, False]),
        ("int", "007|+3|-01|0|2.0|1 000", [7, 3, -1, 0, 2, 1000]),
        ("float", "1|0,5|1.300", [1.0, 0.5, 1300.0]),
        ("decimal", "4.50|1,300.10", [Decimal128("4.50"), Decimal128("1300.10")]),
    ],
)
def test_cells_get_the_type(kind: str, cells: str, values: list[Any]) -> None:
    assert repr(column(f"a={kind}", cells)) == repr(values)


@pytest.mark.parametrize(
    ("option", "cells", "message"),
    [
        ("a=date", "01/02/2024", "'01/02/2024' in line 2 can begin with the day or the month"),
        ("a=date", "13/1/2024|1/13/2024", "line 3 is no date in the form of '13/1/2024' in line 2"),
        *[("a=date", cell, "is no date") for cell in ("1/13/24", "45323", "2024-02-30", "2024-02-01 10:00 CET")],
        ("a=date", "0001-01-01T00:00+01:00", "is no date"),
        ("a=bool", "yes|maybe", "'maybe' in line 3 is no bool"),
        ("a=int", "1.5", "cannot hold '1.5'"),
        ("a=int", "9" * 20, "cannot hold"),
        ("a=int", "1.500", "decimals or thousands"),
        ("a=float", "1e999", "cannot hold"),
        ("a=decimal", "1" * 35, "cannot hold"),
        ("a=uuid", "7", "is no uuid"),
        ("c=int", "1", "no column 'c'"),
        ("a=number", "1", "names no column and type"),
        ("a=int a=bool", "1", "two types"),
        *[(f"a={kind}", "1", "has no form") for kind in ("int:x", "bool:x/", "date:%Y%Y", "date:%H", "date:%Y%Z")],
    ],
)
def test_unclear_input_is_refused(option: str, cells: str, message: str) -> None:
    with pytest.raises(InvalidRequest, match=message):
        column(option, cells)


@dataclass
class Sale:
    id: UUID
    day: date
    paid: bool
    total: Decimal


def test_filters_of_a_model_find_the_imported_values(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    sale, file = Sale(UUID(int=7), date(2024, 1, 31), paid=True, total=Decimal("4.50")), tmp_path / "a.csv"
    file.write_text(f"id;day;paid;total\r\n{sale.id};31.01.2024;TRUE;4,50\r\n", "utf-8-sig")
    types = [f"--type={one}" for one in ("id=uuid", "day=date", "paid=bool", "total=decimal")]
    assert run(["import", str(file), "--dry-run", "--documents", "a.b", "--key", "id", *types]) == 0
    database = blocking_database(Shop())
    database.sales.insert_one(json_util.loads(capfd.readouterr().out))
    assert database.collection("sales", Sale).find_one(vars(sale)) == sale
