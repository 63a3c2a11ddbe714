"""Each time of a report keeps its clock: UTC, a local one, or that of a naive field."""

from dataclasses import dataclass
from datetime import date, datetime
from decimal import Decimal
from typing import Any

import pytest
from pydantic import AwareDatetime, BaseModel, NaiveDatetime

import zkv
from tests.client.reports.invoices import MADE, Invoice, invoices_of, only, rows

pytestmark = pytest.mark.cluster
BERLIN = "AT TIME ZONE 'Europe/Berlin'"
FEBRUARY = datetime.fromisoformat("2026-02-01")
OPENS = datetime.fromisoformat("2026-02-01T00:30")  # MADE in Berlin


class Slot(BaseModel):
    made: AwareDatetime = MADE
    opens: NaiveDatetime = OPENS


class Shop(Slot):
    id: int
    slots: list[Slot] = [Slot()]
    either: NaiveDatetime | int = OPENS


@dataclass
class Month:
    month: datetime
    last: datetime


@pytest.fixture
def shops(app: zkv.App) -> None:
    app.collection("shops", Shop).insert_one(Shop(id=1))


def test_local_month_stands_beside_a_time_in_utc(app: zkv.App) -> None:
    invoices_of(app, a=[1])
    query = f"SELECT date_trunc('month', made::TIMESTAMPTZ {BERLIN}) AS month, max(made) AS last FROM invoices"
    with app.tenant("a"):
        assert list(app.sql(f"{query} GROUP BY 1", into=Month)) == [Month(FEBRUARY, MADE)]
        assert rows(app.sql(f"FROM ({query} GROUP BY 1) WHERE month = ?", [FEBRUARY])) == [(FEBRUARY, MADE)]
        assert only(app.sql(f"SELECT month {BERLIN} FROM ({query} GROUP BY 1)")) == MADE.replace(minute=0)
        assert only(app.sql(f"SELECT date_trunc('month', TIMESTAMPTZ '{MADE}' {BERLIN})")) == FEBRUARY
        series = "FROM generate_series(?, ?, INTERVAL 1 DAY) AS days(day) WHERE day < now()"
        assert rows(app.sql(f"SELECT day, (now() {BERLIN})::DATE > day {series} GROUP BY 1, 2", [MADE] * 2)) == [
            (MADE, True)
        ]
        with pytest.raises(zkv.InvalidRequest, match="compares a local time"):
            rows(app.sql(f"FROM ({query} GROUP BY 1) WHERE month < ?", [MADE]))
        with pytest.raises(zkv.CodecError, match="would count as UTC"):
            list(app.sql(f"SELECT month AS made FROM ({query} GROUP BY 1)", into=Slot))


@pytest.mark.usefixtures("shops")
def test_type_of_a_field_decides_whether_its_times_are_naive(app: zkv.App) -> None:
    assert app.sql("FROM shops", into=Shop).to_list() == [Shop(id=1)]
    for query in [
        "SELECT made, opens FROM shops",
        "SELECT slot.* FROM shops, unnest(slots) AS slots(slot)",
        "SELECT pair.b, pair.a FROM (SELECT {'a': opens, 'b': made} AS pair FROM shops)",
        "SELECT [one.made FOR one IN slots][1], [one.opens FOR one IN slots IF one.made < now()][1] FROM shops",
        "SELECT arg_max(made, opens), (SELECT min(opens) FROM shops WHERE id = own.id) FROM shops AS own GROUP BY id",
        "SELECT first(made) OVER (ORDER BY opens), CASE WHEN made < now() THEN opens END FROM shops",
        "WITH RECURSIVE r(a, b) AS (SELECT made, opens FROM shops UNION FROM r) FROM r",
    ]:
        assert rows(app.sql(query)) == [(MADE, OPENS)], query
    assert rows(app.sql("SELECT ? AS a, ? AS b, either FROM shops", [MADE, OPENS])) == [
        (MADE, OPENS, OPENS.isoformat())
    ]
    for mixed in ("coalesce(opens, made)", "coalesce(opens, now())", "made FROM shops UNION SELECT opens"):
        with pytest.raises(zkv.InvalidRequest, match="could be either"):
            rows(app.sql(f"SELECT {mixed} FROM shops"))


@pytest.mark.usefixtures("shops")
def test_naive_time_is_not_compared_with_one_that_has_a_zone(app: zkv.App) -> None:
    app.collection("local", Invoice, times="naive").insert_one(Invoice(0, Decimal(1), made=OPENS))

    def count(condition: str, *values: Any) -> int:
        return only(app.sql(f"SELECT count(*) FROM shops WHERE {condition}", values))

    for fitting in [
        ("opens = ? AND made = ?", OPENS, MADE),
        (f"opens < now() {BERLIN} AND opens {BERLIN} = made AND opens < now() AT TIME ZONE 'UTC'",),
        (f"opens < (now() {BERLIN})::DATE + 1",),
        ("opens > '2026-02-01' AND opens::DATE = ? AND made < current_date + 1", date(2026, 2, 1)),
        ("slots[1].opens IN (SELECT made FROM local) AND slots[1].made < now()",),
    ]:
        assert count(*fitting) == 1
    for refused in [
        ("opens = ? AND made = ?", MADE, OPENS),
        ("opens IN ?", [MADE]),
        ("made < ?", OPENS),
        ("opens < ?", "2026-02-01T00:00:00Z"),
        ("opens < now() - INTERVAL 1 DAY",),
        ("opens::DATE = current_date",),
        ("opens < date_trunc('month', current_date - 7)",),
        ("opens < date_trunc('day', ? - INTERVAL 1 DAY)", MADE),
        ("opens < localtimestamp - INTERVAL 1 DAY",),
        ("opens = made",),
        ("date_diff('hour', opens, now()) > 1",),
        ("age(opens) > INTERVAL 1 DAY",),
        ("epoch(now()) - epoch(slots[1].opens) > 0",),
        ("len([one FOR one IN slots IF one.opens < now()]) > 0",),
        ("made IN (SELECT made FROM local)",),
        ("EXISTS (SELECT made FROM local INTERSECT SELECT made FROM shops)",),
        ("opens IN (FROM range(current_date - 7, current_date, INTERVAL 1 HOUR))",),
    ]:
        with pytest.raises(zkv.InvalidRequest, match="compares a naive time"):
            count(*refused)


@pytest.mark.usefixtures("shops")
def test_map_can_have_lists_as_keys(app: zkv.App) -> None:
    assert only(app.sql("SELECT map([[made]], [made]) FROM shops")) == {"key": [[MADE]], "value": [MADE]}


@pytest.mark.slow
@pytest.mark.usefixtures("shops")
def test_arrow_and_pandas_have_the_clock_of_each_time(app: zkv.App) -> None:
    report = app.sql("SELECT made, opens, slots, [made]::TIMESTAMP[1] AS fixed FROM shops")
    wanted = {"made": MADE, "opens": OPENS, "slots": [Slot().model_dump()], "fixed": [MADE]}
    assert report.to_arrow().to_pylist() == [wanted]
    assert report.to_pandas().iloc[0].to_dict() == wanted | {"fixed": (MADE,)}
