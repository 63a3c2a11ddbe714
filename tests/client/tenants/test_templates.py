"""A tenant's collection has its declared indexes and rules, whoever writes first (rule 102)."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any, Literal

import pytest

import zkv
from zkv.client.documents.blocking import run
from zkv.documents.errors import Code
from zkv.documents.store.layout.collection import Namespace

pytestmark = pytest.mark.cluster
Program = Callable[..., zkv.App]
UNIQUE = [zkv.Index("email", unique=True), zkv.Index("phone", unique=True)]
ADA = {"email": "ada", "kind": "person"}


@dataclass
class Contact:
    email: str
    phone: str | None = None
    kind: Literal["person"] = "person"


@pytest.fixture
def program(app: zkv.App) -> Iterator[Program]:
    """Starts a release with these indexes."""
    opened: list[zkv.App] = []

    def start(indexes: Any = UNIQUE) -> zkv.App:
        opened.append(zkv.App("billing", timeout_s=30))
        opened[-1].collection("contacts", Contact, per_tenant=True, indexes=indexes, tag="kind")
        return opened[-1]

    yield start
    for one in opened:
        one.client.close()


def command(app: zkv.App, name: str, *arguments: Any) -> None:
    run(app.client.ask, getattr(app.client.documents("billing")._scope.store(), name)(*arguments))


def by_output(app: zkv.App) -> None:
    app.client.documents("billing:a").staged.insert_one(dict(ADA))
    app.client.documents("billing:a").staged.aggregate([{"$out": "contacts"}]).to_list()


def in_transaction(app: zkv.App) -> None:
    with app.client.transaction() as txn:
        app.client.documents("billing:a").contacts.within(txn).insert_one(dict(ADA))


def by_plain_handle(app: zkv.App) -> None:
    with app.tenant("a"):
        app.collection("contacts", per_tenant=True).insert_one(dict(ADA))


def by_model_without_indexes(app: zkv.App) -> None:
    with app.tenant("a"):
        app.collection("contacts", Contact, per_tenant=True, tag="kind").insert_one(Contact("ada"))


FIRST_WRITES: dict[str, Callable[[zkv.App], object]] = {
    "insert": lambda app: app.client.documents("billing:a").contacts.insert_one(dict(ADA)),
    "upsert": lambda app: app.client.documents("billing:a").contacts.replace_one(ADA, ADA, upsert=True),
    "index": lambda app: app.client.documents("billing:a").contacts.create_index("other"),
    "create": lambda app: command(app, "create_collection", Namespace("billing:a", "contacts"), {}),
    "collation": lambda app: command(
        app, "create_collection", Namespace("billing:a", "contacts"), {"collation": {"locale": "en", "strength": 2}}
    ),
    **{one.__name__: one for one in (by_output, in_transaction, by_plain_handle, by_model_without_indexes)},
}


def indexes_of(app: zkv.App, tenant: str) -> list[str]:
    contacts = app.client.documents(f"billing:{tenant}").contacts
    contacts.insert_one(dict(ADA))
    return list(contacts.index_information())[1:]


@pytest.mark.parametrize("first", FIRST_WRITES)
def test_each_first_writer_gets_the_declared_rules(app: zkv.App, program: Program, first: str) -> None:
    own = program()
    own.migrate()
    FIRST_WRITES[first](app)
    plain = app.client.documents("billing:a").contacts
    plain.replace_one(ADA, ADA, upsert=True)
    with pytest.raises(zkv.DocumentError) as caught:
        plain.insert_one(ADA | {"phone": "1"})
    assert caught.value.code == Code.DuplicateKey
    plain.insert_one(ADA | {"email": "second without a phone"})
    with own.tenant("a"):
        contacts = own.collection("contacts", Contact, per_tenant=True, indexes=UNIQUE, tag="kind")
        contacts.insert_one(Contact("bob"))
        assert contacts.count_documents({}) == 3
    assert not own.migrate(check=True).problems


def test_without_a_migration_a_signup_or_a_first_write_declares_them(app: zkv.App, program: Program) -> None:
    program(UNIQUE[:1]).tenants.create("c")
    assert indexes_of(app, "c") == ["email_1"]
    with (later := program()).tenant("a"):
        later.collection("contacts", Contact, per_tenant=True, indexes=UNIQUE, tag="kind").insert_one(Contact("ada"))
    assert indexes_of(app, "b") == ["email_1", "phone_1"]


def test_the_old_release_does_not_bring_back_what_a_migration_has_changed(app: zkv.App, program: Program) -> None:
    program().migrate()
    program(["email"]).migrate(prune=True)
    program().tenants.create("c")
    assert indexes_of(app, "c") == ["email_1"]
    app.client.documents("billing:c").contacts.insert_one(dict(ADA))


def test_a_rename_needs_the_declared_indexes(app: zkv.App, program: Program) -> None:
    program(UNIQUE[:1]).migrate()
    staged = app.client.documents("billing:a").staged
    staged.insert_one(dict(ADA))
    names = Namespace("billing:a", "staged"), Namespace("billing:a", "contacts")
    with pytest.raises(zkv.DocumentError, match=r"lacks the index email_1.*\$out"):
        command(app, "rename_collection", *names)
    staged.create_index("email", unique=True)
    command(app, "rename_collection", *names)
    assert app.client.documents("billing:a").list_collection_names() == ["contacts"]
