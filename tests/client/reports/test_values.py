"""A report has the values of the models, and rounds none of them."""

import enum
import sys
from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from pathlib import PurePosixPath
from typing import Annotated, Any, Literal, NamedTuple
from uuid import UUID

import msgspec
import pytest
from bson import Decimal128, ObjectId
from pydantic import BaseModel, ConfigDict, Field, RootModel, Secret, SecretBytes, SecretStr

import zkv
from tests.client.reports.invoices import MADE, Invoice, invoices_of, only, rows

pytestmark = pytest.mark.cluster


class State(enum.Enum):
    OPEN = "open"


class Line(BaseModel):
    text: str = Field(alias="t")
    price: Decimal
    at: datetime | None = None


class Node(BaseModel):
    name: str
    children: list["Node"] = []


class Everything(BaseModel):
    model_config = ConfigDict(arbitrary_types_allowed=True)
    id: ObjectId
    key: UUID
    state: State
    level: Literal[1, 2]
    flag: bool
    count: int
    ratio: float
    day: date
    clock: time
    waits: list[timedelta]
    content: bytes
    path: PurePosixPath
    lines: list[Line]
    prices: dict[str, Decimal]
    tree: Node
    free: Any
    either: int | str
    note: str | None = None


def test_each_type_has_its_column_and_returns_as_it_was(app: zkv.App) -> None:
    one = Everything(
        id=ObjectId(), key=UUID(int=2**127 + 5), state=State.OPEN, level=2, flag=True, count=-(2**63),
        ratio=-float("inf"), day=date(1, 2, 3), content=b"\0\\x'\xff",
        clock=time(1, 2, 3, 4), waits=[timedelta(400, 5, 6), timedelta(0, -0.5)],
        path=PurePosixPath("/a"), lines=[Line(t="é\0'\"", price=Decimal("1.005"), at=MADE)], prices={"": Decimal(1)},
        tree=Node(name="a", children=[Node(name="b")]), free={"a": [0.1, None, 2**62]}, either="5",
    )  # fmt: skip
    app.collection("things", Everything).insert_one(one)
    assert app.sql("FROM things", into=Everything).to_list() == [one]
    plain = {"id": str(one.id), "state": "open", "path": "/a"}
    assert app.sql("FROM things").to_list() == [one.model_dump() | plain]
    assert only(app.sql("SELECT typeof(lines) FROM things")) == (
        'STRUCT("text" VARCHAR, price DECIMAL(23,3), "at" TIMESTAMP)[]'
    )
    given = [one.id, one.key, State.OPEN, one.path, {1, 2}, MADE.astimezone(timezone(timedelta(hours=5)))]
    condition = "id = ? AND key = ? AND state = ? AND path = ? AND level IN ? AND lines[1].at = ?"
    assert only(app.sql(f"SELECT count(*) FROM things WHERE {condition}", given)) == 1


def test_collection_of_dicts_has_one_column_of_json(app: zkv.App) -> None:
    id, exact = ObjectId(), "0.12345678901234567890123"
    app.collection("events").insert_one({"_id": id, "n": 1, "sum": Decimal128(exact), "at": MADE, "raw": b"a"})
    document = {"_id": str(id), "n": 1, "sum": exact, "at": "2026-01-31T23:30:00Z", "raw": "YQ=="}
    assert app.sql("FROM events").to_list() == [{"document": document}]
    assert only(app.sql("SELECT (document ->> 'sum')::DECIMAL(30, 23) FROM events")) == Decimal(exact)


class Pin(RootModel[SecretStr]): ...


class Pair(NamedTuple):
    name: str
    token: SecretStr


class Login(BaseModel):
    name: str
    password: SecretStr
    earlier: "Login | None" = None


class Account(BaseModel):
    id: int
    key: SecretBytes
    salary: Annotated[Secret[int], Field(title="x")] | None
    pins: dict[str, list[Pin]]
    pair: Pair
    logins: list[Login]
    mixed: Login | int


def test_secrets_are_no_columns_at_any_depth(app: zkv.App) -> None:
    login = {"name": "ann", "password": "hidden", "earlier": {"name": "old", "password": "hidden"}}
    secrets = {"key": b"hidden", "salary": 7, "pins": {"a": ["hidden"]}, "pair": ("a", "hidden")}
    app.collection("accounts", Account).insert_one(Account(id=1, logins=[login], mixed=login, **secrets))
    shown = {"name": "ann", "earlier": {"name": "old", "earlier": None}}
    assert app.sql("FROM accounts").to_list() == [{"id": 1, "logins": [shown], "mixed": shown}]
    with pytest.raises(zkv.InvalidRequest, match="salary"):
        app.sql("SELECT salary FROM accounts")


@dataclass
class User:
    id: int
    role: str


@dataclass
class Admin:
    id: int
    level: int
    role: Literal["admin"] = "admin"


@dataclass
class Guest:
    id: int
    role: Literal["guest"] = "guest"


def test_base_model_gives_the_columns(app: zkv.App) -> None:
    admins = app.collection("users", Admin, tag="role")
    admins.insert_one(Admin(1, 9))
    admins.raw.insert_one({"_id": 2, "role": "guest"})
    assert rows(app.sql("FROM users")) == [(1, 9, "admin")]
    app.collection("users", Guest, tag="role")
    with pytest.raises(zkv.InvalidRequest, match="no base model"):
        app.sql("FROM users")
    app.collection("users", User, tag="role")
    assert rows(app.sql("FROM users ORDER BY id")) == [(1, "admin"), (2, "guest")]


def test_field_under_another_name_is_refused(app: zkv.App) -> None:
    app.client.documents(app.name).lines.insert_one({"_id": 7, "text": "a", "price": 1})
    app.collection("lines", Line)
    with pytest.raises(zkv.CodecError, match=r"document 7 .* the name `text`"):
        app.sql("SELECT text FROM lines").to_list()


@pytest.mark.parametrize("total", ["abc", [1], Decimal128("NaN"), Decimal128("1E+40"), Decimal128("1E-38")], ids=str)
def test_value_that_does_not_fit_fails_only_the_reports_of_its_column(app: zkv.App, total: object) -> None:
    invoices = invoices_of(app, a=["1.50"])
    with app.tenant("a"):
        invoices.raw.insert_one({"_id": 77, "total": total, "state": "open"})
        with pytest.raises(zkv.CodecError, match=r"77 of invoices of the tenant a does not fit the column `total`"):
            app.sql("SELECT state, total FROM invoices").to_list()
        assert only(app.sql("SELECT count(state) FROM invoices")) == 2
        invoices.raw.update_one({"_id": 77}, {"$set": {"total": 2}})
        assert only(app.sql("SELECT sum(total) FROM invoices")) == Decimal("3.5")


def test_scale_of_a_column_widens(app: zkv.App) -> None:
    invoices, total = invoices_of(app, a=["1.00"]), "SELECT sum(total) FROM invoices"
    with app.tenant("a"):
        assert str(only(app.sql(total))) == "1.00"
        for value in (Decimal("1.001"), "1.001"):
            assert only(app.sql("SELECT count(*) FROM invoices WHERE total = ?", [value])) == 0
        small = Decimal("0.00001")
        assert only(app.sql("SELECT coalesce(sum(total), $x) FROM invoices WHERE id < 0", {"x": small})) == small
        assert str(only(app.sql(total))) == "1.00"

        invoices.insert_one(Invoice(1, Decimal("1.005")))
        assert str(only(app.sql(total))) == "2.005"
        invoices.insert_many([Invoice(2, Decimal("1E-30")), Invoice(3, Decimal("1E+10"))])
        with pytest.raises(zkv.CodecError, match="more than 38 digits"):
            app.sql(total).to_list()
        invoices.delete_many({"id": {"$in": [2, 3]}})
        assert only(app.sql("SELECT sum(total * total) FROM invoices")) == Decimal("2.010025")


@pytest.mark.parametrize(
    ("query", "values"),
    [
        ("SELECT ?", [Decimal("0." + "1" * 40)]),
        ("SELECT ?", [Decimal("NaN")]),
        ("SELECT ?", [[Decimal("1." + "1" * 30), 10**19]]),
        ("SELECT total + ? FROM invoices", [Decimal("1E-36")]),
        ("SELECT coalesce(total * id, total * 0.1) FROM invoices", []),
        ("SELECT lag(total, 1, total * 0.1) OVER () FROM invoices", []),
        ("SELECT id FROM invoices WHERE round(total, 2) = '100.251'", []),
        ("SELECT id FROM invoices WHERE id >= '0.4'", []),
        ("SELECT total * id FROM invoices UNION ALL SELECT sum(total * total) FROM invoices", []),
        ("SELECT list_median(list(total)) FROM invoices", []),
        ("SELECT coalesce(sum(total)::DECIMAL(38, 2), ?) FROM invoices WHERE id >= ?", [Decimal("0.001"), 0]),
        ("SELECT coalesce({'a': 0, 'b': max(total) * 0.1}, {'b': max(total * id), 'a': 0.001}) FROM invoices", []),
        ("SELECT lag(total::DECIMAL(9, 2), 1, 0.001) OVER () FROM invoices", []),
        ("SELECT total * total % ? FROM invoices", [Decimal("1E-30")]),
    ],
)
def test_query_that_would_round_is_refused(app: zkv.App, query: str, values: list[Any]) -> None:
    invoices_of(app, a=["100.25"])
    with app.tenant("a"), pytest.raises(zkv.InvalidRequest, match="round"):
        app.sql(query, values).to_list()


def test_parameter_can_be_a_float_that_is_not_finite(app: zkv.App) -> None:
    assert rows(app.sql("SELECT isnan(?), isinf(?)", [float("nan"), float("-inf")])) == [(True, True)]


def test_time_zone_shifts_a_time_the_right_way_or_is_refused(app: zkv.App) -> None:
    invoices_of(app, a=[1])
    berlin = "AT TIME ZONE 'Europe/Berlin'"
    local = f"made::TIMESTAMPTZ {berlin}"

    def value(expression: str, *values: object) -> Any:
        return only(app.sql(f"SELECT {expression} FROM invoices GROUP BY 1", values))

    with app.tenant("a"):
        assert value(f"({local})::DATE") == value(f"(made AT TIME ZONE 'UTC' {berlin})::DATE") == date(2026, 2, 1)
        midnight = MADE - timedelta(minutes=30)
        assert value(f"date_trunc('day', {local}) {berlin}") == value(f"TIMESTAMP '2026-02-01' {berlin}") == midnight
        assert value("made AT TIME ZONE ?", "UTC") == value("made::TIMESTAMPTZ AT TIME ZONE 'UTC'") == MADE
        for wrong in [
            (f"date_trunc('day', made {berlin})",),
            ("made AT TIME ZONE ?", "Europe/Berlin"),
            ("timezone(state, made + INTERVAL 1 DAY)",),
            (f"(CASE WHEN id = 0 THEN made ELSE {local} END) {berlin}",),
            (f"list_transform([made], lambda one: one {berlin})",),
            (f"? {berlin}", MADE),
        ]:
            with pytest.raises(zkv.InvalidRequest, match="the wrong way"):
                value(*wrong)
    assert only(app.sql(f"SELECT TIMESTAMPTZ '{MADE}' {berlin}")).isoformat() == "2026-02-01T00:30:00"


def test_text_that_a_cast_would_change_is_refused(app: zkv.App) -> None:
    invoices_of(app, a=[1])
    count, zoned = "SELECT count(*) FROM invoices WHERE ", "2026-02-01T01:30:00+02:00"
    with app.tenant("a"):
        for condition, exact, changed in [
            ("made = ?", ["2026-01-31T23:30:00Z"], [zoned]),
            ("made = ?", ["2026-01-31 23:30:00+00:00"], ["2026-01-31 18:30:00 -05"]),
            ("made = ?::TIMESTAMP AND state != ?", ["2026-01-31 23:30", zoned], [zoned, "2026-01-31 23:30"]),
            ("made IN (?, ?)", ["2026-01-31 23:30", "2026-01-31"], ["2026-01-31", zoned]),
            ("made = ?", ["2026-01-31 23:30:00 UTC"], ["2026-02-01 00:30:00 Europe/Madrid"]),
            ("id >= ?", ["0.0"], ["0.4"]),
        ]:
            assert only(app.sql(count + condition, exact)) == 1
            with pytest.raises(zkv.InvalidRequest, match=r"DuckDB would (ignore the time zone|round)"):
                app.sql(count + condition, changed).to_list()
        with pytest.raises(zkv.InvalidRequest, match="TIMESTAMPTZ"):
            app.sql(f"{count} made = '{zoned}'").to_list()
        assert only(app.sql(count + "made = ?::TIMESTAMPTZ", [zoned])) == 1
        assert only(app.sql(count + "total::DECIMAL(9, 0) = '1.004'::DECIMAL(9, 2) AND total = '1.00'")) == 1


def test_secret_of_a_kind_is_hidden_in_the_table_of_its_base_model(app: zkv.App) -> None:
    class Smtp(BaseModel):
        host: str
        password: SecretStr

    class Channel(BaseModel):
        kind: str
        key: str | None = None
        settings: dict[str, Any]

    class Mail(BaseModel):
        kind: Literal["mail"] = "mail"
        key: SecretStr
        settings: Smtp

    channels = app.collection("channels", Channel, tag="kind")
    app.collection("channels", Mail, tag="kind").insert_one(
        Mail(key="hidden", settings={"host": "h", "password": "hidden"})
    )
    channels.raw.insert_one({"kind": "web", "settings": {"port": 80}})
    assert app.sql("FROM channels ORDER BY kind").to_list() == [
        {"kind": "mail", "settings": {"host": "h"}},
        {"kind": "web", "settings": {"port": 80}},
    ]


@pytest.mark.slow
def test_arrow_and_pandas_are_exact_and_need_only_their_own_library(app: zkv.App, monkeypatch) -> None:
    total = Decimal("12345678901234567890.123")
    invoices_of(app, a=[str(total)])
    query = "SELECT sum(total) AS total, sum(id + 9007199254740993) AS n, max(made) AS made, [max(made)] AS times"
    with app.tenant("a"):
        report = app.sql(f"{query} FROM invoices UNION ALL SELECT NULL, NULL, NULL, NULL ORDER BY 1")
    wanted = {"total": total, "n": 2**53 + 1, "made": MADE, "times": [MADE]}
    assert report.to_arrow().to_pylist() == report.to_list() == [wanted, dict.fromkeys(wanted)]
    frame = report.to_pandas()
    assert (frame.iloc[0].to_dict(), str(frame.dtypes["n"])) == (wanted, "Int64")
    for query in ("SELECT ? AS a, 2 AS A", "SELECT ? AS a, 2 AS a"):
        with pytest.raises(zkv.InvalidRequest, match="name of its own"):
            app.sql(query, [1]).to_arrow()
    monkeypatch.setitem(sys.modules, "pandas", None)
    assert report.to_arrow().num_rows == 2
    with pytest.raises(zkv.InvalidRequest, match="pip install pandas"):
        report.to_pandas()


class Month(msgspec.Struct, rename="camel"):
    first_day: date
    revenue: Decimal


def test_rows_become_models(app: zkv.App) -> None:
    invoices_of(app, a=[1, 2])
    query = "SELECT date_trunc('month', made) AS first_day, sum(total) AS revenue FROM invoices GROUP BY 1"
    with app.tenant("a"):
        assert list(app.sql(query, into=Month)) == [Month(date(2026, 1, 1), Decimal(3))]
        with pytest.raises(zkv.CodecError, match="not a valid Month"):
            app.sql("SELECT 1 AS revenue", into=Month).to_list()


@pytest.mark.parametrize("times", ["exact", "utc", "naive"])
def test_time_with_microseconds_selects_what_a_filter_selects(app: zkv.App, times: Any) -> None:
    given = MADE.replace(microsecond=123_456, tzinfo=None if times == "naive" else UTC)
    orders = app.collection("orders", Invoice, times=times)
    orders.insert_one(Invoice(0, Decimal(1), made=given.replace(microsecond=123_000) if times == "exact" else given))
    for sign, operator in {">=": "$gte", ">": "$gt", "<": "$lt", "<=": "$lte"}.items():
        report = app.sql(f"SELECT count(*) FROM orders WHERE made {sign} ?", [given])
        assert only(report) == orders.count_documents({"made": {operator: given}}), sign
    report = app.sql("SELECT count(*) FROM orders WHERE made IN $times", {"times": [given]})
    assert only(report) == (times != "exact")


def test_microseconds_are_refused_if_only_some_collections_cut_them(app: zkv.App) -> None:
    for times in ("exact", "utc"):
        app.collection(times, Invoice, times=times).insert_one(Invoice(0, Decimal(1)))
    query = "SELECT count(*) FROM exact JOIN utc USING (made) WHERE made <= ?"
    assert only(app.sql(query, [MADE.replace(microsecond=1_000)])) == 1
    with pytest.raises(zkv.InvalidRequest, match="microsecond=0"):
        app.sql(query, [MADE.replace(microsecond=1)]).to_list()


def test_set_equals_the_column_that_it_was_stored_in(app: zkv.App) -> None:
    @dataclass
    class Team:
        id: int
        members: set[int]

    app.collection("teams", Team).insert_one(Team(0, {8, 1, 100}))
    assert only(app.sql("SELECT count(*) FROM teams WHERE members = ?", [{8, 1, 100}])) == 1
    assert only(app.sql("SELECT count(*) FROM teams WHERE id IN ?", [{0, None}])) == 1


def test_expired_documents_are_hidden_also_before_the_index_is_built(app: zkv.App, monkeypatch) -> None:
    now = datetime.now(UTC).replace(microsecond=0)
    stored = app.client.documents(app.name).logins
    stored.insert_many([{"_id": id, "made": now - timedelta(minutes=age)} for id, age in enumerate((0, 50, 70))])
    logins = app.collection("logins", Invoice, indexes=[zkv.Index("made", expireAfterSeconds=3600)])
    report = app.sql("SELECT id FROM logins ORDER BY id")
    assert rows(report) == [(0,), (1,)]
    logins.ensure_indexes()
    stored.update_one({"_id": 2}, {"$set": {"made": now}})
    assert rows(report) == [(0,), (1,), (2,)]

    time_of_day = type(logins._scope.store()._state.time)
    for name in ("read_ms", "known_ms"):
        monkeypatch.setattr(time_of_day, name, _later(getattr(time_of_day, name), 20 * 60_000))
    assert rows(report) == [(id,) for id in logins.distinct("id")] == [(0,), (2,)]

    texts = {3: "2020-01-01T00:00:00Z", 4: now.isoformat()}
    stored.insert_many([{"_id": id, "total": 1, "made": text} for id, text in texts.items()])
    assert rows(report) == [(0,), (2,), (4,)]

    stored.update_one({"_id": 3}, {"$set": {"made": "2020-01-01T00:00:00"}})
    with pytest.raises(zkv.CodecError, match="may have expired"):
        rows(report)
    stored.delete_one({"_id": 3})
    assert rows(report) == [(0,), (2,), (4,)]


def _later(read: Any, by_ms: int) -> Any:
    def read_ms(self: object) -> Any:
        return (yield from read(self)) + by_ms

    return read_ms if read.__name__ == "read_ms" else lambda self: (ms := read(self)) and ms + by_ms


def test_names_that_collide_are_refused(app: zkv.App) -> None:
    twins = msgspec.defstruct("Twins", [("a", int), ("A", int)])
    app.collection("flat", twins)
    app.collection("nested", msgspec.defstruct("Nested", [("inner", list[twins])]))
    app.collection("owned", msgspec.defstruct("Owned", [("Tenant", str)]), per_tenant=True)
    for name in ("logs", "Logs", "tenants", "fine"):
        app.collection(name)
    for table in ("flat", "nested", "logs", '"Logs"', "tenants"):
        with pytest.raises(zkv.InvalidRequest, match=r"both `|twice"):
            app.sql(f"FROM {table}", all_tenants=True)
    with pytest.raises(zkv.InvalidRequest, match="all_tenants adds a column"):
        app.sql("FROM owned", all_tenants=True)
    with app.tenant("a"):
        assert only(app.sql("SELECT count(*) FROM owned, tenants, fine")) == 0
    for query in ("SELECT 1 AS a, 2 AS A", "FROM fine AS one, fine AS other"):
        with pytest.raises(zkv.InvalidRequest, match="name of its own"):
            app.sql(query).to_list()
