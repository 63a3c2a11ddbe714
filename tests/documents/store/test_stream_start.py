"""A change stream that begins amid commits has each of them whole or not at all, and keeps the order of each `_id`."""

from random import Random

import bson
import pytest

from tests.documents.store.change_streams import all_events, events, kinds, watch
from tests.documents.store.placed_shop import layout, placed
from tests.documents.store.shop import USERS, Shop
from zkv.core.client.changefeeds.cursor import decode_cursor, encode_cursor
from zkv.documents.store.change_streams.resume_tokens import parse_token
from zkv.documents.store.changes.cluster_time import timestamp_of
from zkv.documents.store.layout.collection import Namespace

ORDERS = Namespace("shop", "orders")
MARKS = Namespace("shop", "marks")
PEOPLE = Namespace("shop", "people")


def shop_with_documents(seed):
    shop = placed(key={"t": 1})
    shop.memory.cuts, shop.memory.random = list(layout(shop).roots[5::6]), Random(seed)
    shop.insert(*[{"_id": number, "t": number} for number in range(3)])
    return shop


def move_some(shop, rng, count):
    for _ in range(count):
        shop.run(shop.client.update(USERS, [{"q": {"_id": rng.randrange(3)}, "u": {"$inc": {"t": 1}}}]))


def before_each_shard_answers(shop, write):
    """Call `write` before each shard gives its position to the next feed that begins."""
    read, tried = shop.memory.read_changes, []

    def begin(feed, *, is_start):
        if not shop.memory.is_timed and not tried:  # the stream learns that there are no times, and begins again
            tried.append(feed)
            return read(feed, is_start=is_start)
        shop.memory.read_changes, ranges = read, []
        for place in shop.memory.random.sample(range(3), 3):
            write()
            batch = read(feed, is_start=is_start)
            [whole] = decode_cursor(batch.cursor)[1]
            ranges.append(whole._replace(start=feed.ranges[place].start, end=feed.ranges[place].end))
        return batch._replace(cursor=encode_cursor(1, sorted(ranges)))

    shop.memory.read_changes = begin


def assert_ends_with(history, found, required):
    """For each `_id`, the `found` events must be the last ones of `history`, and include the `required` ones."""
    for identity in range(3):
        whole, own, needed = (
            [(one["operationType"], one["documentKey"]["t"]) for one in some if one["documentKey"]["_id"] == identity]
            for some in (history, found, required)
        )
        assert own == whole[len(whole) - len(own) :]
        assert len(own) >= len(needed)
        assert not own or own[0][0] != "insert", "it has half of a move"


@pytest.mark.parametrize("collection", ["users", ""])
@pytest.mark.parametrize("seed", range(4))
@pytest.mark.parametrize("is_timed", [pytest.param(False, marks=pytest.mark.slow), True])
def test_stream_that_is_opened_amid_moves(is_timed, seed, collection):
    shop, rng = shop_with_documents(seed), Random(seed)
    shop.memory.is_timed = is_timed
    earlier = watch(shop)
    before_each_shard_answers(shop, lambda: move_some(shop, rng, 2))
    stream, later = watch(shop, collection=collection), watch(shop)
    move_some(shop, rng, 12)
    found = events(shop, stream, 1 + seed)
    found += all_events(shop, watch(shop, collection=collection, resumeAfter=found[-1]["_id"]) if seed % 2 else stream)
    assert_ends_with(all_events(shop, earlier), found, all_events(shop, later))


@pytest.mark.parametrize("seed", range(4))
def test_stream_that_begins_at_a_time_amid_moves(seed):
    shop, rng = shop_with_documents(seed), Random(seed)
    earlier = shop.run(shop.client.watch(*USERS, [{"$changeStream": {}}]))
    move_some(shop, rng, 8)
    later = watch(shop)
    move_some(shop, rng, 1)
    required = [bson.decode(one) for one in shop.run(later.next_batch(1, wait_ms=100))]
    later = watch(shop)
    move_some(shop, rng, 12)
    found = all_events(shop, watch(shop, startAtOperationTime=required[0]["clusterTime"]))
    required += all_events(shop, later)
    assert_ends_with(all_events(shop, earlier), found, required)
    assert len(found) == len(required) + 1


@pytest.mark.parametrize("collection", ["users", ""])
@pytest.mark.parametrize("answers_before", range(3))
def test_stream_that_is_opened_amid_a_drop(answers_before, collection):
    shop, answers = shop_with_documents(0), iter(range(3))
    before_each_shard_answers(
        shop, lambda: next(answers) == answers_before and shop.run(shop.client.drop_collection(USERS))
    )
    stream = watch(shop, collection=collection)
    shop.insert({"_id": 7})
    assert kinds(all_events(shop, stream)) == [("insert", 7)]
    assert not parse_token(stream.resume_token.encode()).returned, "a half-read drop holds the token back"


def insert_into_two_collections(shop, client):
    transaction = client.begin_transaction()
    for namespace in (USERS, ORDERS):
        shop.run(transaction.within(transaction.store.insert(namespace, [{}])))
    shop.run(transaction.commit())


def time_of_insert(shop, namespace):
    stream = watch(shop, collection="")
    shop.run(shop.client.insert(namespace, [{"_id": "new"}]))
    return bson.decode(*shop.run(stream.next_batch(1, wait_ms=100)))["clusterTime"]


def test_earlier_transaction_with_another_collection_repeats_no_drop(watched_shop):
    shop, other = watched_shop
    before = time_of_insert(shop, ORDERS)
    insert_into_two_collections(shop, other)
    shop.run(shop.client.drop_collection(USERS))
    stream = watch(shop, startAtOperationTime=time_of_insert(shop, USERS))
    assert kinds(all_events(shop, stream)) == [("insert", "new")]
    found = kinds(all_events(shop, watch(shop, startAtOperationTime=before)))
    assert [kind for kind, _ in found] == ["insert", "drop", "invalidate"]


@pytest.fixture
def watched_shop():
    """A shop that keeps its changes, and a client that knows of no stream."""
    shop = Shop()
    other = shop.new_client()
    insert_into_two_collections(shop, other)
    shop.run(shop.client.watch("shop", "", [{"$changeStream": {}}]))
    return shop, other


@pytest.mark.parametrize("is_transaction", [False, True])
def test_stream_has_the_later_writes_of_all_clients(is_transaction, watched_shop):
    shop, other = watched_shop
    shop.insert({"_id": "before"})
    time = time_of_insert(shop, MARKS)
    if is_transaction:
        insert_into_two_collections(shop, other)
    else:
        shop.run(other.insert(USERS, [{}]))
    shop.insert({"_id": "slow"})
    of_other, slow = kinds(all_events(shop, watch(shop, startAtOperationTime=time)))
    assert isinstance(of_other[1], bson.ObjectId)
    assert slow == ("insert", "slow")


@pytest.mark.parametrize("increment", [0, 1])
def test_write_of_another_client_before_the_event_of_the_time_is_not_repeated(increment, watched_shop):
    shop, other = watched_shop
    shop.run(other.insert(USERS, [{}]))
    shop.insert({"_id": "before"})
    time = time_of_insert(shop, USERS)
    stream = watch(shop, startAtOperationTime=bson.Timestamp(time.time, time.inc + increment))
    assert kinds(all_events(shop, stream)) == [("insert", "new")][increment:]


def test_rename_hides_no_write_of_another_client(watched_shop):
    shop, other = watched_shop
    time = time_of_insert(shop, MARKS)
    shop.run(other.insert(USERS, [{}]))
    shop.run(shop.client.rename_collection(USERS, PEOPLE))
    found = kinds(all_events(shop, watch(shop, collection="", startAtOperationTime=time)))
    assert [kind for kind, _ in found] == ["insert", "insert", "rename"]


def test_insert_before_a_bucket_gets_its_root_comes_with_its_deletion(watched_shop):
    shop, other = watched_shop
    time = time_of_insert(shop, MARKS)
    shop.run(other.insert(USERS, [{"_id": 1}]))
    shop.insert({"_id": 2})
    shop.run(shop.client.shard_collection(USERS, {"_id": "hashed"}))
    shop.run(shop.client.delete(USERS, [{"q": {"_id": 1}, "limit": 1}]))
    found = kinds(all_events(shop, watch(shop, startAtOperationTime=time)))
    assert found == [("insert", 1), ("insert", 2), ("delete", 1)]


@pytest.mark.parametrize("loss", ["drop", "rename"])
def test_loss_of_a_name_comes_with_the_events_of_its_next_collection(loss, watched_shop):
    shop, other = watched_shop
    time = time_of_insert(shop, MARKS)
    shop.run(other.drop_collection(USERS) if loss == "drop" else other.rename_collection(USERS, PEOPLE))
    shop.insert({"_id": 1})
    stream = watch(shop, {"$match": {"ns.coll": "users"}}, collection="", startAtOperationTime=time)
    assert kinds(all_events(shop, stream)) == [(loss, None), ("insert", 1)]


def test_earlier_rename_repeats_no_event_of_the_next_collection(watched_shop):
    shop, _ = watched_shop
    shop.run(shop.client.rename_collection(USERS, PEOPLE))
    shop.insert({"_id": 1})
    stream = watch(shop, collection="", startAtOperationTime=time_of_insert(shop, PEOPLE))
    assert kinds(all_events(shop, stream)) == [("insert", "new")]


@pytest.mark.parametrize("of_other", ["never", "before", "after"])
@pytest.mark.parametrize("seed", range(4))
def test_rename_of_a_sharded_collection_is_skipped_in_all_buckets(seed, of_other):
    shop = shop_with_documents(seed)
    other = shop.new_client()
    shop.run(shop.client.watch("shop", "", [{"$changeStream": {}}]))
    if of_other == "before":
        shop.run(other.insert(USERS, [{"_id": 7, "t": 7}]))
    shop.run(shop.client.rename_collection(USERS, PEOPLE))
    shop.run(shop.client.insert(PEOPLE, [{"_id": 8, "t": 7}]))
    time = timestamp_of(shop.memory.times.last + 2)
    if of_other == "after":
        shop.run(other.insert(PEOPLE, [{"_id": 7, "t": 7}]))
    found = kinds(all_events(shop, watch(shop, collection="", startAtOperationTime=time)))
    assert found == ([("insert", 7)] if of_other == "after" else [])


def end_a_stream(shop, end, *stages):
    """Return a stream that `end` has ended, and the name that it watches. That name then gets the document 1."""
    name = {"new name": "people", "dropDatabase": ""}.get(end, "users")
    stream = watch(shop, *stages, collection=name)
    if end == "drop":
        shop.run(shop.client.drop_collection(USERS))
    elif end == "dropDatabase":
        shop.run(shop.client.drop_database("shop"))
    elif end == "replaced":
        shop.run(shop.client.rename_collection(ORDERS, USERS, drop_target=True))
    else:
        shop.run(shop.client.rename_collection(USERS, PEOPLE))
    shop.run(shop.client.insert(Namespace("shop", name or "users"), [{"_id": 1}]))
    return stream, name


@pytest.mark.parametrize("end", ["drop", "rename", "new name", "replaced", "dropDatabase"])
@pytest.mark.parametrize("is_timed", [False, True])
def test_stream_that_resumes_just_before_its_invalidate_ends_with_it(is_timed, end, watched_shop):
    shop, _ = watched_shop
    shop.memory.is_timed = is_timed
    stream, name = end_a_stream(shop, end)
    *_, last, invalidate = all_events(shop, stream)
    for option in ("resumeAfter", "startAfter"):
        resumed = watch(shop, collection=name, **{option: last["_id"]})
        assert resumed.resume_token.encode() == last["_id"]
        assert all_events(shop, resumed) == [invalidate]
        assert resumed.is_exhausted
    assert kinds(all_events(shop, watch(shop, collection=name, startAfter=invalidate["_id"]))) == [("insert", 1)]


@pytest.mark.parametrize("end", ["drop", "new name", "dropDatabase"])
def test_last_token_is_after_an_invalidate_that_the_pipeline_hides(end, watched_shop):
    shop, _ = watched_shop
    stream, name = end_a_stream(shop, end, {"$match": {"operationType": {"$ne": "invalidate"}}})
    all_events(shop, stream)
    following = watch(shop, collection=name, startAfter=stream.resume_token.encode())
    assert kinds(all_events(shop, following)) == [("insert", 1)]
