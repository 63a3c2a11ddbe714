"""What the documents of a tenant cost in requests, and to which tenant a block's transactions bind it (rule 101)."""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import pytest

import zkv
from zkv.core.client.request import CommitRequest
from zkv.core.formats import apps, tenants
from zkv.documents.store.layout.collection import Namespace

pytestmark = pytest.mark.cluster


@dataclass
class Invoice:
    id: int
    number: int
    state: str = "open"


def invoices_of(app: zkv.App) -> Any:
    return app.collection("invoices", Invoice, per_tenant=True, indexes=[zkv.Index("number", unique=True), "state"])


@pytest.fixture
def sent(monkeypatch: pytest.MonkeyPatch) -> list[Any]:
    usual, requests = zkv.Client.ask, []

    def ask(client: zkv.Client, request: Any, **options: Any) -> Any:
        requests.append(request)
        return usual(client, request, **options)

    monkeypatch.setattr(zkv.Client, "ask", ask)
    return requests


@pytest.fixture
def other(app: zkv.App, sent: list[Any]) -> Iterator[zkv.App]:
    """The app in another process, which has used only the tenant `b`."""
    for name in "ab":
        with app.tenant(name):
            invoices_of(app).insert_one(Invoice(1, 7))
    other = zkv.App("billing", timeout_s=30)
    with other.tenant("b"):
        invoices_of(other).find({}).to_list()
    yield other
    other.client.close()


@pytest.mark.parametrize("filter", [{}, {"id": 1}, {"state": "open"}])
def test_the_first_page_of_a_tenant_needs_two_further_round_trips(other, sent, filter):
    invoices, counts = invoices_of(other), []
    for _ in range(2):
        sent.clear()
        with other.tenant("a"):
            assert invoices.find(filter, limit=20).to_list() == [Invoice(1, 7)]
        counts.append(len(sent))
    assert counts == ([5, 3] if "state" in filter else [3, 1])


def test_a_warm_transaction_is_one_request_in_one_partition_beside_many_tenants(other, sent):
    invoices = invoices_of(other)
    with other.tenant("b"):
        invoices.insert_one(Invoice(2, 8))
    catalogue = other.client.documents("billing")._scope.client_store()._state.catalogue
    cached = catalogue.known(Namespace("billing:b", "invoices"))
    for number in range(20_000):
        catalogue.remember(cached._replace(namespace=Namespace(f"billing:{number}", "invoices")))
    sent.clear()
    with other.tenant("b"):
        other.transact(lambda txn: invoices.within(txn).insert_one(Invoice(3, 9)))
    [commit] = sent
    assert isinstance(commit, CommitRequest)
    assert {apps.partition_of(one.key) for _, one in commit.items} == {tenants.partition_of("billing", "b")}


@pytest.mark.parametrize("writes", [False, True])
def test_a_transaction_passes_an_outdated_cache_and_binds_its_block(app, other, writes):
    invoices = invoices_of(other)

    def work(txn: zkv.Transaction) -> None:
        if writes:
            invoices.within(txn).insert_one(Invoice(1, 7))
        else:
            assert invoices.within(txn).find_one({"id": 1}) is None

    def replace() -> None:
        app.tenants.drop("b")
        app.tenants.create("b")

    replace()
    with other.tenant("b"):
        other.transact(work)
        replace()
        with pytest.raises(zkv.NoSuchTenant, match="dropped or restored"):
            other.transact(work)
    with other.tenant("b"):
        assert invoices.count_documents({}) == 0
        app.tenants.drop("b")
    with other.tenant("b"), pytest.raises(zkv.NoSuchTenant, match="has no tenant"):
        other.transact(work)
