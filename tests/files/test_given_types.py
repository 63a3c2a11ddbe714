"""`zkv import --documents --type` gives the columns of a csv file their types."""

from collections.abc import Callable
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
from zkv.files.given_types import GivenType, TypedColumn, given_types

DAY = datetime(2024, 2, 1, tzinfo=UTC)


def column(option: str, cells: str, tell: Callable[[str], None] = print) -> list[Any]:
    """Import the cells, which `|` separates, as the column `a`."""
    content = "a;b\n" + "".join(f"{cell};x\n" for cell in cells.split("|"))
    typing = Typing(nulls=("NA",), types=given_types(option.split(), ()))
    reading = Reading(delimiter=";", header=True)
    with read_documents(BytesIO(content.encode()), Format.csv, reading, typing, tell) as lines:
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
        ("a=objectid", "7", "is no objectid"),
        ("a=json", "{", "is no json"),
        ("a=int", "nan", "cannot hold"),
        ("a=decimal", "$4.50|1|4.50 €", r"mixes currencies: '\$4.50' in line 2 and '4.50 €' in line 4"),
        ("a=decimal", "US$4|CA$4", "mixes currencies"),
        ("a=decimal", "$1,300", "decimals or thousands"),
        *[("a=decimal", cell, "is no decimal") for cell in ("4.5k", "2 M€", "2 M$", "1 CR", "5%", "$4 €", "-", "$")],
        *[("a=decimal", cell, "is no decimal") for cell in ("(-1)", "-(1)", "(1", "-1-", "1-2", "$1 $2", "4.", ".-")],
        ("a=date:%d.%m.%y@1900", "29.02.00", "is no date"),
        *[(f"a=date:{form}@1930", "1", "has no form") for form in ("dmy", "%Y", "%H")],
        ("c=int", "1", "no column 'c'"),
        ("a=number", "1", "names no column and type"),
        ("a=int a=bool", "1", "two types"),
        *[(f"a={kind}", "1", "has no form") for kind in ("int:x", "bool:x/", "date:%Y%Y", "date:%H", "date:%Y%Z")],
    ],
)
def test_unclear_input_is_refused(option: str, cells: str, message: str) -> None:
    with pytest.raises(InvalidRequest, match=message):
        column(option, cells)


@pytest.mark.parametrize(
    ("cells", "values"),
    [
        ("$4.50|-$1.25|$-1.25|($1,300.25)| $ (1.25)| $ -   |7|$.50", "4.50 -1.25 -1.25 -1300.25 -1.25 0 7 0.50"),
        ("4,50\u00a0€|\u22121.300,25 €|(1,25 €)|€ 1,25-|4,- €| -   € |+4€", "4.50 -1300.25 -1.25 -1.25 4 0 4"),
        ("4.50|(1.25)|1.25-", "4.50 -1.25 -1.25"),
        ("CHF 1'300.50|-4.50 CHF|CHF-4.50", "1300.50 -4.50 -4.50"),
        ("Fr. 4.50|Fr.4.50|Fr. 4.\u2013", "4.50 4.50 4"),
        ("R$ 4,50|-R$ 1,25", "4.50 -1.25"),
        ("1 300,50 kr|4 kr.", "1300.50 4"),
        ("\u200f4.50 \u200f₪", "4.50"),
    ],
)
def test_amounts_are_read_as_spreadsheets_save_them(cells: str, values: str) -> None:
    assert list(map(str, column("a=decimal", cells))) == values.split()


def test_currency_and_nan_are_reported() -> None:
    told: list[str] = []
    assert column("a=int", "¥300|(¥5)", told.append) == [300, -5]
    assert told == ["column 'a' has amounts in ¥, which are stored without the currency"]
    assert repr(column("a=float", "1|NaN", told.append)) == "[1.0, nan]"
    assert "has 'NaN' in line 3" in told[1]


def test_point_before_three_digits_of_an_amount_is_ambiguous() -> None:
    typed = TypedColumn(GivenType("a", "decimal", ""), None, ())
    typed.add(2, "1.300 €")
    with pytest.raises(InvalidRequest, match="decimals or thousands"):
        typed.decide(expects_points=True)


@pytest.mark.parametrize(
    ("form", "years", "note"),
    [
        ("%m/%d/%y", [2065, 1970, 2029], "read as 1969 to 2068, so '02/01/65' in line 2 is in 2065"),
        ("%x", [2065, 1970, 2029], "date:%x@1930"),
        ("%m/%d/%y@1930", [1965, 1970, 2029], ""),
        ("%x@1870", [1965, 1870, 1929], ""),
    ],
)
def test_century_is_given_or_reported(form: str, years: list[int], note: str) -> None:
    told: list[str] = []
    assert [day.year for day in column(f"a=date:{form}", "02/01/65|02/01/70|02/01/29", told.append)] == years
    assert note in "".join(told)
    assert bool(note) == bool(told)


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
    assert run(["import", str(file), "--dry-run", "--raw", "--documents", "a.b", "--key", "id", *types]) == 0
    database = blocking_database(Shop())
    database.sales.insert_one(json_util.loads(capfd.readouterr().out))
    assert database.collection("sales", Sale).find_one(vars(sale)) == sale
