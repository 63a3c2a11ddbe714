"""The first writes of a tenant create its collections (rule 102)."""

from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime
from decimal import Decimal
from threading import Barrier
from typing import Any
from uuid import UUID, uuid4

import pytest

import zkv
from zkv.client.models import methods
from zkv.documents.store.catalogue import placements
from zkv.testing.single_node import SingleNode

pytestmark = pytest.mark.cluster


@dataclass
class Invoice:
    number: int
    id: UUID = field(default_factory=uuid4)
    customer: UUID = field(default_factory=uuid4)
    total: Decimal = Decimal("9.50")
    made: datetime = datetime(2027, 1, 1, tzinfo=UTC)
    state: str = "open"


@dataclass
class User:
    email: str
    phone: str | None = None


INDEXES = [zkv.Index("number", unique=True), zkv.Index([("state", 1), ("made", -1)]), "customer"]
UNIQUE = [zkv.Index("email", unique=True), zkv.Index("phone", unique=True)]


def in_block(app: zkv.App, run: Callable[[zkv.Transaction], object]) -> None:
    with app.client.transaction() as txn:
        run(txn)


TRANSACTIONS = pytest.mark.parametrize("transact", [zkv.App.transact, in_block])


@contextmanager
def costs(app: zkv.App, monkeypatch: pytest.MonkeyPatch) -> Iterator[dict[str, int]]:
    def entries() -> int:
        nodes = app.client.status().values()
        return max(sum(one.get("committed", 0) for one in node["shards"].values()) for node in nodes)

    def ask(client: zkv.Client, *args: Any, **options: Any) -> Any:
        counts["requests"] += client is app.client  # a thread of an earlier test can still use another client
        return usual(client, *args, **options)

    usual, counts = zkv.Client.ask, {"requests": 0, "entries": -entries()}
    with monkeypatch.context() as patch:
        patch.setattr(zkv.Client, "ask", ask)
        yield counts
    counts["entries"] += entries()


@pytest.fixture(scope="module")
def quiet_node() -> Iterator[SingleNode]:
    """The shared node can still write log entries for earlier tests."""
    with SingleNode() as node:
        yield node


@pytest.mark.parametrize("way", ["alone", "together", "signup"])
def test_a_new_tenant_with_five_collections_is_cheap(quiet_node, request, monkeypatch, way):
    app = zkv.App(way, quiet_node.address, timeout_s=30)
    request.addfinalizer(app.client.close)
    app.tenants.create("first")
    collections = [app.collection(name, Invoice, per_tenant=True, indexes=INDEXES) for name in "abcde"]
    monkeypatch.setattr(placements, "TRUSTED_MS", 10**9)
    with app.tenant("first"):
        for one in collections:
            one.insert_one(Invoice(1))  # records the placement

    def write(txn: zkv.Transaction) -> None:
        if way == "signup":
            app.tenants.within(txn).create("new")
        for one in collections:
            one.within(txn).insert_one(Invoice(1))

    with costs(app, monkeypatch) as counts, app.tenant("new"):
        if way != "signup":
            app.tenants.create("new")
        if way == "alone":
            for one in collections:
                one.insert_one(Invoice(1))
        else:
            app.transact(write)
    assert 0 < counts["requests"] <= 15
    assert 0 < counts["entries"] <= 8
    with app.tenant("new"):
        for one in collections:
            assert len(one.raw.index_information()) == 4
            with pytest.raises(zkv.DocumentError, match="duplicate"):
                one.insert_one(Invoice(1))


@TRANSACTIONS
@pytest.mark.parametrize("had_namesake", [False, True])
def test_a_signup_creates_the_tenant_and_its_first_users_or_nothing(app, transact, had_namesake):
    users = app.collection("users", User, per_tenant=True, indexes=UNIQUE)
    if had_namesake:
        app.tenants.create("new")
        with app.tenant("new"):
            users.insert_many([User("a", "1"), User("old", "2")])
            users.insert_one(User("older", "3"))
        app.tenants.drop("new")

    def sign_up(txn: zkv.Transaction, *emails: str) -> None:
        app.tenants.within(txn).create("new")
        with app.tenant("new"):
            assert users.within(txn).find_one({"email": "a"}) is None
            for email in emails:
                users.within(txn).insert_one(User(email))
            assert users.within(txn).count_documents({"phone": None}) == len(emails)

    with pytest.raises(zkv.DocumentError, match="duplicate"):
        transact(app, lambda txn: sign_up(txn, "a", "a"))
    assert "new" not in app.tenants
    transact(app, lambda txn: sign_up(txn, "a", "b"))
    with app.tenant("new"):
        assert users.distinct("email") == ["a", "b"]
        with pytest.raises(zkv.DocumentError, match="duplicate"):
            users.insert_one(User("b"))


@pytest.mark.parametrize("emails", ["ab", "aa"])
def test_a_signup_indexes_what_it_has_written_through_raw(app, emails):
    users = app.collection("users", User, per_tenant=True, indexes=UNIQUE[:1])

    def sign_up(txn: zkv.Transaction) -> None:
        app.tenants.within(txn).create("new")
        users.raw.within(txn).insert_many([{"email": one} for one in emails])
        users.within(txn).insert_one(User("a"))

    with app.tenant("new"), pytest.raises(zkv.DocumentError, match="duplicate"):
        app.transact(sign_up)


@TRANSACTIONS
@pytest.mark.parametrize("emails", ["ab", "aa"])
def test_two_transactions_that_race_for_the_first_write_share_the_unique_index(app, transact, emails):
    both_have_written = Barrier(2)

    def run(email: str) -> None:
        own, is_first = zkv.App("billing", timeout_s=30), [True]
        users = own.collection("users", User, per_tenant=True, indexes=UNIQUE[:1])

        def insert(txn: zkv.Transaction) -> None:
            users.within(txn).insert_one(User(email))
            if is_first and is_first.pop():
                both_have_written.wait(30)

        with own.client, own.tenant("a"), suppress(*([zkv.DocumentError] if emails == "aa" else [])):
            transact(own, insert)

    with ThreadPoolExecutor(2) as threads:
        list(threads.map(run, emails))
    with app.tenant("a"):
        assert sorted(one["email"] for one in app.collection("users", per_tenant=True).find()) == sorted(set(emails))


@pytest.mark.interpreted
def test_tenants_with_the_same_indexes_share_the_search_for_lacking_guard_indexes(app, monkeypatch) -> None:
    def write(invoices: Any, tenant: str, number: int) -> None:
        with app.tenant(tenant):
            invoices.find_one()
            invoices.insert_one(Invoice(number))

    first = app.collection("invoices", Invoice, per_tenant=True, indexes=INDEXES)
    app.tenants.create("c")
    for tenant in "abc":
        write(first, tenant, 1)
    with app.tenant("c"):
        first.raw.create_index("total", sparse=True)
    searched, usual = [], methods.postpone_usual
    monkeypatch.setattr(methods, "postpone_usual", lambda form, one: searched.append(one) or usual(form, one))
    with zkv.connect() as client:
        second = client.app(app.name).collection("invoices", Invoice, per_tenant=True, indexes=INDEXES)
        counts = [write(second, tenant, 2) or len(searched) for tenant in "abc"]
    assert counts == [1, 1, 2]
