"""Change events say what each operation has done: its fields, its document, its transaction and its time."""

from typing import Any

import bson
import pytest
from bson import Timestamp

from tests.documents.store.change_streams import all_events, kinds, watch
from tests.documents.store.cut_memory import CutMemory
from tests.documents.store.shop import USERS, Shop
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.change_streams.stream import ChangeStream
from zkv.documents.store.changes.cluster_time import timestamp_of
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.retryable_writes import RetryId
from zkv.lab.loads.mongo_mirror import apply_event

IMAGES = {"changeStreamPreAndPostImages": {"enabled": True}}
REQUIRED = {"fullDocument": "required", "fullDocumentBeforeChange": "required"}
RAISE = {"$inc": {"n": 1}}
LONG = "x" * 40
Write = tuple[str, Any]


@pytest.fixture
def shop() -> Shop:
    shop = Shop()
    shop.memory = CutMemory()
    shop.memory.wait = shop.wait
    return shop


def change(identity: Any, update: Any = RAISE) -> dict[str, Any]:
    return {"q": {"_id": identity}, "u": update}


def steps_of(store: DocumentStore, kind: str, argument: Any) -> Any:
    if kind == "delete":
        return store.delete(USERS, [{"q": {"_id": argument}, "limit": 1}])
    return store.insert(USERS, [argument]) if kind == "insert" else store.update(USERS, [argument])


def transact(shop: Shop, writes: list[Write], retry: RetryId | None = None) -> None:
    transaction = shop.client.begin_transaction(retry)
    for write in writes:
        assert "writeErrors" not in shop.run(transaction.within(steps_of(transaction.store, *write)))
    shop.run(transaction.commit(retry))


def with_times(shop: Shop, stream: ChangeStream) -> list[dict[str, Any]]:
    return [bson.decode(one) for one in shop.run(stream.next_batch(100, wait_ms=100))]


def refusal(shop: Shop, **options: Any) -> int:
    with pytest.raises(DocumentError) as refused:
        all_events(shop, watch(shop, **options))
    return refused.value.code


@pytest.mark.rule(65)
@pytest.mark.parametrize("has_root", [False, True])
def test_each_operation_of_a_transaction_is_an_event(shop: Shop, has_root: bool) -> None:
    shop.run(shop.client.create_collection(USERS, IMAGES))
    stream = watch(shop, **REQUIRED)
    shop.insert({"_id": 1}, {"_id": 2})
    if has_root:
        shop.run(shop.client.shard_collection(USERS, {"_id": 1}))
    writes: list[Write] = [("insert", {"_id": 3}), ("update", change(1)), ("update", change(1)), ("delete", 3)]
    writes += [("update", change(2)), ("update", change(1, {"a": LONG})), ("update", change(1)), ("delete", 2)]
    writes += [("insert", {"_id": 2}), ("update", change(2)), ("insert", {"_id": 4}), ("delete", 4)]
    transact(shop, writes, RetryId(b"s" * 16, 7))
    shop.insert({"_id": 4})
    found = all_events(shop, stream)
    assert [f"{kind[0]}{number}" for kind, number in kinds(found)[2:-1]] == (
        ["i3", "u1", "u1", "d3", "u2", "r1", "u1", "d2", "i2", "u2", "i4", "d4"]
    )
    assert [one.get("txnNumber") for one in found] == [None] * 2 + [7] * len(writes) + [None]
    assert bytes(found[2]["lsid"]["id"]) == b"s" * 16
    for place, event in enumerate(found):
        rest = all_events(shop, watch(shop, resumeAfter=event["_id"], **REQUIRED))
        assert [one | {"_id": 0} for one in rest] == [one | {"_id": 0} for one in found[place + 1 :]]
    copy: dict[Any, Any] = {}
    for event in found:
        apply_event(copy, event)
    assert sorted(copy.values(), key=lambda one: one["_id"]) == shop.find()


def test_the_statements_of_one_commit_keep_their_order_and_their_documents(shop: Shop) -> None:
    shop.insert({"_id": 1}, {"_id": 2})
    stream = watch(shop, fullDocument="updateLookup")
    shop.run(shop.client.update(USERS, [change(number) for number in (1, 2, 1, 1, 2)]))
    states = [tuple(one["fullDocument"].values()) for one in all_events(shop, stream)]
    assert states == [(1, 1), (2, 1), (1, 2), (1, 3), (2, 2)]


def test_a_counter_is_written_once_for_a_run_of_changes(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "RUN_BYTES", 400_000)
    shop.insert({"_id": 1, "l": [], "text": shop.random.randbytes(10_000)})
    stream = watch(shop, fullDocument="updateLookup")
    transact(shop, [("update", change(1, {"$push": {"l": number}})) for number in range(50)])
    assert sum(len(getattr(one, "value", b"")) for one in shop.memory.writes[-1]) < 3 * 10_000
    assert [one["fullDocument"]["l"] for one in all_events(shop, stream)] == [[*range(n + 1)] for n in range(50)]


def test_the_states_within_a_transaction_count_for_its_size(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    shop.insert({"_id": 1, "text": "x" * 10_000}, {"_id": 2})
    monkeypatch.setattr("zkv.limits.TRANSACTION_BYTES_MAX", 50_000)
    transaction, written = shop.client.begin_transaction(), len(shop.memory.writes)
    writes = (transaction.store.update(USERS, [change(number)]) for number in (1, 2) * 10)
    reply = next(one for steps in writes if "writeErrors" in (one := shop.run(transaction.within(steps))))
    assert (reply["writeErrors"][0]["code"], len(shop.memory.writes)) == (Code.TransactionTooLarge, written)


@pytest.mark.parametrize(
    ("update", "updated", "removed", "truncated"),
    [
        ({"$set": {"o": {"a": 1, "b.c": 3}, "n": 1}}, {"o": {"a": 1, "b.c": 3}}, [], []),
        ({"$set": {"l.0": 1, "l.2": 1, "p.q.r": 1}}, {"p": {"q": {"r": 1}}, "l.0": 1, "l.2": 1}, [], []),
        ({"$push": {"l": 1}, "$rename": {"n": "m"}}, {"m": 1, "l.3": 1}, ["n"], []),
        ({"$set": {"l.$[]": 1}}, {"l": [1, 1, 1]}, [], []),
        ({"$set": {"l.$[]": LONG}}, {"l.2": LONG}, [], []),
        ({"$unset": {"l.2": 1}}, {"l.2": None}, [], []),
        ([{"$set": {"l": [LONG]}}], {}, [], [{"field": "l", "newSize": 1}]),
        ({"$set": {"o.a": "x" * 300_000}}, {"o.a": "x" * 300_000}, [], []),
    ],
    ids=range(8),
)
def test_an_update_names_the_paths_that_it_has_written(
    shop: Shop, update: Any, updated: Any, removed: Any, truncated: Any
) -> None:
    shop.insert({"_id": 1, "n": 1, "o": {"a": 1, "b.c": 2}, "l": [LONG, LONG, None]})
    stream = watch(shop)
    shop.run(shop.client.update(USERS, [change(1, update)]))
    (event,) = all_events(shop, stream)
    assert event["updateDescription"] == {
        "updatedFields": updated,
        "removedFields": removed,
        "truncatedArrays": truncated,
    }


def test_expanded_events_show_collections_and_indexes(shop: Shop) -> None:
    expanded, plain = watch(shop, collection="", showExpandedEvents=True), watch(shop, collection="")
    shop.insert({"_id": 1})
    shop.run(shop.client.create_indexes(USERS, [{"key": {"a": 1}, "name": "a"}]))
    shop.run(shop.client.modify_collection(USERS, IMAGES))
    shop.run(shop.client.drop_indexes(USERS, "a"))
    shop.run(shop.client.drop_collection(USERS))
    found = all_events(shop, expanded)
    assert [kind for kind, _ in kinds(found)] == ["create", "insert", "createIndexes", "modify", "dropIndexes", "drop"]
    assert len({one["collectionUUID"] for one in found}) == 1
    assert found[2]["operationDescription"] == {"indexes": [{"v": 2, "key": {"a": 1}, "name": "a"}]}
    assert kinds(all_events(shop, plain)) == [("insert", 1), ("drop", None)]


@pytest.mark.parametrize("collection", ["users", ""])
def test_a_stream_begins_at_the_time_of_each_event(shop: Shop, collection: str) -> None:
    shop.insert({"_id": 0})
    stream = shop.run(shop.client.watch("shop", collection, [{"$changeStream": {}}]))
    shop.wait(1)
    shop.insert({"_id": 1})
    shop.run(shop.client.shard_collection(USERS, {"_id": 1}))
    transact(shop, [("update", change(1))])
    shop.run(shop.client.delete(USERS, [{"q": {"_id": 0}, "limit": 1}]))
    shop.run(shop.client.rename_collection(USERS, Namespace("shop", "people")))
    found = [*with_times(shop, stream), *with_times(shop, stream), *with_times(shop, stream)]
    assert len(found) == 4 + bool(collection)
    for place, event in enumerate(found[:4]):
        again = watch(shop, collection=collection, startAtOperationTime=event["clusterTime"])
        assert kinds(all_events(shop, again)) == kinds(found[place:])


@pytest.mark.rule(99)
def test_a_time_is_refused_unless_the_events_since_then_are_known(shop: Shop) -> None:
    shop.insert({"_id": 0})
    before = Timestamp(shop.now_ms // 1_000, 1)
    shop.wait(1)
    stream = watch(shop)
    assert refusal(shop, startAtOperationTime=before) == Code.ChangeStreamHistoryLost
    shop.wait(1)
    shop.insert({"_id": 1})  # by a client that does not know of the stream
    assert kinds(all_events(shop, watch(shop, startAtOperationTime=Timestamp(shop.now_ms // 1_000, 1)))) == [
        ("insert", 1)
    ]
    (event,) = with_times(shop, stream)
    shop.insert({"_id": 2})
    stamped = timestamp_of(shop.memory.times.last)
    shop.insert({"_id": 3})
    for time, first in ((stamped, 2), (event["clusterTime"], 1)):
        assert kinds(all_events(shop, watch(shop, startAtOperationTime=time))) == [
            ("insert", n) for n in range(first, 4)
        ]
    later = watch(shop, startAtOperationTime=Timestamp(stamped.time, stamped.inc + 1))
    assert kinds(all_events(shop, later)) == [("insert", 3)]


def test_a_plain_insert_records_nothing_for_streams(shop: Shop) -> None:
    shop.insert({"_id": 0})
    shop.run(shop.client.watch(*USERS, [{"$changeStream": {}}]))
    shop.insert({"_id": 1})
    assert [one.key[17:18] for one in shop.memory.writes[-1]] == [b"c", b"d", b"n"]
