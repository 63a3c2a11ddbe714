"""A change stream returns commits in the order of their times, whatever the order in which the shards have them."""

from random import Random

import bson
import pytest

from tests.documents.store.change_streams import all_events, events, kinds, watch
from tests.documents.store.shop import USERS, Shop
from zkv.core.commit_times import commit_time_after, time_at
from zkv.documents.errors import DocumentError
from zkv.documents.store.changes.cluster_time import OF_CLUSTER, Clock, timestamp_of
from zkv.documents.store.layout import limits

pytestmark = pytest.mark.rule(99)


def in_four_shards(seed=0):
    shop = Shop()
    shop.run(shop.client.create_collection(USERS, is_sharded=True))
    shop.memory.cuts = [key[:17] for key in shop.memory.keys if key.endswith(b"/c")][4::4]
    shop.memory.random = Random(seed)
    return shop


def insert_out_of_order(shop, count):
    """Commit pairs of documents in a random order, with times in the order of their ids. Returns these times."""
    times = [shop.memory.seen.highest]
    for _ in range(count):
        times.append(commit_time_after(times[-1], 1))
    for number in shop.memory.random.sample(range(count), count):
        transaction = shop.client.begin_transaction()
        for identity in (2 * number, 2 * number + 1):
            shop.run(transaction.within(transaction.store.insert(USERS, [{"_id": identity}])))
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr("tests.documents.store.memory_times.commit_time_after", lambda *_, n=number: times[n + 1])
            shop.run(transaction.commit())
    return times[1:]


def ids(found):
    return [identity for _, identity in kinds(found)]


@pytest.mark.parametrize("has_room", [True, False])
@pytest.mark.parametrize("seed", range(2))
def test_events_are_in_the_order_of_their_times_after_each_token(seed, has_room, monkeypatch):
    if not has_room:
        monkeypatch.setattr(limits, "HELD_CHANGES_BYTES", 1)
    shop = in_four_shards(seed)
    stream = watch(shop)
    insert_out_of_order(shop, 6)
    found = all_events(shop, stream)
    assert ids(found) == [*range(12)]
    for place, event in enumerate(found):
        assert ids(all_events(shop, watch(shop, resumeAfter={"_data": event["_id"]["_data"]}))) == [
            *range(place + 1, 12)
        ]


def test_a_token_within_a_commit_is_exact_although_a_later_change_has_no_time():
    shop = in_four_shards()
    stream = watch(shop)
    insert_out_of_order(shop, 6)
    found = all_events(shop, stream)
    shop.memory.is_timed = False
    shop.insert({"_id": 12})
    shop.memory.is_timed = True
    for place, event in enumerate(found):
        assert sorted(ids(all_events(shop, watch(shop, resumeAfter=event["_id"])))) == [*range(place + 1, 13)]


@pytest.mark.parametrize("resumes", [False, True])
def test_a_stream_has_each_event_once_while_the_shards_begin_to_give_times(resumes):
    shop, found = in_four_shards(), []
    shop.memory.is_timed = False
    stream = watch(shop)
    for number in range(24):
        shop.memory.is_timed = number >= 12
        shop.insert({"_id": number})
        if number % 3 == 0:
            found += events(shop, stream, 2)
            stream = watch(shop, resumeAfter=stream.resume_token.encode()) if resumes else stream
    assert sorted(ids(found + all_events(shop, stream))) == [*range(24)]
    assert events(shop, stream) == []
    assert stream.resume_token.is_merged


def test_a_drop_by_an_older_client_is_one_event_although_its_times_differ():
    shop = in_four_shards()
    stream = watch(shop)
    shop.insert({"_id": 1})
    found, first, times = events(shop, stream), shop.memory.version + 1, shop.memory.times
    shop.run(shop.client.drop_collection(USERS))
    for version in range(first, shop.memory.version + 1):
        times.commit(range(version, version + 1))
        times.of_versions[version] = times.last + 8, version  # see `is_partial`
    assert kinds(found + all_events(shop, stream)) == [("insert", 1), ("drop", None), ("invalidate", None)]


def test_a_start_before_a_drop_needs_only_the_shards_of_the_dropped_collection():
    shop = Shop()
    shop.memory.cuts = [b"%x" % digit for digit in range(1, 16)]
    shop.insert({"_id": 0})
    watch(shop)
    shop.insert({"_id": 1})
    time = timestamp_of(shop.memory.times.last)
    shop.run(shop.client.drop_collection(USERS))
    shop.insert({"_id": 2})
    found = all_events(shop, watch(shop, startAtOperationTime=time))
    assert kinds(found) == [("insert", 1), ("drop", None), ("invalidate", None)]


def test_a_stream_from_a_future_time_has_no_earlier_event():
    shop = in_four_shards()
    watch(shop)
    stream = watch(shop, startAtOperationTime=bson.Timestamp(shop.now_ms // 1_000 + 100, 0))
    shop.insert({"_id": 1})
    shop.wait(100)
    shop.insert({"_id": 2})
    assert ids(all_events(shop, stream)) == [2]


@pytest.mark.parametrize("is_renamed", [False, True])
def test_a_stream_from_a_future_time_follows_the_collection_that_has_the_name_by_then(is_renamed):
    shop, other = in_four_shards(), USERS._replace(collection="other")
    shop.memory.cuts.append(b"catalogue/")  # a shard that keeps no changes
    watch(shop)
    stream = watch(shop, startAtOperationTime=bson.Timestamp(shop.now_ms // 1_000 + 100, 0))
    shop.run(shop.client.rename_collection(USERS, other) if is_renamed else shop.client.drop_collection(USERS))
    shop.wait(100)
    shop.run(shop.client.insert(other, [{"_id": 1}]))
    shop.insert({"_id": 2})
    assert ids(all_events(shop, stream)) == [2]


@pytest.mark.parametrize("is_dropped", [False, True])
def test_a_lagging_shard_hides_no_drop_before_the_start(is_dropped, monkeypatch):
    shop = in_four_shards()
    memory, page_of = shop.memory, shop.memory._changes_page
    memory.cuts.append(b"catalogue/")  # a shard that keeps no changes, so the whole table refuses the start
    watch(shop)
    early, lag_ends_ms = commit_time_after(memory.seen.highest, 1), shop.now_ms + 9_000
    shop.wait(1)

    def lagging_page(window, most=None):
        page = page_of(window, most)
        return page._replace(resolved=0, kept_after=min(page.kept_after, early - 1)) if window.prefix else page

    def end_lag(_):
        if shop.now_ms >= lag_ends_ms:
            memory.before, memory._changes_page = lambda _: None, page_of
            with monkeypatch.context() as patch:
                patch.setattr("tests.documents.store.memory_times.commit_time_after", lambda *_: early)
                if is_dropped:
                    shop.run(shop.new_client().drop_collection(USERS))

    def written():
        stream = watch(shop, startAtOperationTime=timestamp_of(commit_time_after(early, 1)))
        shop.wait(9)
        shop.insert({"_id": 2})
        return ids(all_events(shop, stream))

    memory.before, memory._changes_page = end_lag, lagging_page
    assert written() == [2]


def test_changes_without_a_time_are_read_from_a_token_but_not_from_a_time():
    shop = in_four_shards()
    shop.memory.is_timed = False
    stream, before = watch(shop), time_at(shop.now_ms)
    shop.insert({"_id": 1})
    shop.memory.is_timed = True
    shop.insert({"_id": 2})
    assert sorted(ids(all_events(shop, stream))) == [1, 2]
    with pytest.raises(DocumentError, match="not kept"):
        watch(shop, startAtOperationTime=timestamp_of(before + OF_CLUSTER))
    with pytest.raises(DocumentError, match="gateway's clock"):
        watch(shop, startAtOperationTime=timestamp_of(Clock().stamp(shop.now_ms)))
