"""A snapshot source hands out the collections of its scope as they were at its first request."""

from datetime import datetime
from typing import Any

import bson
import pytest

from tests.documents.store.tenant_shop import APP, INVOICES, TenantShop, invoices_of
from zkv.documents.store.catalogue.expiry import Expiry
from zkv.documents.store.following.batches import Progress, Scope
from zkv.documents.store.following.expiry_times import expiry_times
from zkv.documents.store.following.snapshot_source import SnapshotSource
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.collection import Namespace
from zkv.errors import InvalidRequest
from zkv.lab.loads.tenants.copy import Copy

pytestmark = pytest.mark.rule(112, 114)

PLANS = Namespace(APP, "plans")


def filled() -> TenantShop:
    shop = TenantShop()
    shop.create("acme2")
    shop.create("empty")
    shop.run(shop.client.insert(INVOICES, [{"_id": number} for number in range(7)]))
    shop.run(shop.client.insert(invoices_of("acme2"), [{"_id": 0, "text": "x" * 2_000_000}]))
    shop.run(shop.client.insert(PLANS, [{"_id": "gold"}]))
    return shop


def loaded(shop: TenantShop, scope: Scope, **names: bool) -> Copy:
    copy = Copy(SnapshotSource(shop.client, scope))
    for name, per_tenant in names.items():
        copy.source.need(name, per_tenant=per_tenant)
    shop.run(copy.refresh())
    return copy


def test_a_tenant_has_only_its_own_documents_beside_the_shared_ones() -> None:
    copy = loaded(filled(), Scope(APP, "acme"), invoices=True, plans=False, absent=True)
    assert copy.documents("invoices") == {"acme": [{"_id": number} for number in range(7)]}
    assert copy.documents("plans") == {None: [{"_id": "gold"}]}
    assert (copy.documents("absent"), copy.tenants) == ({}, {})


def test_batches_of_all_tenants_show_the_first_moment_and_count_their_progress(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "COPY_BATCH_ROWS", 4)
    monkeypatch.setattr(limits, "PAGE_ROWS", 2)
    shop = filled()
    source = SnapshotSource(shop.client, Scope(APP, all_tenants=True))
    source.need("invoices", per_tenant=True)
    copy = Copy(source)
    assert copy.apply(shop.run(source.next_batch())) is None
    assert source.progress.documents < source.progress.total == 8
    shop.drop("acme")
    shop.run(copy.refresh())
    assert {name: len(some) for name, some in copy.documents("invoices").items()} == {"acme": 7, "acme2": 1}
    assert len(copy.documents("invoices")["acme2"][0]["text"]) == 2_000_000
    assert copy.tenants == {"acme": False, "acme2": False, "empty": False}
    assert source.progress == Progress(8, 8)
    shop.run(source.close())
    assert not shop.memory.snapshots


@pytest.mark.parametrize(("name", "per_tenant"), [("plans", True), ("invoices", False)])
def test_a_name_with_the_other_placement_is_refused(name: str, per_tenant: bool) -> None:
    with pytest.raises(InvalidRequest, match="per_tenant"):
        loaded(filled(), Scope(APP, "acme"), **{name: per_tenant})


@pytest.mark.parametrize("further", [{}, {"partialFilterExpression": {"state": "open"}}])
def test_a_document_expires_when_reads_begin_to_hide_it(further: dict[str, Any]) -> None:
    shop = TenantShop()
    shop.run(
        shop.client.create_indexes(PLANS, [{"key": {"a.at": 1}, "name": "at", "expireAfterSeconds": 5, **further}])
    )
    collection = shop.run(shop.client.current(PLANS))
    assert collection is not None
    early, late = datetime(2020, 1, 1), datetime(2030, 1, 1)
    values = [early, [late, early, 1], [[early]], [], None, "2020", 7, bson.Timestamp(1, 1), bson.DatetimeMS(2**60)]
    shapes = [*[{"at": value} for value in values], [{"at": late}, {"at": [early]}], [[{"at": early}]], 1]
    documents = [{"a": shape, "state": state} for shape in shapes for state in ("open", "paid")]
    times = expiry_times(collection, [bson.encode(one) for one in documents])
    assert times is not None
    for document, ms in zip(documents, times, strict=True):
        assert not Expiry(collection, 2**61 if ms is None else ms - 1).has(document)
        assert ms is None or Expiry(collection, ms).has(document)
