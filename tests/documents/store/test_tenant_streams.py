"""Change streams of a tenant, and tenants in the stream of the cluster."""

import bson
import pytest

from tests.documents.store.change_streams import all_events, kinds, watch
from tests.documents.store.tenant_shop import APP, INVOICES, TenantShop, invoices_of
from zkv.core.formats.apps import app_of
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.change_streams import merged_feed, time_order
from zkv.documents.store.change_streams.resume_tokens import parse_token
from zkv.documents.store.change_streams.stream import ChangeStream
from zkv.documents.store.layout.collection import Namespace
from zkv.errors import NoSuchTenant

ACME = INVOICES.database
PLANS = Namespace(APP, "plans")


def insert(shop: TenantShop, namespace: Namespace, identity: object) -> None:
    shop.run(shop.client.insert(namespace, [{"_id": identity}]))


@pytest.mark.parametrize("exists", [True, False])
@pytest.mark.parametrize("collection", ["invoices", ""])
def test_a_stream_of_a_tenant_has_only_its_changes(collection, exists):
    shop = TenantShop()
    shop.create("other")
    if exists:
        insert(shop, INVOICES, 0)
    stream = watch(shop, database=ACME, collection=collection)
    shop.wait(5)
    start = bson.Timestamp(shop.now_ms // 1_000, 0)
    shop.wait(5)
    for namespace, identity in ((INVOICES, 1), (invoices_of("other"), 8), (PLANS, 9), (INVOICES, 2)):
        insert(shop, namespace, identity)
    found = all_events(shop, stream)
    assert kinds(found) == [("insert", 1), ("insert", 2)]
    assert found[0]["ns"] == {"db": ACME, "coll": "invoices"}
    for options, expected in (({"resumeAfter": found[0]["_id"]}, found[1:]), ({"startAtOperationTime": start}, found)):
        assert kinds(all_events(shop, watch(shop, database=ACME, collection=collection, **options))) == kinds(expected)
    shop.run(shop.client.drop_database(ACME))
    ending = ["drop", "invalidate"] if collection else ["drop", "dropDatabase", "invalidate"]
    found = all_events(shop, stream)
    assert [kind for kind, _ in kinds(found)] == ending
    insert(shop, INVOICES, 3)
    again = watch(shop, database=ACME, collection=collection, startAfter=found[-1]["_id"])
    assert kinds(all_events(shop, again)) == [("insert", 3)]


@pytest.mark.parametrize("exists", [True, False])
def test_a_stream_ends_with_its_tenant(exists):
    shop = TenantShop()
    if exists:
        insert(shop, INVOICES, 0)
    stream = watch(shop, database=ACME, collection="")
    token = stream.resume_token.encode()
    shop.drop("acme")
    shop.wait(0 if exists else 10)
    with pytest.raises(NoSuchTenant):
        all_events(shop, stream)
    shop.create("acme")
    with pytest.raises(DocumentError) as caught:
        watch(shop, database=ACME, collection="", resumeAfter=token)
    assert caught.value.code == Code.ChangeStreamHistoryLost


@pytest.mark.parametrize("collection", ["invoices", ""])
@pytest.mark.parametrize("database", [ACME, APP])
def test_a_token_cannot_name_the_rows_of_another_tenant(database, collection):
    shop, other = TenantShop(), invoices_of("other")
    shop.create("other")
    insert(shop, other, 0)
    token = parse_token(watch(shop, database=other.database, collection=collection).resume_token.encode())
    forged = token._replace(scope=f"{database}.{collection}").encode()
    with pytest.raises(DocumentError) as caught:
        watch(shop, database=database, collection=collection, resumeAfter=forged)
    assert caught.value.code in (Code.ChangeStreamHistoryLost, Code.InvalidResumeToken)


def test_a_stream_of_the_cluster_has_the_tenants_and_one_of_the_app_has_not():
    shop, gone = TenantShop(), invoices_of("gone")
    shop.create("gone")
    for namespace in (INVOICES, gone):
        insert(shop, namespace, 0)
    of_app = watch(shop, database=APP, collection="")
    of_cluster = watch(shop, database="admin", collection="", allChangesForCluster=True, showExpandedEvents=True)
    for namespace in (INVOICES, gone, PLANS):
        insert(shop, namespace, 1)
    shop.drop("gone")
    assert [(one["operationType"], one["ns"]["db"]) for one in all_events(shop, of_cluster)] == [
        *[("insert", ACME), ("insert", gone.database)],
        *[("create", APP), ("insert", APP), ("drop", gone.database)],
    ]
    assert kinds(all_events(shop, of_app)) == [("insert", 1)]


def commit_in_turns(shop: TenantShop, database: str) -> ChangeStream:
    """Open a stream of the database. Then insert 1 to 12 in one transaction, in turns into a tenant and its app."""
    names = [INVOICES, PLANS, Namespace(ACME, "notes"), Namespace(APP, "prices")]
    for namespace in names:
        insert(shop, namespace, 0)
    opened = of_database(shop, database)
    transaction = shop.client.begin_transaction()
    for identity, namespace in enumerate(names * 3, 1):
        shop.run(transaction.within(transaction.store.insert(namespace, [{"_id": identity}])))
    shop.run(transaction.commit())
    return opened


def of_database(shop: TenantShop, database: str, **options: object) -> ChangeStream:
    return watch(shop, database=database, collection="", allChangesForCluster=database == "admin", **options)


@pytest.mark.parametrize(
    ("database", "ids"), [(ACME, range(1, 13, 2)), (APP, range(2, 13, 2)), ("admin", range(1, 13))]
)
def test_a_transaction_in_a_tenant_and_outside_keeps_its_order(database, ids):
    shop = TenantShop()
    found = all_events(shop, commit_in_turns(shop, database))
    assert kinds(found) == [("insert", one) for one in ids]
    for place, event in enumerate(found, 1):
        assert kinds(all_events(shop, of_database(shop, database, resumeAfter=event["_id"]))) == kinds(found[place:])


@pytest.mark.parametrize("database", [APP, "admin"])
def test_a_token_of_a_gateway_that_ignores_tenants_continues_within_a_commit(database):
    shop = TenantShop()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(merged_feed, "without_apps", lambda changes, **_: [one for one in changes if not app_of(one.key)])
        patch.setattr(time_order, "places_in", lambda _: {}, raising=False)
        found = all_events(shop, commit_in_turns(shop, database))
    assert len(found) == 6
    for place, event in enumerate(found[:-1], 1):
        assert kinds(all_events(shop, of_database(shop, database, resumeAfter=event["_id"]))) == kinds(found[place:])
