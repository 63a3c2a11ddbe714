"""pymongo and an app share the collections of a tenant."""

from urllib.parse import urlsplit

import pymongo
import pytest
from pymongo.errors import DuplicateKeyError, OperationFailure

from zkv.core.formats.tenant_spellings import shown_database
from zkv.documents.errors import Code
from zkv.documents.store.catalogue.placements import record_key
from zkv.testing import Cluster

pytestmark = [pytest.mark.cluster, pytest.mark.release]


def test_a_driver_uses_a_tenant_as_a_database():
    with (
        Cluster(nodes=1, gateways=1) as cluster,
        pymongo.MongoClient(cluster.mongo_uri) as driver,
        cluster.client() as client,
    ):
        app = client.app("billing")
        app.tenants.create("acme.com")
        invoices, acme = app.collection("invoices", per_tenant=True), driver["billing:acme%2Ecom"]
        driver.billing.plans.insert_one({"_id": "gold"})
        acme.invoices.create_index("number", unique=True)
        with driver.start_session() as session, session.start_transaction():
            acme.invoices.insert_one({"_id": 1, "number": 7, "plan": "gold"}, session=session)
            acme.payments.insert_one({"invoice": 1}, session=session)
        assert all(client.get(record_key("billing", name), table="documents") for name in ("invoices", "payments"))
        with pytest.raises(DuplicateKeyError):
            acme.invoices.insert_one({"number": 7})
        acme.invoices.update_one({"number": 7}, {"$set": {"paid": True}})
        with app.tenant("acme.com"):
            assert invoices.find_one({"number": 7})["paid"]
        app.tenants.create("acme")
        assert acme.invoices.insert_many([{"number": number} for number in (8, 9)]).acknowledged
        address = urlsplit(cluster.mongo_uri)._replace(path="/" + shown_database("billing", "acme.com")).geturl()
        with pymongo.MongoClient(address) as by_address:
            portable = by_address.get_default_database()
            assert [one["number"] for one in portable.invoices.find(sort=[("number", 1)], batch_size=2)] == [7, 8, 9]
            asked = ["dbStats", "listCollections", {"find": "invoices"}, {"explain": {"find": "invoices"}}]
            replies = [acme.command(one) for one in (*asked, {"collStats": "invoices"}, {"listIndexes": "invoices"})]
            with pytest.raises(OperationFailure) as caught:
                acme.invoices.insert_one({"_id": 1})
            replies.append(caught.value.details)
            for reply in replies:  # a user may copy the name into a connection string
                assert portable.name in str(reply)
                assert f"{acme.name}." not in str(reply)
            assert len(list(acme.invoices.find(batch_size=2))) == 3
            portable.invoices.rename("renamed")
            assert client.get(record_key("billing", "renamed"), table="documents")
            assert portable.renamed.delete_many({"number": {"$gt": 7}}).deleted_count == 2
            portable.renamed.rename("invoices")
        app.tenants.drop("acme")
        join = {"from": {"db": "billing", "coll": "plans"}, "localField": "plan", "foreignField": "_id", "as": "plan"}
        assert acme.invoices.aggregate([{"$lookup": join}]).next()["plan"] == [{"_id": "gold"}]
        assert acme.list_collection_names() == ["invoices", "payments"]
        assert acme.command("dbStats")["objects"] == 2
        assert driver.list_database_names() == ["billing", portable.name]
        with acme.watch() as changes:
            driver.drop_database(acme.name)
            assert [one["operationType"] for one in changes] == ["drop", "drop", "dropDatabase", "invalidate"]
        assert acme.list_collection_names() == []
        app.tenants.drop("acme.com")
        for call in (acme.list_collection_names, acme.invoices.list_indexes, acme.invoices.find_one):
            with pytest.raises(OperationFailure) as caught:
                call()
            assert caught.value.code == Code.NoSuchTenant
