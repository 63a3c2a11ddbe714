"""An expired document is absent for the store of an app, at little cost. `test_expiry_model` has all kinds of call."""

from typing import Any

import pytest
from bson import ObjectId

from tests.documents.store.change_streams import all_events, kinds, watch
from tests.documents.store.concurrent_calls import together
from tests.documents.store.expiring import TTL, Handle, date, handles
from tests.documents.store.placed_shop import is_valid, layout
from tests.documents.store.shop import USERS, Shop, ids_of
from zkv.core.client.request import CommitRequest
from zkv.documents.errors import DocumentError
from zkv.documents.store.catalogue.index_usage import IndexUses, Reads
from zkv.documents.store.layout import limits
from zkv.documents.store.operations import ttl_indexes

pytestmark = pytest.mark.rule(111)

NAME = {"key": {"name": 1}, "unique": True}
GROUP = {"key": {"group": 1}}
OLD, NEW = date(0), date(2 * 10**12)


def test_document_expires_at_the_millisecond_at_which_the_deleter_takes_it() -> None:
    shop, app, raw = handles(TTL)
    raw.insert_one({"_id": 1, "at": date(shop.now_ms - 59_999)})
    for expired in (0, 1):
        assert (app.count_documents({}), len(app.find({"_id": 1})), raw.count_documents({})) == (1 - expired,) * 2 + (
            1,
        )
        assert shop.run(ttl_indexes.expire(shop.client._state, layout(shop))) == expired
        shop.wait(0.001)


def test_write_deletes_the_expired_owners_of_its_keys_in_its_own_commit() -> None:
    shop, app, raw = handles(TTL, NAME)
    raw.insert_many([{"_id": id, "name": name, "at": OLD} for id, name in enumerate("abc")])
    with pytest.raises(DocumentError, match="E11000"):
        raw.insert_one({"_id": 0})
    stream, commits = watch(shop), len(shop.memory.writes)
    app.insert_one({"_id": 0, "name": "b"})
    assert (len(shop.memory.writes), raw.distinct("name"), is_valid(shop)) == (commits + 1, ["b", "c"], True)
    assert kinds(all_events(shop, stream)) == [("delete", 0), ("delete", 1), ("insert", 0)]


@pytest.mark.parametrize(("ordered", "inserted"), [(True, [1, 2]), (False, [1, 2, 4])])
def test_only_live_documents_are_duplicates_of_a_batch(*, ordered: bool, inserted: list[int]) -> None:
    shop, app, raw = handles(TTL)
    raw.insert_many([{"_id": 1, "at": OLD}, {"_id": 3}, {"_id": 4, "at": OLD}])
    with pytest.raises(DocumentError, match="_id: 3"):
        app.insert_many([{"_id": 2, "at": OLD}, *[{"_id": id, "new": True} for id in (1, 2, 3, 4)]], ordered=ordered)
    assert (app.distinct("_id", {"new": True}), is_valid(shop)) == (inserted, True)


@pytest.mark.parametrize("is_renewed", [False, True])
@pytest.mark.parametrize("commit", [1, 2])
def test_owner_can_change_before_it_is_replaced(*, is_renewed: bool, commit: int) -> None:
    shop, app, _ = handles(TTL, NAME)
    other, commits = Handle(shop, shop.new_client()), list[object]()
    other.insert_one({"_id": 1, "name": "a", "at": OLD})

    def interfere(request: Any) -> None:
        commits.extend([request] * (isinstance(request, CommitRequest) or getattr(request, "is_atomic", False)))
        if len(commits) == 1 and commits[-1] is not request if commit == 1 else len(commits) == 2:
            shop.memory.before = lambda request: None
            other.update_one({}, {"$set": {"at": NEW}}) if is_renewed else other.delete_one({})

    shop.memory.before = interfere
    answer = shop.run(shop.client.of_app.insert(USERS, [{"_id": 2, "name": "a"}]))
    assert (answer["n"], ids_of(app.find({})), is_valid(shop)) == (not is_renewed, [1 if is_renewed else 2], True)


def test_large_and_capped_documents_are_replaced_too() -> None:
    shop = Shop()
    shop.run(shop.client.create_collection(USERS, options={"capped": True, "size": 10**7, "max": 2}))
    for _, app, raw in (handles(TTL), handles(TTL, shop=shop)):
        raw.insert_many([{"_id": 0}, {"_id": 1, "at": OLD, "text": "x" * limits.ROW_BYTES}])
        assert app.find_one({"_id": 1}) is None
        app.insert_one({"_id": 1})
        assert raw.find({}) == [{"_id": 0}, {"_id": 1}]


def test_changed_or_dropped_index_counts_at_once_for_other_clients() -> None:
    shop, app, raw = handles(TTL)
    raw.insert_one({"_id": 1, "at": date(shop.now_ms - 90_000)})
    for seconds, count in ((100, 1), (80, 0)):
        assert app.count_documents({}) == 1 - count
        change = {"index": {"keyPattern": {"at": 1}, "expireAfterSeconds": seconds}}
        shop.run(shop.new_client().modify_collection(USERS, change))
        assert len(app.find({"_id": 1})) == count
    Handle(shop, shop.new_client()).drop_index("at_1")
    with pytest.raises(DocumentError, match="E11000"):
        app.insert_one({"_id": 1})


def test_index_that_is_not_ready_hides_nothing() -> None:
    shop, app, raw = handles(TTL)
    raw.insert_one({"_id": 1, "at": OLD})
    collection = layout(shop)
    unready = [index._replace(is_ready=False) for index in collection.indexes]
    assert shop.run(shop.client._state.catalogue.change_indexes(collection, unready))
    assert (app.count_documents({}), ids_of(app.find({}))) == (1, [1])


def test_transaction_keeps_its_first_time() -> None:
    shop, app, _ = handles(TTL)
    app.insert_one({"_id": 1, "at": date(shop.now_ms)})
    transaction = shop.client.begin_transaction()
    inside = Handle(shop, transaction.store.of_app, transaction.within)
    assert inside.count_documents({}) == 1
    shop.wait(60)
    assert (ids_of(inside.find({})), app.find({})) == ([1], [])


def test_update_of_many_revives_no_document_that_expires_meanwhile() -> None:
    shop, app, _ = handles(TTL)
    app.insert_one({"_id": 1, "at": date(shop.now_ms)})
    shop.memory.before = lambda request: shop.wait(60)
    assert app.update_many({}, {"$set": {"at": NEW}}).matched_count == 0


@pytest.mark.parametrize("query", [{"_id": 1}, {"name": "a"}])
def test_writes_that_share_a_commit_each_see_their_own_documents(query: dict[str, Any]) -> None:
    shop, _, raw = handles(TTL, NAME)
    raw.insert_one({"_id": 1, "name": "a"})
    app, stored = shop.client.of_app, shop.client
    updates = [
        (app, {"n": 1}),
        (app, {"at": OLD}),
        (app, {"n": 2}),
        (stored, {"n": 3}),
        (stored, {"n": 4}),
        (app, {"n": 5}),
    ]
    calls = [store.find_and_modify(USERS, {"query": query, "update": {"$set": one}}) for store, one in updates]
    assert [found is not None for found in together(shop, calls)] == [True, True, False, True, True, False]


def test_collection_without_a_ttl_index_needs_no_time_and_no_further_request() -> None:
    shop, _, raw = handles(GROUP)
    app = Handle(shop, shop.client._with(shop.client.of_app._state._replace(given_time=object())))
    raw.insert_many([{"_id": id, "group": id % 2} for id in range(6)])

    def use(users: Handle) -> None:
        users.count_documents({})
        users.find({"group": 1}, skip=1)
        users.update_many({"group": 1}, {"$inc": {"n": 1}})
        with pytest.raises(DocumentError, match="E11000"):
            users.insert_one({"_id": 1})

    use(raw)  # it fills the caches
    assert shop.requests_of(lambda: use(app)) == shop.requests_of(lambda: use(raw))


def test_reads_of_an_index_alone_still_read_few_documents() -> None:
    shop, _, raw = handles(TTL, GROUP)
    raw.insert_many([{"_id": ObjectId(), "group": n // 50, "at": OLD if n < 52 else NEW} for n in range(150)])
    reads = Reads(IndexUses(float))
    app = Handle(shop, shop.client.of_app.for_command(reads, None))
    assert (app.count_documents({}), app.count_documents({"group": 1})) == (98, 48)
    assert (len(app.find({"group": 1}, {"_id": 1})), len(app.find({"group": 1}, skip=47)), reads.documents) == (
        48,
        1,
        1,
    )
    assert (app.distinct("group"), reads.documents) == ([1, 2], 1 + 52 + 2)


def test_search_passes_many_expired_documents_in_few_requests() -> None:
    shop, app, raw = handles(TTL, GROUP)
    raw.insert_many([{"_id": id, "group": 1, "at": OLD if id < 300 else NEW} for id in range(301)])
    assert shop.requests_of(lambda: app.find_one({"group": 1})) < 20


def test_sample_has_its_size(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "SAMPLED_ROWS_MIN", 0)
    _, app, raw = handles(TTL)
    raw.insert_many([{"_id": id, "at": OLD if id % 2 else NEW} for id in range(400)])
    assert [id % 2 for id in ids_of(app.aggregate({"$sample": {"size": 5}}))] == [0] * 5


def test_merge_treats_an_expired_target_as_absent() -> None:
    _, app, raw = handles(TTL)
    raw.insert_many([{"_id": 1, "at": OLD, "old": True}, {"_id": 2}])
    app.aggregate({"$project": {"_id": {"$literal": 1}}}, {"$merge": {"into": "users", "whenMatched": "fail"}})
    assert raw.find({}) == [{"_id": 1}, {"_id": 2}]
