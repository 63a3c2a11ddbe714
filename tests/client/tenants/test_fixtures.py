"""The fixture `zkv_client` removes the tenants of earlier tests, and what the apps of a project know about them."""

import pytest

import zkv

pytestmark = pytest.mark.cluster
app = zkv.App("fixtures", timeout_s=30)
invoices = app.collection("invoices", per_tenant=True, indexes=[zkv.Index("number", unique=True)])


@app.memoize(ttl_s=600, per_tenant=True)
def total() -> int:
    return sum(one["amount"] for one in invoices.find())


@pytest.fixture
def acme(zkv_client):
    assert list(app.tenants) == []
    with app.tenant("acme"):
        with pytest.raises(zkv.NoSuchTenant):
            total()
        assert app.tenants.create("acme")
        yield


@pytest.mark.parametrize("amount", [1, 2])
def test_each_test_begins_without_tenants(acme, amount):
    invoices.insert_one({"number": 1, "amount": amount})
    with pytest.raises(zkv.DocumentError, match="duplicate key"):
        invoices.insert_one({"number": 1})
    assert total() == amount
