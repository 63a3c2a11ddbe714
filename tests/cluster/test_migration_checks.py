"""`zkv migrate --check` reports the declarations and stored documents for which an app's calls will be refused."""

from collections.abc import Callable, Iterator
from contextlib import closing
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from typing import Annotated, Any, Literal
from uuid import UUID, uuid4

import pytest
from pydantic import (
    AfterValidator,
    AliasChoices,
    AliasPath,
    BaseModel,
    ConfigDict,
    Field,
    create_model,
    model_validator,
    validate_call,
)

import zkv

pytestmark = pytest.mark.cluster
TTL = zkv.Index("at", expireAfterSeconds=60)
ROME = {"city": "Rome", "lat": 41.9}


@dataclass
class User:
    id: int
    name: str = ""


@dataclass
class Admin(User):
    role: Literal["admin"] = "admin"
    at: datetime | None = None


@dataclass
class Account:
    id: int
    password: str
    name: str = ""


@dataclass
class Login:
    id: int
    at: datetime


@dataclass
class WithToken(User):
    token: UUID = field(default_factory=uuid4)


@dataclass
class WithTokenAndLevel(WithToken):
    level: int = 0


class Address(BaseModel):
    city: str


class ByPythonName(BaseModel):
    town: str = Field(alias="city")

    @model_validator(mode="before")
    @classmethod
    def strip(cls, data: Any) -> Any:
        return data | {"town": data["town"].strip()}


class OwnInit(BaseModel):
    town: str = Field("", validation_alias=AliasPath("address", "city"))

    def __init__(self, **data: Any) -> None:
        super().__init__(**data)


Renamed = create_model("Renamed", town=(str, Field(validation_alias=AliasChoices("town", "city"))))
Strict = create_model("Strict", __config__=ConfigDict(extra="forbid"), id=int)
Lower = create_model("Lower", name=Annotated[str, AfterValidator(str.lower)])
Crossed = create_model("Crossed", a=int, b=(int, Field(validation_alias="a")))


@pytest.fixture
def app(zkv_client: zkv.Client) -> Iterator[zkv.App]:
    app = zkv.App("desk", timeout_s=30)
    with closing(app.client):
        yield app


def store(app: zkv.App, *documents: dict[str, Any]) -> None:
    app.client.documents("desk").things.insert_many([{"_id": id, **one} for id, one in enumerate(documents)])


def findings(report: zkv.MigrationReport) -> str:
    lists = {"pending": report.steps, "problem": report.problems, "warning": report.warnings}
    return "\n".join(f"{label}: {one}" for label, found in lists.items() for one in found)


@pytest.mark.parametrize("per_tenant", [False, True], ids=["shared", "without any tenant"])
def test_refused_declarations_are_all_listed(app: zkv.App, *, per_tenant: bool) -> None:
    def declare(name: str, *models: Any, **options: Any) -> None:
        for model in models:
            app.collection(name, model, per_tenant=per_tenant, **options)

    declare("literals", User, Admin)
    declare("pets", Account, Login)
    declare("renamed", Address, Renamed)
    with pytest.raises(zkv.CodecError, match="other kinds"):
        declare("visits", Admin, tag="role", indexes=[TTL])
    with pytest.raises(zkv.CodecError, match="not a valid str"):
        declare("typo", User, indexes=[zkv.Index("id", name="some", partialFilterExpression={"name": 123})])
    declare("sound", User)
    details = {one.subject: one.detail for one in app.migrate(check=True).problems}
    expected = {"literals": "two kinds", "pets": "has all fields", "renamed": "different names"}
    assert details.keys() == expected.keys()
    assert {name: details[name] for name, text in expected.items() if text not in details[name]} == {}


def price(item: str) -> int:
    return len(item)


@pytest.mark.parametrize(
    ("declare", "error", "text"),
    [
        (lambda app: app.collection("things", Crossed), zkv.InvalidRequest, "AliasChoices"),
        (lambda app: app.collection("things", OwnInit), zkv.InvalidRequest, "validate_by_name"),
        (lambda app: app.memoize(ttl_s=1)(validate_call(price)), zkv.InvalidRequest, "its wrapper captures"),
    ],
)
def test_import_of_the_module_fails(declare: Callable[[zkv.App], object], error: Any, text: str) -> None:
    with pytest.raises(error, match=text):
        declare(zkv.App("desk"))


@pytest.mark.parametrize(
    ("models", "options", "stored", "text"),
    [
        ([Admin], {"tag": "role"}, {"role": "admin"}, "pending: things: record the tag `role`"),
        ([Renamed], {}, {"city": "Rome"}, "problem: things: `city` must become `town`"),
        ([Strict], {}, {"name": "Ann"}, "problem: things: no valid Strict"),
        ([ByPythonName], {}, {"city": "Rome"}, "problem: things: no valid ByPythonName"),
        ([WithToken], {}, {"name": "Ann"}, "pending: things: store in the model's form"),
        ([WithToken, WithTokenAndLevel], {}, {"name": "Ann"}, "problem: things: WithToken cannot read a document"),
        ([Lower], {}, {"name": "Ann"}, "problem: things: a read changes the stored value of Lower.name"),
        ([User], {"indexes": ["name"]}, {"name": "Ann"}, "pending: things: build the index name_1"),
    ],
)
def test_stored_document_fails_the_check(app: zkv.App, models: Any, options: Any, stored: Any, text: str) -> None:
    store(app, stored)
    for model in models:
        app.collection("things", model, **options)
    report = app.migrate(check=True)
    assert text in findings(report)
    assert not report.passed


def test_backfill_that_skips_a_default_fails_the_check(app: zkv.App) -> None:
    store(app, {"name": ""})
    app.collection("things", User).migration({"name": None})(lambda user: user.update(name="unknown"))
    assert "skips documents in which name has its default" in findings(app.migrate(check=True))


def test_text_index_that_reads_the_language_is_pending(app: zkv.App) -> None:
    store(app, {"name": "Ann"})
    app.client.documents("desk").things.create_index([("name", "text")])
    app.collection("things", User, indexes=[zkv.Index([("name", "text")])])
    assert "pending: things: replace the index name_text" in findings(app.migrate(check=True))


@pytest.mark.parametrize(
    ("kind", "stored", "place", "is_refused"),
    [
        (Address, ROME, None, True),
        (list[Address], [ROME], 0, True),
        (dict[str, Address], {"home": ROME}, "home", True),
        (Address | None, ROME, None, True),
        (Address, {"city": "Rome"}, None, False),
        (create_model("Place", id=int, city=str), ROME | {"id": 1}, None, False),
        (create_model("Open", __config__=ConfigDict(extra="allow"), city=str), ROME, None, False),
        (dict[str, Any], ROME, None, False),
    ],
)
def test_warning_names_the_objects_that_a_save_refuses(
    app: zkv.App, kind: Any, stored: Any, place: Any, *, is_refused: bool
) -> None:
    store(app, {"address": stored})
    things = app.collection("things", create_model("Person", id=int, address=kind))
    report = app.migrate(check=True)
    assert report.passed
    assert [(one.examples, "`lat`" in one.detail) for one in report.warnings] == [(["0"], True)] * is_refused
    person: Any = things.find_one({"id": 0})
    address = person.address if place is None else person.address[place]
    (address if isinstance(address, dict) else vars(address))["city"] = "Oslo"
    if is_refused:
        with pytest.raises(zkv.DocumentError, match="undeclared field `lat`"):
            things.replace_one({"id": 0}, person)
    else:
        assert things.replace_one({"id": 0}, person).modified_count == 1


def test_warning_names_the_documents_that_a_smaller_model_does_not_replace(app: zkv.App) -> None:
    store(app, {"name": "Ann"}, {"name": "Bo", "password": "x7"})
    users, _ = app.collection("things", User), app.collection("things", Account)
    [warning] = app.migrate(check=True).warnings
    assert (warning.what.split(" is ")[0], warning.examples) == ("`replace_one` through User", ["1"])
    users.replace_one({"id": 0}, User(0, "Ada"))
    with pytest.raises(zkv.DocumentError, match="password"):
        users.replace_one({"id": 1}, User(1, "Ben"))


@pytest.mark.parametrize(("times", "count"), [("naive", 1), ("utc", 0)])
def test_problem_names_an_undeclared_ttl_index_on_a_naive_field(app: zkv.App, times: Any, count: int) -> None:
    store(app, {"at": datetime(2200, 1, 1, tzinfo=UTC)})
    logins = app.collection("things", Login, times=times)
    for path in ("at", "unknown"):
        logins.raw.create_index(path, expireAfterSeconds=60)
    problems = [one.what for one in app.migrate(check=True).problems]
    assert problems == ["the TTL index at_1 would take a naive time for UTC"] * count


def test_warning_names_the_expired_documents_of_each_tenant_that_nothing_deletes(app: zkv.App) -> None:
    logins, now = app.collection("logins", Login, per_tenant=True, indexes=[TTL]), datetime.now(UTC)
    app.tenants.create("acme")
    with app.tenant("acme"):
        logins.ensure_indexes()
        ages = (timedelta(0), timedelta(minutes=5), timedelta(days=30))
        logins.raw.insert_many([{"_id": id, "at": now - age} for id, age in enumerate(ages)])
    [warning] = app.migrate(check=True).warnings
    assert (warning.kind, warning.examples, warning.tenants) == ("calls", ["2"], ["acme"])
