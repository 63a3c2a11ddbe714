"""Reads that ask for one moment get it or an error."""

import itertools
import random
from collections.abc import Callable
from itertools import pairwise
from types import SimpleNamespace
from typing import Any

import pytest

from tests.documents.store.cut_memory import CutMemory
from tests.documents.store.paused import Paused
from tests.documents.store.shop import USERS, Shop
from tests.documents.store.stepping import Running, all_of, tiny_pages  # noqa: F401  a fixture
from zkv.core.client.request import Request
from zkv.core.client.transactions.open_snapshot import OpenSnapshot, ShardPin
from zkv.core.client.transactions.snapshot_requests import DirectRequest, EntryPage, PageRequest, SnapshotRequest
from zkv.documents.errors import Code
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.layout import limits, requests
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.keys import TABLE
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.reading.snapshot_rows import SnapshotRows
from zkv.errors import NoSuchTable, SnapshotGone, Timeout, ZkvError

pytestmark = pytest.mark.usefixtures("tiny_pages")

LOANS, ALL = Namespace("shop", "loans"), Namespace("shop", "all")
ACCOUNTS = 6
SAME_ID = {"localField": "_id", "foreignField": "_id", "as": "joined"}
CHAIN = {"startWith": "$_id", "connectFromField": "next", "connectToField": "_id", "as": "joined"}
Read = Callable[[DocumentStore], Steps[Any]]


class ShardedMemory(CutMemory):
    """Its snapshots have the shards of `cuts`. As on a node, each page can only be read after the one before."""

    def snapshot(self, request: Any) -> Any:
        if isinstance(request, SnapshotRequest):
            number = super().snapshot(request).number
            ranges = [
                SimpleNamespace(shard=1, start=start, end=end, page=0)
                for start, end in pairwise([b"", *self.cuts, b""])
            ]
            return OpenSnapshot(number, {TABLE: (None, tuple(ShardPin(info, "memory") for info in ranges))}, 0)
        if not isinstance(request, PageRequest) or request.snapshot not in self.snapshots:
            return super().snapshot(request)
        info, end = request.pin.info, request.number * limits.PAGE_ROWS
        assert request.number in (info.page, info.page + 1)
        info.page = request.number
        rows = [row for row in self.snapshots[request.snapshot] if info.start <= row.key < (info.end or b"\xff")]
        return EntryPage(tuple(rows[end - limits.PAGE_ROWS : end]), end <= len(rows))


@pytest.fixture(autouse=True)
def small_rows(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "MOMENT_ROWS", 1)
    monkeypatch.setattr(limits, "ROW_BYTES", 300)


def new_bank(*, is_sharded: bool = False) -> Shop:
    shop = Shop()
    shop.memory = ShardedMemory()
    shop.run(shop.client.create_collection(USERS, is_sharded=is_sharded))
    shop.run(shop.client.create_indexes(USERS, [{"key": {"money": 1}}]))
    accounts = [{"_id": number, "money": 10, "next": number + 1} for number in range(ACCOUNTS)]
    shop.insert(*accounts)
    shop.run(shop.client.insert(LOANS, accounts))
    shop.run(shop.client.create_collection(ALL, {"viewOn": "users", "pipeline": [{"$unionWith": "loans"}]}))
    return shop


def change_all(shop: Shop) -> None:
    """One transaction changes each document and adds one."""
    transaction = shop.client.begin_transaction()
    for namespace in (USERS, LOANS):
        statement = {"q": {}, "u": {"$inc": {"money": 1}}, "multi": True}
        shop.run(transaction.within(transaction.store.update(namespace, [statement])))
    shop.run(transaction.within(transaction.store.insert(USERS, [{"_id": shop.memory.version + 100, "money": 10}])))
    shop.run(transaction.commit())


def pipeline(*stages: dict[str, Any]) -> Read:
    return lambda store: all_of(store.aggregate(USERS, list(stages)), 2)


READS: dict[str, Read] = {
    "find": lambda store: all_of(store.find(USERS), 2),
    "backward": lambda store: all_of(store.find(USERS, sort={"_id": -1}), 2),
    "index": lambda store: all_of(store.find(USERS, filter={"money": {"$gt": 0}}, sort={"money": -1}), 2),
    "id": lambda store: all_of(store.find(USERS, filter={"_id": 3})),
    "group": pipeline({"$group": {"_id": None, "money": {"$sum": "$money"}}}),
    "lookup": pipeline({"$lookup": {"from": "loans", **SAME_ID}}),
    "graph": pipeline({"$graphLookup": {"from": "loans", **CHAIN}}),
    "union": pipeline({"$unionWith": "loans"}),
    "sample": pipeline({"$sample": {"size": 100}}, {"$sort": {"_id": 1}}),
    "view": lambda store: all_of(store.find(ALL), 2),
    "count": lambda store: store.count(USERS),
    "count by an index": lambda store: store.count(USERS, {"money": 10}),
    "distinct": lambda store: store.distinct(ALL, "money"),
}


@pytest.mark.parametrize("is_sharded", [False, True])
def test_all_reads_of_a_snapshot_show_its_moment(is_sharded: bool) -> None:
    shop = new_bank(is_sharded=is_sharded)
    shop.insert({"_id": -1, "money": 10, "text": "in pieces " * 50})
    expected = {name: shop.run(read(shop.client)) for name, read in READS.items()}
    shop.memory.cuts = [] if is_sharded else [shop.memory.keys[0][:1]]
    snapshot = shop.client.begin_snapshot()
    first = Running(shop, snapshot.within(READS["find"](snapshot.store))).advance(2)
    shop.run(shop.client.delete(USERS, [{"q": {"_id": -1}, "limit": 1}]))
    change_all(shop)

    def is_expected(name: str, found: Any) -> bool:
        if is_sharded and isinstance(found, list) and name not in ("backward", "sample"):  # the pages decide the order
            return sorted(found, key=repr) == sorted(expected[name], key=repr)
        return found == expected[name]

    assert is_expected("find", first.finish())
    shop.run(shop.client.drop_database("shop"))
    for name, read in READS.items():
        assert is_expected(name, shop.run(snapshot.within(read(snapshot.store)))), name
    shop.run(snapshot.close())
    assert not shop.memory.snapshots


@pytest.mark.parametrize("name", READS)
@pytest.mark.slow
def test_read_of_a_transaction_shows_one_moment_or_a_conflict(name: str) -> None:
    for requests_before in range(1, 30, 4):
        shop = new_bank()
        before = shop.run(READS[name](shop.client))
        transaction = shop.client.begin_transaction()
        reader = Running(shop, transaction.within(READS[name](transaction.store))).advance(requests_before)
        change_all(shop)
        assert reader.finish() in (before, shop.run(READS[name](shop.client)), Code.WriteConflict)


def test_snapshot_does_not_trust_the_collections_that_its_client_has_cached() -> None:
    shop = new_bank()
    shop.run(shop.new_client().rename_collection(LOANS, USERS, drop_target=True))
    snapshot = shop.client.begin_snapshot()
    counts = [shop.run(snapshot.within(snapshot.store.count(name, {"money": 10}))) for name in (USERS, LOANS)]
    assert counts == [ACCOUNTS, 0]


def test_snapshot_from_before_the_first_collection_stays_empty() -> None:
    shop = Shop()
    snapshot = shop.client.begin_snapshot()
    assert shop.run(snapshot.within(snapshot.store.count(USERS))) == 0
    shop.insert({"_id": 1})
    assert shop.run(snapshot.within(READS["find"](snapshot.store))) == []


@pytest.mark.parametrize("error", [SnapshotGone("the node has restarted"), NoSuchTable("the table was dropped")])
def test_lost_snapshot_is_an_error(error: ZkvError) -> None:
    shop = new_bank()
    snapshot = shop.client.begin_snapshot()
    reader = Paused(shop, snapshot.within(READS["find"](snapshot.store))).advance(2)
    reader.resume(error)
    assert reader.result.code == Code.SnapshotTooOld


def test_snapshot_continues_after_a_failed_read() -> None:
    shop = new_bank()
    expected, snapshot = shop.run(READS["view"](shop.client)), shop.client.begin_snapshot()

    reads = itertools.count()

    def fail(request: Request[Any]) -> None:
        if isinstance(request, DirectRequest) and next(reads) == 2:
            raise Timeout("no reply")

    shop.memory.before = fail
    assert isinstance(Paused(shop, snapshot.within(READS["view"](snapshot.store))).finish(), Timeout)
    shop.memory.before = lambda request: None
    change_all(shop)
    assert shop.run(snapshot.within(READS["view"](snapshot.store))) == expected


@pytest.mark.parametrize("seed", range(10))
def test_snapshot_rows_answer_as_the_shards_do(seed: int) -> None:
    source, memory = random.Random(seed), ShardedMemory()
    memory.has_table = True
    keys = [b"%02d" % number for number in range(60)]
    memory.cuts = sorted(source.sample(keys, 3))
    for version, key in enumerate(source.sample(keys, 30), 1):
        memory.store(key, (version, bytes(source.randrange(70))))
    rows = SnapshotRows(memory.ask(SnapshotRequest([TABLE])))
    for _ in range(50):
        reads, (start, end) = (
            [requests.read_rows(source.sample(keys, n)) for n in (3, 9)],
            sorted(source.sample(keys, 2)),
        )
        assert memory.run(rows.answer(reads)) == list(map(memory.ask, reads))
        limit, reverse, position, found = source.randrange(1, 9), source.random() < 0.5, None, []
        while True:
            request = requests.scan_page(start, end, limit=limit, reverse=reverse, position=position)
            (page,) = memory.run(rows.answer([request]))
            assert len(page.rows) <= limit
            found += page.rows
            if (position := page.position) is None:
                break
        assert found == sorted([(key, *row) for key, row in memory.rows.items() if start <= key < end], reverse=reverse)
