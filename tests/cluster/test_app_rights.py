"""A user with the right to one app runs it on a secured cluster, beside an app whose name has the same digits."""

import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

import zkv
from tests.cluster.users import PASSWORD, target
from tests.core.node.app_users import TWIN
from zkv.cli.main import run
from zkv.client.documents import blocking as documents
from zkv.core.access.rules import Right
from zkv.core.access.scram import make_verifier
from zkv.core.client.users import requests as users
from zkv.core.formats import apps
from zkv.documents.store.catalogue.access_rights import ALL_RIGHTS
from zkv.documents.store.catalogue.catalogue import Catalogue
from zkv.documents.store.changes.feed import RowFeed, present_position
from zkv.documents.store.changes.reused_names import watch_row
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.collection import Collection, Namespace
from zkv.documents.store.layout.keys import name_key
from zkv.documents.store.spreading.cut_requests import cut_collection
from zkv.testing import Cluster, run_jobs

pytestmark = pytest.mark.cluster
TABLE = apps.TABLE


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=3, secure=True) as started:
        yield started


@pytest.fixture(scope="module")
def admin(cluster: Cluster) -> Iterator[zkv.Client]:
    with cluster.client(timeout_s=30) as client:
        for name, right in (("ann", Right.WRITE), ("rita", Right.READ)):
            client.ask(users.grant(name, right, "documents.shop.*")).result()
            client.ask(users.add_user(name, make_verifier(PASSWORD, bytes(16)), [name])).result()
        yield client


@pytest.fixture(scope="module")
def shop(cluster: Cluster, admin: zkv.Client) -> Iterator[zkv.App]:
    app = zkv.App("shop", target(cluster), timeout_s=30, cache=1_000_000)
    with app.client:
        with pytest.raises(zkv.AccessDeniedError):
            app.client.create_table(TABLE, "range", delimiter="/")
        app.queue("first").counts()
        yield app


def stored(admin: zkv.Client, name: str, database: str = "shop") -> Collection:
    found = documents.run(admin.ask, Catalogue(documents.environment, ALL_RIGHTS).current(Namespace(database, name)))
    assert found is not None
    return found


def keys_of(client: zkv.Client, prefix: bytes) -> list[bytes]:
    return [row[0] for row in client.scan(prefix=prefix, table=TABLE)]


def test_orders_work_before_and_after_splits_and_cuts(shop: zkv.App, admin: zkv.Client) -> None:
    orders, mail = shop.collection("orders"), shop.queue("mail")

    @shop.memoize(ttl_s=60, name="page", group=True)
    def page() -> int:
        return orders.count_documents({"paid": True})

    def order(txn: zkv.Transaction) -> None:
        orders.within(txn).insert_one({"paid": True, "place": len(list(orders.within(txn).find()))})
        orders.within(txn).update_one({"place": 0}, {"$inc": {"later": 1}})
        mail.within(txn).put("thanks")
        page.within(txn).invalidate_all()

    for count in range(1, 5):
        shop.transact(order)
        assert (page(), page()) == (count, count)
        job = mail.claim(timeout_s=30)
        assert job is not None
        job.ack()
        if count == 2:
            found = stored(admin, "orders")
            admin.split_table(TABLE, apps.result_key("shop", b""))
            catalogue = Catalogue(documents.environment, ALL_RIGHTS)
            documents.run(admin.ask, cut_collection(catalogue, found, keys_of(admin, found.id + b"/d")[1:]))
    assert mail.claim(timeout_s=0.1) is None
    orders.drop()
    assert any(page() and shop.client.cache_statistics().hits for _ in range(1_000))


def test_indexes_outputs_and_drops_leave_no_rows(
    shop: zkv.App, admin: zkv.Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "DROP_REQUESTS", 1)
    items = shop.client.documents("shop").create_collection("items", sharded=True)
    items.insert_many([{"n": n, "odd": n % 2} for n in range(3_000)])
    items.drop_index(items.create_index("n"))
    with pytest.raises(zkv.DocumentError, match="duplicate"):
        items.create_index("odd", unique=True)
    assert [len(list(items.find({"odd": 1}))) for _ in range(3)] == [1_500] * 3
    for _ in range(2):
        items.aggregate([{"$group": {"_id": "$odd"}}, {"$out": "kinds"}])
    assert shop.collection("kinds").count_documents({}) == 2
    assert {"items", "kinds"} <= set(shop.client.documents("shop").list_collection_names())
    old = stored(admin, "items").id
    watched = watch_row(old, documents.environment().now_ms)
    admin.put(watched.key, watched.value, table=TABLE)
    items.drop()
    assert keys_of(admin, old + b"0/d") + keys_of(admin, b"catalogue/g") == []
    items.insert_one({})
    assert keys_of(admin, b"catalogue/hs" + old)


def test_large_values_and_snapshots(shop: zkv.App) -> None:
    large, files, queue = bytes(2_000_000), shop.collection("files"), shop.queue("files", codec="bytes")
    files.insert_one({"_id": 1, "data": large})
    assert files.find_one() == {"_id": 1, "data": large}
    queue.put(large)
    assert [job.value for job in queue.jobs(timeout_s=0)] == [large]
    validation = documents.new_store().validate(Namespace("shop", "files"))  # it reads a snapshot
    assert documents.run(shop.client.ask, validation)["valid"]


def test_the_command_shows_only_the_queues_of_the_app(
    shop: zkv.App, cluster: Cluster, capsys: pytest.CaptureFixture[str]
) -> None:
    def queues(words: str) -> tuple[bool, bool]:
        return run(["queues", *words.split(), "--address", target(cluster)]) == 0, bool(capsys.readouterr().out)

    shop.queue("failing").put(1)
    for job in shop.queue("failing").jobs(timeout_s=0):
        job.fail("no route")
    for words in ("", "show failing", "requeue failing --all"):
        assert queues(f"{words} --app shop") == (True, True)
        assert queues(f"{words} --app {TWIN}") == (False, False)
    assert queues("--table documents") == (False, False)


def test_a_reader_only_reads(shop: zkv.App, cluster: Cluster) -> None:
    shop.collection("prices").insert_one({"_id": 1})
    with zkv.connect(target(cluster, "rita"), timeout_s=30) as reader:
        prices = reader.app("shop").collection("prices")
        assert list(prices.find()) == [{"_id": 1}]
        for write in (prices.drop, lambda: prices.insert_one({}), lambda: reader.app("shop").queue("mail").put(1)):
            with pytest.raises(zkv.AccessDeniedError):
                write()


def test_another_app_is_closed(shop: zkv.App, admin: zkv.Client, cluster: Cluster, tmp_path: Path) -> None:
    admin.app(TWIN).collection("secrets").insert_one({})
    admin.app(TWIN).queue("mail").put(1)
    client, prefixes = shop.client, [stored(admin, "secrets", TWIN).id, apps.app_prefix(TWIN), name_key(TWIN, "")]
    for key in [key for prefix in prefixes for key in keys_of(admin, prefix)]:
        for call in (client.get, client.delete):
            with pytest.raises(zkv.AccessDeniedError):
                call(key, table=TABLE)
    for attempt in (
        client.documents(TWIN).secrets.drop,
        lambda: keys_of(client, apps.digits_of("shop")),
        lambda: next(iter(client.watch(table=TABLE))),
        lambda: client.drop_table(TABLE),
    ):
        with pytest.raises(zkv.AccessDeniedError):
            attempt()
    words = ["backup", str(tmp_path / "saved"), "--table", TABLE, "--address", target(cluster)]
    backup = subprocess.run([sys.executable, "-m", "zkv", *words], capture_output=True, text=True, check=False)
    assert "needs `read` on documents" in " ".join(backup.stderr.split())


def test_a_rename_into_another_database_ends_the_right(shop: zkv.App, admin: zkv.Client) -> None:
    source, new, sold = Namespace("shop", "sold"), Namespace(TWIN, "bought"), shop.collection("sold")
    sold.insert_one({})
    second_name = name_key("shop", "second")
    with pytest.raises(zkv.ConditionFailed):
        shop.client.put(second_name, shop.client.get(name_key(*source), table=TABLE), table=TABLE)
    documents.run(admin.ask, documents.new_store().rename_collection(source, new))
    with pytest.raises(zkv.AccessDeniedError):
        shop.transact(lambda txn: sold.within(txn).insert_one({}))
    assert admin.get(second_name, table=TABLE) is None
    sold.insert_one({})  # the name is free again
    sold.drop()
    assert admin.documents(TWIN).bought.count_documents({}) == 1


def test_tasks_need_only_the_right_to_their_app(shop: zkv.App) -> None:
    @shop.task(concurrency=1, rate="10/s", cron="0 3 29 2 *")
    async def book(txn: zkv.AsyncTransaction) -> int:
        await shop.aio.collection("booked").within(txn).insert_one({})
        return 7

    job = book.using(id="a").enqueue()
    assert (run_jobs(shop), job.result(timeout_s=0)) == (1, 7)


def test_the_collections_of_a_tenant_work_before_and_after_a_cut(shop: zkv.App, admin: zkv.Client) -> None:
    shop.tenants.create("acme")
    bills, copies = (shop.collection(name, per_tenant=True) for name in ("bills", "copies"))
    with shop.tenant("acme"):
        bills.insert_many([{"_id": number, "place": number} for number in range(10)])
        bills.create_index("place", unique=True)
        for _ in range(2):
            bills.aggregate([{"$out": "copies"}])
        collection = stored(admin, "bills", "shop:acme")
        middle = keys_of(admin, collection.id + b"/d")[5]
        documents.run(admin.ask, cut_collection(Catalogue(documents.environment, ALL_RIGHTS), collection, [middle]))
        bills.insert_one({"_id": 10, "place": 10, "text": "x" * 1_500_000})
        shop.transact(lambda txn: bills.within(txn).update_many({"place": {"$lt": 10}}, {"$inc": {"place": 100}}))
        with pytest.raises(zkv.DocumentError, match="duplicate key"):
            bills.insert_one({"place": 100})
        assert (bills.count_documents({"place": {"$gte": 10}}), copies.count_documents({})) == (11, 10)
        bills.drop_index("place_1")
        bills.drop()
        assert bills.find_one({}) is None


def test_the_rights_on_an_app_suffice_for_the_placements_of_its_collections(cluster: Cluster, shop: zkv.App) -> None:
    shop.tenants.create("acme")
    shop.client.documents("shop:acme").imported.insert_one({})
    with shop.tenant("acme"):
        shop.collection("tickets", per_tenant=True).insert_one({})
    reader = zkv.App("shop", target(cluster, "rita"), timeout_s=30)
    with reader.client, reader.tenant("acme"):
        assert reader.collection("imported", per_tenant=True).count_documents({}) == 1
        with pytest.raises(zkv.InvalidRequest, match="is per_tenant"):
            reader.collection("tickets").count_documents({})


@pytest.mark.parametrize("per_tenant", [False, True])
def test_the_right_to_read_an_app_suffices_to_watch(cluster: Cluster, shop: zkv.App, per_tenant: bool) -> None:
    shop.tenants.create("acme")
    name, reader = f"watched {per_tenant}", zkv.App("shop", target(cluster, "rita"), timeout_s=30)
    written, watched = (app.collection(name, per_tenant=per_tenant) for app in (shop, reader))
    with reader.client, shop.tenant("acme"):
        early = watched.watch(timeout_s=30)
        written.insert_many([{"_id": 1}, {"_id": 2}])
        written.create_index("place")
        assert next(watched.watch(after=next(early).token, timeout_s=30)).id == next(early).id == 2
        written.drop()
        with pytest.raises(zkv.HistoryGone):
            next(early)
        with pytest.raises(zkv.AccessDeniedError):
            reader.client.documents(TWIN).secrets.watch()


@dataclass
class Draft:
    id: int


def test_a_reader_watches_only_what_was_written_in_its_app(shop: zkv.App, admin: zkv.Client, cluster: Cluster) -> None:
    with zkv.connect(target(cluster, "rita"), timeout_s=30) as reader:
        watcher = reader.app("shop").collection("news").watch(timeout_s=30)
        shop.collection("news").insert_one({"_id": 1})
        assert next(watcher).id == 1

        drafts = admin.app(TWIN).collection("drafts")
        drafts.insert_one({"_id": 1})
        collection = stored(admin, "drafts", TWIN).id
        before = documents.run(admin.ask, present_position(collection))
        drafts.update_one({}, {"$set": {"secret": 1}})
        drafts.delete_many({})
        renaming = documents.new_store().rename_collection(Namespace(TWIN, "drafts"), Namespace("shop", "drafts"))
        documents.run(admin.ask, renaming)
        with pytest.raises(zkv.HistoryGone):
            documents.run(reader.ask, RowFeed(collection, before).next_batch(30))
        app = reader.app("shop")
        watcher = app.collection("drafts", Draft).watch(timeout_s=30)
        for number in (2, 3):
            shop.collection("drafts").insert_one({"_id": number})
            assert next(watcher).id == number
            assert len(app.sql("SELECT id FROM drafts").to_list()) == number - 1
