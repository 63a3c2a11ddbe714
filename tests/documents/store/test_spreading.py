"""A collection that is cut into several shards does all that it did in one, also for clients that knew it before."""

import random
from contextlib import nullcontext
from itertools import product
from typing import Any

import pytest

from tests.documents.store.bank import found, move
from tests.documents.store.change_streams import events, kinds, watch
from tests.documents.store.cut_memory import CutMemory
from tests.documents.store.paused import Paused
from tests.documents.store.shop import USERS, Shop
from zkv.core.client.changefeeds.cursor import decode_cursor
from zkv.core.client.request import CommitRequest
from zkv.core.formats.apps import queue_prefix
from zkv.core.shard.changefeed.records import position_of
from zkv.core.shardmap.partitioner import after_prefix
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.catalogue.access_rights import ALL_RIGHTS
from zkv.documents.store.catalogue.catalogue import Catalogue
from zkv.documents.store.changes.feed import RowFeed, position_at, present_position
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.keys import COPIES, DOCUMENT, HAS_ROOT, PIECE, TABLE, kind_of
from zkv.documents.store.layout.retryable_writes import RetryId
from zkv.documents.store.operations.restores import SavedRow, is_restored_last, restore_catalogue
from zkv.documents.store.spreading.cut_requests import cut_collection

pytestmark = pytest.mark.rule(65)

BY_MAIL = [{"key": {"mail": 1}, "name": "by_mail", "unique": True}]
CASELESS = {"collation": {"locale": "en", "strength": 2}}


def users(numbers: range) -> list[dict[str, Any]]:
    return [{"_id": number, "mail": -number, "money": 0} for number in numbers]


@pytest.fixture
def shop() -> Shop:
    return new_shop(range(20))


def new_shop(numbers: range) -> Shop:
    shop = Shop()
    shop.memory = CutMemory()
    shop.memory.wait = shop.wait
    shop.run(shop.client.create_indexes(USERS, BY_MAIL))
    shop.insert(*users(numbers))
    return shop


def spread(shop: Shop) -> None:
    """Another client shards the collection. Then shards split among its documents and entries."""
    shop.run(shop.new_client().shard_collection(USERS, {"mail": 1}))
    rows = [key for key in shop.memory.keys if key[16:18] in (b"/d", b"/u")]
    shop.memory.cuts = sorted({*shop.memory.cuts, *rows[::7]})


def pay(shop: Shop, user: int, **options: Any) -> dict[str, Any]:
    return shop.run(shop.client.update(USERS, [{"q": {"_id": user}, "u": {"$inc": {"money": 1}}}], **options))


def test_a_filled_collection_is_spread_at_once(shop: Shop) -> None:
    shop.run(shop.client.shard_collection(USERS, {"mail": 1}))
    assert [part.documents for part in shop.run(shop.client.distribution(USERS))] == [10, 10]
    assert shop.run(shop.client.collection_stats(USERS))["sharded"]


def test_both_kinds_of_new_sharded_collections_are_spread_alike(shop: Shop) -> None:
    created, sharded = Namespace("shop", "created"), Namespace("shop", "sharded")
    shop.run(shop.client.create_collection(created, is_sharded=True))
    shop.run(shop.client.shard_collection(sharded, {"_id": "hashed"}))
    assert [len(shop.run(shop.client.distribution(one))) for one in (created, sharded)] == [2, 2]


def test_a_transaction_that_never_commits_its_sharded_collection_leaves_no_shards(shop: Shop) -> None:
    before, transaction = [*shop.memory.cuts], shop.client.begin_transaction()
    shop.run(transaction.within(transaction.store.create_collection(Namespace("shop", "new"), is_sharded=True)))
    assert shop.memory.cuts == before


def test_a_new_sharded_collection_separates_no_other_one_from_the_jobs_of_its_app(shop: Shop) -> None:
    before = {*shop.memory.cuts}
    for number in range(12):
        shop.run(shop.client.create_collection(Namespace("shop", f"c{number}"), is_sharded=number % 3 == 0))
    plain = [one.id for one in shop.run(shop.client.collections()) if not one.is_sharded]
    assert max(queue_prefix("shop", b"mail"), *plain) < min({*shop.memory.cuts} - before)


def test_a_client_that_knew_the_collection_in_one_shard_reads_and_writes_it(shop: Shop) -> None:
    cursor = shop.run(shop.client.find(USERS, filter={}, sort={"mail": 1}))
    begun = shop.run(cursor.next_batch(3))
    spread(shop)
    assert shop.insert(*users(range(20, 25)))["n"] == 5
    assert shop.insert({"_id": 99, "mail": -3})["writeErrors"][0]["code"] == Code.DuplicateKey
    shop.run(shop.client.delete(USERS, [{"q": {"_id": {"$gte": 18}}, "limit": 0}]))
    assert shop.run(shop.client.count(USERS)) == 18
    assert shop.find(sort={"mail": -1}) == shop.find(sort={"_id": -1})[::-1] == users(range(18))
    assert len(begun + shop.run(cursor.next_batch(100))) in range(19, 21)  # it may have read the deleted ones
    shop.run(shop.client.create_indexes(USERS, [{"key": {"money": 1}}]))
    assert shop.run(shop.client.validate(USERS))["valid"]


def test_a_write_is_not_repeated_after_the_collection_was_spread(shop: Shop) -> None:
    pay(shop, 1, retry=RetryId(b"session", 1))
    spread(shop)
    for number in (1, 2, 2):
        shop.client = shop.new_client()
        pay(shop, 1, retry=RetryId(b"session", number))
        assert shop.find({"_id": 1})[0]["money"] == number


@pytest.mark.parametrize("seed", range(8))
def test_a_stream_from_before_the_cut_has_each_event_once_and_in_order(shop: Shop, seed: int) -> None:
    shop.memory.is_timed = seed % 2 == 1
    rng, stream, expected = random.Random(seed), watch(shop, fullDocument="updateLookup"), []
    for new in (20, 21):
        for user in rng.sample(range(2, 20), 8):
            pay(shop, user)
            expected.append(("update", user))
        shop.insert(*users(range(new, new + 1)))
        shop.run(shop.client.delete(USERS, [{"q": {"_id": new - 20}, "limit": 1}]))
        expected += [("insert", new), ("delete", new - 20)]
        spread(shop)
    transaction = shop.client.begin_transaction()
    move(shop, transaction, 19, 2, 5)
    shop.run(transaction.commit())
    shop.run(shop.client.drop_collection(USERS))
    seen: list[dict[str, Any]] = []
    while not stream.is_exhausted:
        seen += events(shop, stream, rng.randint(1, 3))
        if seen and rng.random() < 0.5 and seen[-1]["operationType"] not in ("drop", "invalidate"):
            stream = watch(shop, fullDocument="updateLookup", resumeAfter=seen[-1]["_id"])
    assert kinds(seen) == [*expected, ("update", 19), ("update", 2), ("drop", None), ("invalidate", None)]
    for event in [event for event in seen if event["operationType"] == "update"]:
        assert event["fullDocument"]["money"] == event["updateDescription"]["updatedFields"]["money"]


@pytest.mark.parametrize("action", ["write", "cut"])
def test_a_bucket_is_neither_written_nor_cut_before_its_shard_has_the_mark_of_its_root(shop: Shop, action: str) -> None:
    catalogue = Catalogue(shop.environment, ALL_RIGHTS)
    shop.run(catalogue.add_roots(shop.run(catalogue.current(USERS))))
    [listed] = shop.run(catalogue.all_names())
    mark, version = listed.prefixes[0] + HAS_ROOT, shop.memory.version
    steps = {"write": shop.new_client().insert(USERS, [{}]), "cut": cut_collection(catalogue, listed, [mark])}
    paused = Paused(shop, steps[action])
    while paused.request is not None and mark not in getattr(paused.request, "items", ()):  # a read waits for a lock
        paused.advance()
    assert (shop.memory.version, mark in shop.memory.cuts) == (version, False)


def test_a_feed_passes_a_shard_whose_versions_are_below_that_of_the_root(
    shop: Shop, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Release 0.6.0 can have cut a bucket while the mark of its root was only prepared."""
    [listed] = shop.run(shop.client.collections())
    feed, border = RowFeed(listed.id, shop.run(present_position(listed.id))), listed.prefixes[0] + b"z"
    pay(shop, 1)
    last, page_of = position_of(shop.memory.version), shop.memory._changes_page

    def lagging_page(window, most=None):
        page = page_of(window, most)
        return page._replace(position=last) if window.start == border else page

    spread(shop)
    shop.memory.cuts = [border, after_prefix(listed.prefixes[0])]
    monkeypatch.setattr(shop.memory, "_changes_page", lagging_page)
    pay(shop, 2)
    end, kinds_of_rows = shop.run(present_position(listed.id)), []
    while (batch := Paused(shop, feed.batch_before(end)).finish()) is not None:
        kinds_of_rows += [kind_of(change.key) for change in batch.changes]
        assert position_at(decode_cursor(batch.cursor)[1], border) <= last
    assert [kind for kind in kinds_of_rows if kind in (DOCUMENT, COPIES)] == [DOCUMENT, COPIES]


def test_a_stream_has_large_documents_and_large_transactions(shop: Shop) -> None:
    spread(shop)
    stream, transaction = watch(shop), shop.client.begin_transaction()
    documents = [{"_id": number, "mail": number, "text": "x" * (limits.ROW_BYTES // 2)} for number in range(30, 35)]
    shop.run(transaction.within(transaction.store.insert(USERS, documents)))
    shop.run(transaction.commit())
    documents.append({"_id": 35, "mail": 35, "text": "x" * limits.ROW_BYTES})
    shop.insert(documents[-1])
    seen = [event for _ in range(30) for event in events(shop, stream)]
    assert [event["fullDocument"] for event in seen] == documents


def test_a_transaction_notices_a_document_in_a_range_that_it_has_read(shop: Shop) -> None:
    spread(shop)
    transaction = shop.client.begin_transaction()
    assert len(found(shop, transaction, filter={"money": 0})) == 20
    shop.insert(*users(range(20, 21)))
    with pytest.raises(DocumentError) as refused:
        found(shop, transaction, filter={"mail": {"$lt": -10}})
    assert refused.value.code == Code.WriteConflict


def test_a_unique_index_spans_all_buckets_also_after_out(shop: Shop) -> None:
    target = Namespace("shop", "sharded")
    shop.run(shop.client.shard_collection(target, {"_id": "hashed"}))
    shop.run(shop.client.insert(target, users(range(5))))
    shop.run(shop.client.create_indexes(target, BY_MAIL))
    shop.run(shop.client.aggregate(USERS, [{"$out": "sharded"}]))
    reply = shop.run(shop.client.insert(target, [{"mail": -number} for number in range(21)], ordered=False))
    assert (reply["n"], len(reply["writeErrors"])) == (1, 20)
    assert shop.run(shop.client.count(target, {"mail": {"$lt": -10}, "money": 0})) == 9
    assert shop.run(shop.client.validate(target))["valid"]
    assert len(shop.run(shop.client.distribution(target))) == 2


def test_a_restored_collection_has_its_root_at_all_versions(shop: Shop) -> None:
    spread(shop)
    pay(shop, 1)
    watch(shop)
    pay(shop, 0)
    saved = [SavedRow(key, value) for key, (_, value) in shop.memory.rows.items() if is_restored_last(TABLE, key)]
    assert {COPIES, HAS_ROOT} <= {kind_of(row.key) for row in saved}
    for row in saved:
        shop.memory.store(row.key, None)
    stream = watch(shop)
    shop.run(restore_catalogue(saved, shop.environment))
    pay(shop, 2)
    assert kinds([event for _ in range(20) for event in events(shop, stream)]) == [("update", 2)]


def test_a_transaction_does_not_miss_half_of_a_commit_in_a_unique_index() -> None:
    shop = Shop()
    shop.run(shop.client.create_collection(USERS, is_sharded=True))
    shop.run(shop.client.create_indexes(USERS, BY_MAIL))
    for number in range(1, 4):
        shop.insert({"_id": number, "mail": number})
        transaction = shop.client.begin_transaction()
        assert found(shop, transaction, filter={"mail": -number}) == []
        shop.run(shop.client.update(USERS, [{"q": {"_id": number}, "u": {"$set": {"mail": -number}}}]))
        with pytest.raises(DocumentError) as refused:
            found(shop, transaction, filter={"mail": number})
        assert refused.value.code == Code.WriteConflict


@pytest.mark.parametrize("key", [{"_id": "hashed"}, {"mail": 1}, None])
def test_a_default_collation_holds_across_buckets(key: dict[str, Any] | None) -> None:
    shop = Shop()
    shop.run(shop.client.create_collection(USERS, CASELESS, is_sharded=key is None))
    if key is not None:
        shop.run(shop.client.shard_collection(USERS, key, collation={"locale": "simple"}))
    assert any(kind_of(row) == HAS_ROOT for row in shop.memory.keys)
    shop.insert(*({"_id": name} for name in "abcd"))
    assert shop.insert(*({"_id": name} for name in "ABCD"), ordered=False)["n"] == 0
    assert shop.find({"_id": "C"}) == [{"_id": "c"}]


def test_the_order_of_writes_is_refused_after_a_cut(shop: Shop) -> None:
    spread(shop)
    shop.insert({"_id": "z", "mail": "z"})
    assert [user["_id"] for user in shop.find(sort={"$natural": -1}, limit=2)] == ["z", 19]
    shop.insert({"_id": "a", "mail": "a"})
    assert len(shop.find(hint={"$natural": 1})) == 22
    for options in ({"sort": {"$natural": 1}}, {"sort": {"$natural": -1}, "limit": 1}, {"hint": {"$natural": -1}}):
        with pytest.raises(DocumentError, match="sort by a field"):
            shop.find(**options)


def test_a_transaction_conflicts_only_with_what_it_has_found_while_shards_split(shop: Shop) -> None:
    spread(shop)
    for money, commits in ((1, True), (7, False)):
        transaction = shop.client.begin_transaction()
        assert found(shop, transaction, filter={"money": 7}) == []
        move(shop, transaction, 0, 1, 1)
        shop.memory.cuts = sorted({*shop.memory.cuts, *[key for key in shop.memory.keys if key[16:18] == b"/d"][::3]})
        shop.run(shop.client.update(USERS, [{"q": {"_id": 17}, "u": {"$set": {"money": money}}}]))
        with nullcontext() if commits else pytest.raises(DocumentError, match="WriteConflict"):
            shop.run(transaction.commit())
    assert shop.find({"_id": 1})[0]["money"] == 1


def test_an_index_build_notices_a_cut_and_updates_between_its_requests(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "BUILD_PAGE_ROWS", 2)
    for is_cut_first, requests in product((False, True), range(0, 60, 3)):
        shop = new_shop(range(6))
        if is_cut_first:
            spread(shop)
        build = Paused(shop, shop.new_client().create_indexes(USERS, [{"key": {"money": 1}}])).advance(requests)
        if build.request is not None:
            spread(shop)
            shop.run(shop.client.update(USERS, [{"q": {}, "u": {"$inc": {"money": 1}}, "multi": True}]))
            build.finish()
            assert shop.run(shop.client.validate(USERS))["valid"]
    assert build.request is None


def test_a_client_that_knew_the_collection_in_one_shard_writes_a_large_document(shop: Shop) -> None:
    spread(shop)
    document = {"_id": 35, "mail": 35, "text": "x" * limits.ROW_BYTES}
    assert shop.insert(document) == {"n": 1}
    assert shop.find({"_id": 35}) == [document]


def test_a_large_document_can_have_more_entries_than_one_log_entry(shop: Shop) -> None:
    shop.run(shop.client.create_indexes(USERS, [{"key": {"tags": 1}}]))
    document = {"_id": 35, "mail": 35, "text": "x" * limits.ROW_BYTES, "tags": list(range(limits.READ_ROWS))}
    assert shop.insert(document) == {"n": 1}
    assert shop.find({"tags": 7}) == [document]
    assert not any(kind_of(key) == PIECE and ttl_ms for key, ttl_ms in shop.memory.ttls.items())


def test_documents_count_twice_in_a_transaction_after_a_cut(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    def commit(number: int) -> None:
        transaction = shop.client.begin_transaction()
        document = {"_id": number, "mail": number, "text": "x" * 60_000}
        shop.run(transaction.within(transaction.store.insert(USERS, [document])))
        shop.run(transaction.commit())

    monkeypatch.setattr("zkv.limits.TRANSACTION_BYTES_MAX", 100_000)
    commit(30)
    spread(shop)
    shop.client = shop.new_client()
    with pytest.raises(DocumentError) as refused:
        commit(31)
    assert (refused.value.code, refused.value.effect) == (Code.TransactionTooLarge, "none")


def test_writes_have_copies_only_once_a_stream_begins(shop: Shop) -> None:
    spread(shop)
    pay(shop, 1)
    assert COPIES not in map(kind_of, shop.memory.keys)
    streams = []

    def begin_just_before_the_commit(request: object) -> None:
        if isinstance(request, CommitRequest):
            shop.memory.before = lambda request: None
            streams.append(watch(shop))

    shop.memory.before = begin_just_before_the_commit
    pay(shop, 2)
    pay(shop, 3)
    assert [event["documentKey"]["_id"] for event in events(shop, streams[0])] == [2, 3]
