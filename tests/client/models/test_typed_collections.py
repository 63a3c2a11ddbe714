"""Typed collections on the tests' memory: values, names, ids, refusals, updates and declared indexes."""

from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from fractions import Fraction
from typing import Annotated, Any, Literal
from uuid import UUID
from zoneinfo import ZoneInfo

import msgspec
import pydantic
import pytest
from bson import ObjectId
from pydantic import AfterValidator, BaseModel, Field, NonNegativeInt, RootModel

import zkv
from tests.client.models.memory_database import database
from tests.client.models.orders import AT, DAY, DOCUMENT, ID, MIDNIGHT, ORDERS, OWNER, VALUES, Line, State, models
from tests.documents.store.shop import Shop

UNIQUE = [zkv.Index("email", unique=True)]


class User(BaseModel, validate_by_name=True, extra="forbid"):
    id: UUID | None = None
    email: Annotated[str, AfterValidator(str.lower)] = Field(alias="eMail")
    credit: NonNegativeInt = 5
    tags: set[str] = set()
    friends: list["User"] = []


@pytest.fixture
def db() -> zkv.Database:
    return database(Shop())


@pytest.mark.parametrize("model", ORDERS)
def test_each_type_means_the_same_in_documents_filters_and_updates(db: zkv.Database, model: Any) -> None:
    orders, order = db.collection("orders", model, indexes=["price", "lines.due"]), model(**VALUES)
    assert orders.insert_one(order).inserted_id == ID
    assert db.orders.find_one() == DOCUMENT
    for name, value in VALUES.items():
        assert orders.find({name: value}).sort(name).to_list() == [order]
        assert orders.count_documents({name: {"$ne": value}}) == 0
    for name in ("id", "day", "price", "state", "url"):
        assert orders.distinct(name) == [VALUES[name]]
    assert orders.distinct("lines") == VALUES["lines"]
    texts = {"id": str(ID), "owner": str(OWNER), "day": "2026-05-01", "price": 4.5, "url": "https://example.org"}
    assert orders.find_one_and_delete(texts) == order
    assert orders.update_one({"id": ID}, {"$set": VALUES}, upsert=True).upserted_id == ID
    assert db.orders.find_one() == DOCUMENT


@pytest.mark.parametrize("model", ORDERS)
def test_operators_take_the_values_of_the_model(db: zkv.Database, model: Any) -> None:
    orders, later = db.collection("orders", model), date(2027, 1, 1)
    orders.insert_one(model(**VALUES))
    update = {"$inc": {"price": Decimal("0.05")}, "$addToSet": {"tags": "A"}, "$push": {"lines": Line(2, DAY)}}
    orders.update_many({"state": {"$in": {State.NEW, State.PAID}}, "$expr": {"$eq": ["$id", ID]}}, update)
    orders.update_one({}, {"$set": {"lines.$[one].due": later}}, array_filters=[{"one.id": 2, "one.due": DAY}])
    query = {"tags": {"a", "b", "A"}, "lines": {"$elemMatch": {"id": 2, "due": {"$gt": DAY}}}}
    found = orders.find_one_and_update(query, {"$pull": {"lines": {"due": DAY}}}, return_document=True)
    assert found == model(**VALUES | {"price": Decimal("4.55"), "tags": {"a", "b", "A"}, "lines": [Line(2, later)]})


@pytest.mark.parametrize("kind", [ObjectId, UUID, str])
def test_missing_id_is_generated(db: zkv.Database, kind: Any) -> None:
    for model in models(id=kind | None):
        things, thing = db.collection("things", model), model(id=None)
        assert type(things.insert_one(thing).inserted_id) is kind
        assert things.find_one({"id": thing.id}) == thing


def test_frozen_model_keeps_its_id_and_renamed_fields_are_found(db: zkv.Database) -> None:
    class Visit(msgspec.Struct, frozen=True, rename="camel", tag=True):
        first_day: date
        id: ObjectId | None = None

    visits = db.collection("visits", Visit)
    id = visits.insert_one(Visit(DAY)).inserted_id
    assert visits.find_one({"first_day": DAY}) == Visit(DAY, id)
    assert db.visits.find_one() == {"_id": id, "type": "Visit", "firstDay": MIDNIGHT}


def test_aliases_are_stored_and_only_the_outer_id_is_renamed(db: zkv.Database) -> None:
    users, ada = db.collection("users", User, indexes=UNIQUE), User(email="a", friends=[User(id=ID, email="b")])
    users.insert_one(ada)
    assert users.find_one({"eMail": "a", "friends.email": "b", "friends.id": ID}) == ada
    assert users.raw.find_one({"friends.id": ID}, ["eMail"]) == {"_id": ada.id, "eMail": "a"}
    assert users.raw.index_information()["eMail_1"]["unique"]


def test_unions_roots_extras_and_serializers_of_pydantic_survive(db: zkv.Database) -> None:
    class Card(BaseModel):
        kind: Literal[State.PAID] = State.PAID
        at: datetime

    class Bill(BaseModel):
        kind: Literal[State.NEW] = State.NEW
        at: date

    class Account(BaseModel, extra="allow"):
        number: int = Field(alias="_id")
        payments: list[Annotated[Card | Bill, Field(discriminator="kind")]]
        days: RootModel[list[date]]
        share: Fraction

    payments = [Bill(at=DAY), Card(at="2026-05-01T00:00Z")]
    account = Account(_id=1, payments=payments, days=[DAY], share=Fraction(1, 3), more={"fee": Decimal(1)})
    accounts = db.collection("accounts", Account)
    accounts.insert_one(account)
    assert accounts.find_one({"number": 1, "days": DAY, "more.fee": 1, "payments.kind": State.NEW}) == account


@dataclass
class LongLine(Line):
    note: str


@pytest.mark.parametrize(
    ("annotation", "value", "message"),
    [
        (datetime, AT.replace(microsecond=1), 'has microseconds.*times="utc"'),
        (datetime, AT.astimezone(ZoneInfo("Europe/Madrid")), 'not in UTC.*times="utc"'),
        (datetime, MIDNIGHT, 'without a time zone.*times="naive"'),
        (Decimal, Decimal("1." + "1" * 34), "34 digits.*quantize"),
        (int, 2**63, "64 bits"),
        (Line, LongLine(1, DAY, "lost"), r"value \(LongLine\)"),
        (Any, DAY, r"value \(date\) as datetime"),
        (Any, {1: 2}, "a key of"),
        (Any, object(), "BSON has no type"),
    ],
)
def test_value_that_would_change_is_refused(db: zkv.Database, annotation: Any, value: Any, message: str) -> None:
    for model in models(value=annotation):
        things = db.collection("things", model)
        with pytest.raises(zkv.CodecError, match=message):
            things.insert_one(model(value=value))
        with pytest.raises(zkv.CodecError, match=message):
            things.replace_one({}, model(value=value), upsert=True)
        with pytest.raises(zkv.CodecError, match=message):
            things.update_one({}, {"$set": {"value": value}}, upsert=True)
    assert db.things.count_documents({}) == 0


def test_subclass_is_refused_and_private_attribute_is_not_stored(db: zkv.Database) -> None:
    class Session(BaseModel):
        _token: str = ""
        __hash__ = None

        def __eq__(self, other: object) -> bool:
            return True

    session = Session()
    session._token = "lost"
    db.collection("sessions", Session).insert_one(session)
    assert db.sessions.find_one({}, {"_id": 0}) == {}
    with pytest.raises(zkv.CodecError, match="would be read as Line"):
        db.collection("lines", Line).insert_many([Line(1, DAY), LongLine(2, DAY, "lost")])
    assert db.list_collection_names() == ["sessions"]


@pytest.mark.parametrize("model", models(at=datetime))
@pytest.mark.parametrize("times", ["utc", "naive"])
def test_times_can_be_converted_on_request(db: zkv.Database, model: Any, times: Any) -> None:
    kept = AT if times == "utc" else AT.replace(tzinfo=None)
    given = (AT.astimezone(ZoneInfo("Europe/Madrid")) if times == "utc" else kept) + timedelta(microseconds=999)
    events, event = db.collection("events", model, times=times), model(at=given)
    events.insert_one(event)
    assert events.update_one({"at": given}, {"$set": {"at": given}}) == (1, 0, None)
    assert (event.at, events.find_one().at) == (given, kept)


def test_bounds_with_microseconds_compare_as_in_python(db: zkv.Database) -> None:
    events = db.collection("events", model := models(at=datetime)[1])
    events.insert_one(model(AT))
    for bound in (AT + timedelta(microseconds=more) for more in (-1, 0, 1)):
        counts = [events.count_documents({"at": {name: bound}}) for name in ("$lt", "$lte", "$gt", "$gte")]
        assert counts == [bound > AT, bound >= AT, bound < AT, bound <= AT]


@pytest.mark.parametrize(
    "update",
    [
        {"$inc": {"credit": -6}},
        {"$set": {"credit": "seven"}},
        {"$min": {"email": "UPPER"}},
        {"$unset": {"email": 1}},
        {"$unset": {"credit": 1}},
        {"$push": {"tags": "a"}},
        {"$push": {"friends": {"credit": 1}}},
    ],
)
def test_update_must_leave_a_model_that_is_read_as_stored(db: zkv.Database, update: Any) -> None:
    users, ada = db.collection("users", User), User(id=ID, email="a", tags={"a"})
    users.insert_one(ada)
    for method in (users.update_one, users.update_many, users.find_one_and_update):
        for query in ({"id": ID}, {"email": "a"}):
            with pytest.raises(zkv.DocumentError, match="an invalid User") as caught:
                method(query, update)
            assert (caught.value.code, caught.value.effect) == (121, "none")
    assert users.find_one() == ada


def test_upsert_stores_defaults_and_older_documents_can_be_updated(db: zkv.Database) -> None:
    users = db.collection("users", User)
    id = users.update_one({"email": "a"}, {"$addToSet": {"tags": "x"}}, upsert=True).upserted_id
    assert users.find_one({"credit": 5}) == User(id=id, email="a", tags={"x"})
    users.raw.insert_one({"_id": ID, "eMail": "OLD"})
    assert users.update_one({"id": ID}, {"$set": {"credit": 1}}).modified_count == 1


def test_reads_validate_also_a_nested_model_of_another_library(db: zkv.Database) -> None:
    @pydantic.dataclasses.dataclass
    class Stock:
        count: NonNegativeInt

    db.things.insert_one({"_id": 1, "stock": {"count": -1}})
    for model in models(stock=Stock) + models(stock=dict[str, NonNegativeInt]):
        with pytest.raises(zkv.CodecError, match=r"shop\.things: the document 1 is not a valid.*greater than"):
            db.collection("things", model).find().to_list()


def test_mistakes_are_refused(db: zkv.Database) -> None:
    users = db.collection("users", User)
    for query in ({"emial": "a"}, {"id": ID, "_id": ID}, {"id": "x"}, {"tags": {"$in": [{"a", "b"}]}}, ID):
        with pytest.raises(zkv.CodecError, match="filter is invalid"):
            users.delete_many(query)
    with pytest.raises(zkv.UnsupportedArgument):
        users.find({}, projection=["email"])
    for options in ({"model": int}, {"indexes": ["a"]}, {"model": User, "indexes": "a"}, {"model": User, "times": UTC}):
        with pytest.raises(zkv.InvalidRequest):
            db.collection("users", **options)


def test_collection_is_still_the_name_of_a_collection(db: zkv.Database) -> None:
    db.collection.insert_one({"_id": 1})
    assert db["collection"].find_one() == db.collection("collection").find_one() == {"_id": 1}


def test_declared_index_holds_after_another_client_drops_the_collection() -> None:
    shop = Shop()
    users, other = database(shop).collection("users", User, indexes=UNIQUE), database(shop).users
    for _ in range(2):
        other.drop()
        with pytest.raises(zkv.DocumentError, match="E11000"):
            users.insert_many(User(email="a") for _ in range(2))
        assert other.count_documents({}) == 1


def test_duplicates_stop_writes_until_they_are_deleted(db: zkv.Database) -> None:
    db.collection("users", User).insert_many([User(email="a"), User(email="a")])
    users = db.collection("users", User, indexes=UNIQUE)
    for _ in range(2):
        with pytest.raises(zkv.DocumentError, match="declared indexes") as caught:
            users.insert_one(User(email="b"))
        assert caught.value.code_name == "CannotCreateIndex"
    users.delete_one({"email": "a"})
    users.ensure_indexes()
    users.insert_one(User(email="b"))
    assert users.distinct("email") == ["a", "b"]


def test_replacing_upsert_generates_an_id_of_the_model(db: zkv.Database) -> None:
    users = db.collection("users", User)
    id = users.replace_one({"email": "a"}, User(eMail="a"), upsert=True).upserted_id
    assert users.replace_one({"email": "a"}, User(eMail="a", credit=1), upsert=True).modified_count == 1
    assert users.find().to_list() == [User(id=id, eMail="a", credit=1)]
    assert users.replace_one({"id": UUID(int=1)}, User(eMail="b"), upsert=True).upserted_id == UUID(int=1)


@pytest.mark.parametrize("further", [{}, {"note": ""}])
def test_update_cannot_leave_a_derived_field_outdated(db: zkv.Database, further: dict[str, str]) -> None:
    @dataclass
    class Post:
        title: str
        slug: str = ""
        note: str = ""

        def __post_init__(self) -> None:
            self.slug = self.title.lower()

    posts = db.collection("posts", Post)
    posts.raw.insert_one({"title": "A", "slug": "a", **further})
    with pytest.raises(zkv.DocumentError, match=r"derives Post\.slug"):
        posts.update_one({}, {"$set": {"title": "B"}})
    posts.update_one({}, {"$set": {"title": "B", "slug": "b"}})
    assert posts.find_one({"slug": "b"}) == Post("B")


@pytest.mark.parametrize(("alias", "text"), [("b", "under one name"), ("a.count", "a path cannot name")])
def test_alias_that_a_filter_cannot_reach_is_refused(db: zkv.Database, alias: str, text: str) -> None:
    class Counts(BaseModel):
        a: int = Field(serialization_alias=alias)
        b: int

    with pytest.raises(zkv.InvalidRequest if alias == "b" else zkv.CodecError, match=text):
        db.collection("counts", Counts).find_one({"a": 0})


@pytest.mark.parametrize("id", [1, "a", "é", ID, OWNER, DAY])
def test_find_one_by_id_takes_one_request_and_validates_its_model(id: Any) -> None:
    shop, model = Shop(), msgspec.defstruct("Counter", [("id", type(id)), ("n", int, 0)])
    counters = database(shop).collection("counters", model)
    counters.insert_one(model(id=id))
    assert counters.find_one({"id": id}) == model(id=id)
    assert shop.requests_of(lambda: counters.find_one({"id": id})) == 1
    counters.raw.update_one({}, {"$set": {"n": "many"}})
    with pytest.raises(zkv.CodecError, match="is not a valid Counter"):
        counters.find_one({"id": id})
    database(shop).counters.drop()
    assert counters.find_one({"id": id}) is None
