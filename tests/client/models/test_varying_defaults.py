"""A default that stands in for a stored value is the same at each read, and no backfill skips it silently."""

import datetime as dates
import random
from collections import defaultdict
from contextvars import ContextVar
from dataclasses import dataclass, field
from datetime import UTC, date, datetime
from decimal import Decimal
from enum import Enum
from functools import partial
from time import time
from typing import Annotated, Any, ClassVar, Literal
from uuid import UUID, uuid4

import pytest
from pydantic import AfterValidator, BaseModel, Field, create_model, field_validator, model_validator

import zkv
from tests.client.models.memory_database import database, holding, migrate
from tests.documents.store.shop import Shop
from zkv.client.documents.blocking import _run
from zkv.client.migrations.collections import CollectionRun
from zkv.client.migrations.declarations import DeclaredCollection
from zkv.client.migrations.report import MigrationReport
from zkv.documents.migrations import Migration


class Device(BaseModel):
    token: UUID = Field(default_factory=uuid4)


class Plan(Enum):
    FREE = "free"


class Hours(BaseModel):
    opens: dates.time = dates.time(9)
    days: list[int] = Field(default_factory=lambda: [0] * 7)


@dataclass
class Stamped:
    by: str = ""

    def __post_init__(self) -> None:
        self.by = self.by or user.get()


@dataclass
class Author:
    name: str
    current: ClassVar[Any]


Author.current = Author("eve")


def twenty() -> int:
    size = 10
    return size * 2


user, REGION = ContextVar("user", default="eve"), "eu"


@pytest.mark.parametrize(
    ("kind", "factory"),
    [
        (int, lambda: 20),
        (int, twenty),
        (int, lambda: twenty() + 1),
        (str, lambda: "eu-west-1"),
        (Decimal, lambda: Decimal(0)),
        (Decimal, partial(Decimal, "0.5")),
        (list[str], list[str]),
        (list[Plan], lambda: [Plan.FREE]),
        (dict[str, int], lambda: {one: 0 for one in ("a", "b")}),  # noqa: C420
        (dict[str, list[int]], lambda: dict(defaultdict(list))),
        (datetime, lambda: dates.datetime(2026, 1, 1, tzinfo=dates.timezone.utc)),  # noqa: UP017
        (datetime, lambda: datetime(2026, 1, 1, tzinfo=UTC)),
        (date, lambda: date.min),
        (Hours, Hours),
        (Hours, lambda: Hours(opens=dates.time(8))),
    ],
)
def test_factory_of_constants_stands_in(kind: Any, factory: Any) -> None:
    things = holding(create_model("Thing", value=(kind, Field(default_factory=factory))), {}, indexes=["value"])
    assert things.find_one().value == factory()
    assert things.count_documents({"value": factory()}) == 1


def test_factory_may_compute_from_other_fields() -> None:
    slug = Field(default_factory=lambda fields: fields["title"].lower())
    assert holding(create_model("Post", title=str, slug=(str, slug)), {"title": "Hi"}).find_one({"slug": "hi"})


def test_validator_may_compute_a_default_from_other_fields() -> None:
    class Post(BaseModel):
        title: str
        slug: str = Field("", validate_default=True)

        @field_validator("slug")
        @classmethod
        def from_title(cls, slug: str, info: Any) -> str:
            if len(slug) > 9:
                raise ValueError("too long")
            return slug or info.data["title"].lower()

    assert holding(Post, {"title": "Hi"}).find_one({"slug": "hi"}).slug == "hi"


@pytest.mark.parametrize("indexes", [[], ["value"]])
def test_validator_of_a_default_gives_no_document_to_its_reader(indexes: Any) -> None:
    kind = Annotated[str, AfterValidator(lambda value: value or user.get())]
    things = holding(create_model("Thing", value=(kind, Field("", validate_default=True))), {}, indexes=indexes)
    with pytest.raises(zkv.DocumentError, match=r"can vary.*zkv migrate"):
        things.delete_many({"value": "eve"})
    with pytest.raises(zkv.CodecError, match="another value at each read"):
        things.find_one()
    migrate(things)
    assert things.raw.find_one()["value"] == "eve"


@pytest.mark.parametrize("indexes", [[], ["value"]])
@pytest.mark.parametrize(
    ("kind", "factory", "value"),
    [
        (str, user.get, "eve"),
        (str, lambda: user.get(), "eve"),
        (str, lambda _: user.get(), "eve"),
        (str, lambda: random.choice(["eve"]), "eve"),
        (str, lambda: REGION, "eu"),
        (list[str], lambda: list(user.get() for _ in "a"), "eve"),  # noqa: C400
        (Stamped, Stamped, Stamped("eve")),
        (Author, lambda: Author.current, Author("eve")),
    ],
)
def test_value_that_can_depend_on_the_reader_selects_nothing(kind: Any, factory: Any, value: Any, indexes: Any) -> None:
    things = holding(create_model("Thing", value=(kind, Field(default_factory=factory))), {}, indexes=indexes)
    for filter in ({"value": value}, {"value": {"$ne": value}}):
        with pytest.raises(zkv.DocumentError, match=r"can vary.*zkv migrate"):
            things.delete_many(filter)
    for read in (things.find_one, lambda: things.aggregate([{"$group": {"_id": "$value"}}]).to_list()):
        with pytest.raises(zkv.CodecError, match="another value at each read"):
            read()
    assert things.count_documents({"value": {"$exists": False}}) == 1
    migrate(things)
    assert things.count_documents({"value": value}) == 1


@pytest.mark.parametrize(
    ("kind", "default", "stored"),
    [
        (UUID, Field(default_factory=uuid4), {}),
        (datetime, Field(default_factory=lambda: datetime.now(UTC)), {}),
        (str, Field(default_factory=lambda _: uuid4().hex), {}),
        (date, Field(default_factory=date.today), {}),
        (int, Field(default_factory=lambda: int(time())), {}),
        (str, Field(default_factory=lambda: date.today().isoformat()), {}),
        (list[date], Field(default_factory=lambda: [date.today()]), {}),
        (list[Device], ..., {"value": [{}]}),
    ],
)
def test_read_is_refused_until_a_varying_default_is_stored(kind: Any, default: Any, stored: Any) -> None:
    things = holding(create_model("Thing", value=(kind, default)), stored)
    for read in (things.find_one, lambda: things.find().to_list(), lambda: things.find().page(5)):
        with pytest.raises(zkv.CodecError, match=r"another value at each read.*zkv migrate"):
            read()
    assert things.count_documents({}) == 1
    if kind is datetime:
        things.update_many({"value": None}, {"$set": {"value": datetime(2026, 5, 1, tzinfo=UTC)}})
    else:
        migrate(things)
    assert things.find_one() == things.find_one()


def test_check_warns_of_documents_that_only_the_migration_makes_readable() -> None:
    """The old release stores more of them after the migration."""
    things = holding(Device, {}, {"token": str(uuid4())})
    report = migrate(things, is_check=True)
    [warning] = report.warnings
    assert (warning.examples, report.problems) == (["0"], [])
    assert "Device cannot read" in warning.what
    assert "old release" in warning.detail
    assert not migrate(things, is_check=True, old_release_stopped=True).warnings
    assert not migrate(holding(create_model("Thing", size=(int, 3)), {}), is_check=True).warnings


def test_steady_or_supplied_default_needs_no_migration() -> None:
    class Account(BaseModel):
        roles: list[str] = Field(default_factory=lambda: ["user"])
        token: UUID = Field(default_factory=uuid4)

        @model_validator(mode="before")
        @classmethod
        def with_token(cls, given: Any) -> Any:
            return {"token": UUID(int=1)} | given

    assert holding(Account, {}).find_one() == Account(roles=["user"], token=UUID(int=1))


def test_clock_is_refused_beside_a_validator_and_within_a_default() -> None:
    class Visit(BaseModel):
        at: int = Field(default_factory=lambda: int(time()))

        @model_validator(mode="before")
        @classmethod
        def unchanged(cls, given: Any) -> Any:
            return given

    for model in (Visit, create_model("Thing", visit=(Visit, Field(default_factory=Visit)))):
        with pytest.raises(zkv.CodecError, match="another value at each read"):
            holding(model, {}).find_one()


def test_none_finds_a_missing_field_whose_factory_makes_an_empty_list() -> None:
    @dataclass
    class Post:
        id: int
        tags: list[str] = field(default_factory=list)

    for indexes in ([], ["tags"]):
        posts = holding(Post, {}, {"tags": []}, {"tags": ["a"]}, indexes=indexes)
        assert [one.id for one in posts.find({"tags": None})] == [0]


@dataclass
class Ticket:
    id: int
    title: str
    subject: str = "none"


@pytest.mark.parametrize(
    ("condition", "subjects", "skipped"),
    [
        (None, ["a", "none", "none", "own"], ["1"]),
        ({"$in": [None, "none"]}, ["a", "b", "none", "own"], []),
        ({"$exists": False}, ["a", "none", "none", "own"], []),
    ],
)
def test_backfill_by_none_skips_no_default_silently(condition: Any, subjects: list[str], skipped: list[str]) -> None:
    tickets = holding(Ticket, {"title": "a"})
    tickets.insert_many([Ticket(1, "b"), Ticket(2, "none"), Ticket(3, "d", "own")])

    def copy_title(ticket: dict[str, Any]) -> dict[str, Any]:
        return ticket | {"subject": ticket["title"]}

    backfill = Migration("copy_title", {"subject": condition, "title": {"$ne": "none"}}, copy_title)
    declared, report = DeclaredCollection([tickets._declared], [backfill], []), MigrationReport(False)
    run = CollectionRun(tickets._scope.client_store(), tickets._declared.namespace, declared, report)
    _run(tickets._scope, run.documents(lambda *_: None))
    assert [one.subject for one in tickets.find().sort("id")] == subjects
    assert [id for one in report.problems for id in one.examples] == skipped


PAST = datetime(2001, 1, 1, tzinfo=UTC)


def now() -> datetime:
    return datetime.now(UTC).replace(microsecond=0)


@pytest.mark.parametrize("indexes", [[], ["value"], [zkv.Index([("value", -1)])], [zkv.Index("value", sparse=True)]])
@pytest.mark.parametrize(
    ("kind", "factory", "bound"),
    [
        (datetime, now, PAST),
        (datetime | None, now, PAST),
        (date, date.today, PAST.date()),
        (int, lambda: int(time()), 7),
        (UUID, uuid4, UUID(int=7)),
    ],
)
def test_range_misses_no_document_that_lacks_a_time_or_id(kind: Any, factory: Any, bound: Any, indexes: Any) -> None:
    things = holding(create_model("Thing", id=int, value=(kind, Field(default_factory=factory))), {}, indexes=indexes)
    for test in ({"$lt": bound}, {"$gte": bound}, {"$not": {"$lt": bound}}):
        for call in (things.count_documents, things.delete_many):
            with pytest.raises(zkv.DocumentError, match=r"can vary.*zkv migrate"):
                call({"value": test})
    before = {"value": {"$lt": bound}}
    for filter in ({"value": bound}, {"value": {"$exists": True, "$lt": bound}}, before | {"id": 1}):
        assert things.count_documents(filter) == 0
    assert things.count_documents({"$or": [before, {"value": None}]}) == 1
    migrate(things)
    assert things.count_documents({"value": {"$gte": bound}}) == 1


@pytest.mark.parametrize("indexes", [[], ["lines.at", "lines.by"]])
def test_filter_does_not_rely_on_the_factory_of_a_nested_field(indexes: Any) -> None:
    class Line(BaseModel):
        size: int = 1
        at: datetime = Field(default_factory=now)
        by: str = Field(default_factory=user.get)
        token: UUID = Field(default_factory=uuid4)

    things, before = holding(create_model("Thing", lines=list[Line]), {"lines": [{}]}, indexes=indexes), {"$lt": PAST}
    some = {"$elemMatch": {"at": before}}
    of_items = [{"lines": one} for one in (some, {"$not": some}, {"$all": [some]}, {"$elemMatch": {"by": "eve"}})]
    for filter in ({"lines.at": before}, {"lines.by": "eve"}, *of_items, *({"$nor": [one]} for one in of_items)):
        with pytest.raises(zkv.DocumentError, match=r"can vary.*zkv migrate"):
            things.delete_many(filter)
    assert [things.count_documents(one) for one in ({"lines.size": 1}, {"lines.token": uuid4()})] == [1, 0]
    things.raw.update_one({}, {"$set": {"lines.0.at": "2000-01-01T00:00:00Z"}})
    assert things.count_documents({"lines.at": before}) == 1


@pytest.mark.parametrize("direction", [1, -1])
def test_range_of_times_needs_no_further_request_for_their_factory(direction: int) -> None:
    def requests(default: Any) -> int:
        shop, sent = Shop(), []
        model, index = create_model("Thing", value=(datetime, default)), zkv.Index([("value", direction)])
        things = holding(model, {"value": PAST}, indexes=[index], shop=shop)
        ask, shop.memory.ask = shop.memory.ask, lambda request: sent.append(request) or ask(request)
        assert things.count_documents({"value": {"$lte": PAST}}) == 1
        count = sum(len(getattr(one, "requests", [one])) for one in sent)
        things.raw.insert_one({"value": "2000-01-01T00:00:00Z"})
        assert things.count_documents({"value": {"$lte": PAST}}) == 2
        return count

    assert requests(Field(default_factory=now)) == requests(...)


def rows_read(shop: Shop, call: Any) -> int:
    """Count the rows that scans return to a call, after a first call has prepared what it needs."""
    call()
    ask, answers = shop.memory.ask, []
    shop.memory.ask = lambda request: answers.append(ask(request)) or answers[-1]
    call()
    return sum(len(getattr(one, "rows", ())) for one in answers)


def test_range_of_times_reads_no_documents_of_other_kinds() -> None:
    shop, model = Shop(), create_model("Cat", kind=(Literal["cat"], "cat"), born=(datetime, Field(default_factory=now)))
    cats, recent = database(shop).collection("pets", model, tag="kind", indexes=["born"]), {"born": {"$gte": PAST}}
    cats.insert_one(model())
    cats.raw.insert_many([{"kind": "dog"} for _ in range(50)])
    assert 0 < rows_read(shop, lambda: cats.count_documents(recent)) < 10
    cats.raw.insert_one({"kind": "cat"})
    with pytest.raises(zkv.DocumentError, match="can vary"):
        cats.count_documents(recent)


def test_range_of_times_keeps_the_order_of_its_index_without_a_hidden_one(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("zkv.documents.store.queries.form_matches.build_guard_index", lambda *_: iter(()))
    shop, model = Shop(), create_model("Thing", id=int, at=(datetime | None, Field(default_factory=now)))
    things = database(shop).collection("things", model)
    things.raw.insert_many([{"_id": id, "at": PAST.replace(second=id)} for id in range(60)])
    things.raw.create_index("at")

    def newest() -> None:
        assert [one.id for one in things.find({"at": {"$gte": PAST}}).sort("at", -1).limit(2)] == [59, 58]

    assert 0 < rows_read(shop, newest) < 10
