"""Change streams: the events of writes, and how a stream continues after an interruption."""

from collections.abc import Mapping, Sequence
from typing import Any

import bson
import pytest

from tests.documents.store.change_streams import all_events, events, kinds, watch
from tests.documents.store.shop import USERS, Shop
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.layout.collection import Namespace

ORDERS = Namespace("shop", "orders")
CHANGE = {"$changeStream": {}}


@pytest.fixture
def shop() -> Shop:
    return Shop()


def by_document(found: Sequence[Mapping[str, Any]]) -> dict[Any, list[str]]:
    """The types of the events of each document, in their order."""
    types: dict[Any, list[str]] = {}
    for one in found:
        types.setdefault(one["documentKey"]["_id"], []).append(one["operationType"])
    return types


def test_events_say_what_has_happened(shop: Shop) -> None:
    shop.insert({"_id": 0})
    stream = watch(shop, fullDocument="updateLookup")
    shop.insert({"_id": 1, "name": "ada", "places": {"home": 1, "work": 2}})
    update = {"$set": {"places.home": 3}, "$unset": {"name": 1}}
    shop.run(shop.client.update(USERS, [{"q": {"_id": 1}, "u": update}]))
    shop.run(shop.client.update(USERS, [{"q": {"_id": 1}, "u": {"name": "eva"}}]))
    shop.run(shop.client.delete(USERS, [{"q": {"name": "eva"}, "limit": 1}]))
    found = events(shop, stream)
    for event in found:
        assert event.pop("_id")
        assert event.pop("ns") == {"db": "shop", "coll": "users"}
        assert event.pop("documentKey") == {"_id": 1}
    changed = {"updatedFields": {"places.home": 3}, "removedFields": ["name"], "truncatedArrays": []}
    after = {"_id": 1, "places": {"home": 3, "work": 2}}
    assert found == [
        {"operationType": "insert", "fullDocument": {"_id": 1, "name": "ada", "places": {"home": 1, "work": 2}}},
        {"operationType": "update", "updateDescription": changed, "fullDocument": after},
        {"operationType": "replace", "fullDocument": {"_id": 1, "name": "eva"}},
        {"operationType": "delete"},
    ]


@pytest.mark.slow
@pytest.mark.parametrize("is_sharded", [False, True])
def test_a_stream_continues_at_each_event(shop: Shop, is_sharded: bool) -> None:
    shop.run(shop.client.create_collection(USERS, is_sharded=is_sharded))
    if is_sharded:
        buckets = [key[:17] for key in shop.memory.keys if key.endswith(b"/c")]
        shop.memory.cuts = buckets[4::4]
    stream = watch(shop)
    shop.insert(*({"_id": number, "n": 0} for number in range(30)))
    shop.run(shop.client.update(USERS, [{"q": {}, "u": {"$inc": {"n": 1}}, "multi": True}]))
    shop.run(shop.client.delete(USERS, [{"q": {"_id": {"$lt": 10}}, "limit": 0}]))
    found = all_events(shop, stream)
    assert len(found) == 70
    for place in range(70):
        again = watch(shop, resumeAfter=found[place]["_id"])
        first = events(shop, again, 3)  # and once more, behind some of the events that follow
        rest = all_events(shop, watch(shop, resumeAfter=first[-1]["_id"])) if first else []
        assert by_document([*first, *rest]) == by_document(found[place + 1 :]), place
    assert all_events(shop, watch(shop, resumeAfter=stream.resume_token.encode())) == []


def test_a_dropped_collection_ends_its_stream(shop: Shop) -> None:
    shop.insert({"_id": 1})
    stream, all_of_database = watch(shop), watch(shop, collection="")
    shop.run(shop.client.drop_collection(USERS))
    found = events(shop, stream)
    assert [one["operationType"] for one in found] == ["drop", "invalidate"]
    assert stream.is_exhausted
    end = found[-1]["_id"]
    with pytest.raises(DocumentError) as refused:
        watch(shop, resumeAfter=end)
    assert refused.value.code == Code.InvalidResumeToken
    shop.insert({"_id": 2})
    assert kinds(events(shop, watch(shop, startAfter=end))) == [("insert", 2)]
    assert kinds(events(shop, all_of_database)) == [("drop", None), ("insert", 2)]


def test_a_stream_on_a_database_has_all_collections(shop: Shop) -> None:
    stream = watch(shop, collection="")
    shop.insert({"_id": 1})
    shop.run(shop.client.insert(Namespace("other", "users"), [{"_id": 2}]))
    shop.run(shop.client.create_collection(ORDERS, is_sharded=True))
    shop.run(shop.client.insert(ORDERS, [{"_id": 3}]))
    shop.run(shop.client.rename_collection(USERS, Namespace("shop", "people")))
    assert kinds(events(shop, stream)) == [("insert", 1), ("insert", 3), ("rename", None)]
    shop.run(shop.client.drop_database("shop"))
    ends = [one["operationType"] for one in events(shop, stream)]
    assert ends == ["drop", "drop", "dropDatabase", "invalidate"]


def test_the_pipeline_selects_and_changes_events(shop: Shop) -> None:
    stages = [{"$match": {"operationType": "insert", "fullDocument.age": {"$gt": 17}}}, {"$project": {"ns": 1}}]
    stream = watch(shop, *stages)
    shop.insert({"_id": 1, "age": 17}, {"_id": 2, "age": 18})
    (event,) = events(shop, stream)
    assert event == {"_id": event["_id"], "ns": {"db": "shop", "coll": "users"}}
    stream = watch(shop, {"$project": {"_id": 0}})
    shop.insert({"_id": 3})
    with pytest.raises(DocumentError) as refused:
        events(shop, stream)
    assert refused.value.code == Code.ChangeStreamFatalError


def test_events_can_have_the_document_before_the_change(shop: Shop) -> None:
    shop.run(shop.client.create_collection(USERS, {"changeStreamPreAndPostImages": {"enabled": True}}))
    stream = watch(shop, fullDocumentBeforeChange="required")
    shop.insert({"_id": 1, "n": 1})
    for statement in ({"u": {"$inc": {"n": 1}}}, {"u": {"n": 5}}):
        shop.run(shop.client.update(USERS, [{"q": {"_id": 1}, **statement}]))
    shop.run(shop.client.delete(USERS, [{"q": {}, "limit": 0}]))
    assert [one.get("fullDocumentBeforeChange", {}).get("n") for one in events(shop, stream)] == [None, 1, 2, 5]
    shop.run(shop.client.modify_collection(USERS, {"changeStreamPreAndPostImages": {"enabled": False}}))
    shop.insert({"_id": 1})
    shop.run(shop.client.delete(USERS, [{"q": {}, "limit": 0}]))
    with pytest.raises(DocumentError) as refused:
        events(shop, stream)
    assert refused.value.code == Code.NoMatchingDocument


@pytest.mark.parametrize(
    ("stage", "options", "code"),
    [
        ({"$group": {"_id": 1}}, {}, Code.IllegalOperation),
        ({"$match": {}}, {"resumeAfter": {"_data": "00"}}, Code.InvalidResumeToken),
        ({"$match": {}}, {"startAtOperationTime": bson.Timestamp(1, 1)}, Code.ChangeStreamHistoryLost),
        ({"$match": {}}, {"fullDocuments": "default"}, 40415),
    ],
)
def test_what_a_stream_cannot_give_is_refused(
    shop: Shop, stage: Mapping[str, Any], options: Mapping[str, Any], code: int
) -> None:
    with pytest.raises(DocumentError) as refused:
        watch(shop, stage, **options)
    assert refused.value.code == code


def test_a_stream_that_does_not_wait_returns_events() -> None:
    shop = Shop()
    shop.insert({"_id": 0})
    stream = watch(shop)
    shop.insert({"_id": 1})
    assert len(shop.run(stream.next_batch(5, wait_ms=0))) == 1
