"""In a collection with a placement, a change stream orders the events of each `_id`, with or without commit times."""

from itertools import count, cycle
from random import Random
from typing import Any
from unittest.mock import Mock, patch

import pytest

from tests.documents.store.change_streams import all_events, events, watch
from tests.documents.store.placed_shop import layout, placed
from tests.documents.store.shop import USERS, Shop
from zkv.core.client.changefeeds.changefeed import Changefeed, ChangePage, ChangesRequest
from zkv.core.client.request import WATCH
from zkv.core.shardmap.messages import Partitioner
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.id_field import encoded_id
from zkv.documents.store.layout.placement import bucket_of_values
from zkv.errors import Unavailable


def in_three_shards(*, is_timed: bool, has_roots: bool = False) -> Shop:
    shop = placed(key={"t": 1})
    shop.memory.is_timed = is_timed
    if has_roots:
        shop.run(shop.client.create_indexes(USERS, [{"key": {"name": 1}, "unique": True, "sparse": True}]))
    shop.memory.cuts = list(layout(shop).roots[5::6])
    return shop


def insert_and_delete(shop: Shop, identity: int, tenant: int) -> None:
    shop.insert({"_id": identity, "t": tenant})
    shop.run(shop.client.delete(USERS, [{"q": {"_id": identity}, "limit": 1}]))


@pytest.mark.parametrize("is_live", [False, True])
@pytest.mark.parametrize("is_timed", [False, True])
def test_the_events_of_inserts_and_deletions_need_no_second_feed(is_timed: bool, is_live: bool) -> None:
    shop, found, sent = in_three_shards(is_timed=is_timed), [], []
    stream = watch(shop)
    assert events(shop, stream) == []  # it learns whether there are times
    shop.memory.before = sent.append
    for number in range(20):
        insert_and_delete(shop, number, 7 * number)
        found += events(shop, stream) if is_live else []
    assert len(found + all_events(shop, stream)) == 40
    assert not [request for request in sent if getattr(request, "kind", None) == WATCH]
    polls = [request for request in sent if isinstance(request, ChangesRequest)]
    assert len({request.feed for request in polls}) == 1
    assert len(polls) <= (41 + 20 * is_timed if is_live else 4)  # a shard without a change is asked for its time


@pytest.mark.parametrize("has_roots", [False, True])
@pytest.mark.parametrize("obstacle", ["no room", "errors", "resumes", "resumes with times"])
def test_the_events_of_an_id_keep_their_order(obstacle: str, has_roots: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    shop, rng, found = in_three_shards(is_timed="times" in obstacle, has_roots=has_roots), Random(1), []
    stream = watch(shop)

    def refuse_to_read_ahead(request: Any) -> None:
        if isinstance(request, ChangesRequest) and not all(map(request.feed.is_wanted, request.feed.ranges)):
            raise Unavailable("no leader", effect="none")

    if obstacle == "errors":
        shop.memory.before = refuse_to_read_ahead
    elif obstacle == "no room":
        monkeypatch.setattr(limits, "CHANGES_AHEAD_BYTES", 1)
    for tenant in range(18):
        insert_and_delete(shop, tenant % 3, tenant)
        if rng.random() < 0.5:
            found += events(shop, stream, rng.randint(1, 4))
            stream = watch(shop, resumeAfter=found[-1]["_id"]) if "resumes" in obstacle else stream
    found = sorted(found + all_events(shop, stream), key=lambda event: event["documentKey"]["_id"])
    wanted = [(kind, tenant) for first in range(3) for tenant in range(first, 18, 3) for kind in ("insert", "delete")]
    assert [(event["operationType"], event["documentKey"]["t"]) for event in found] == wanted


def test_a_request_for_one_range_leaves_the_other_changes_for_later() -> None:
    feed = Changefeed("table", prefix=None, keep_s=1, after=None)
    for place, (key, end) in enumerate([(b"a", b"m"), (b"m", b"")]):
        feed.add_page(place, ChangePage(((key, 1, b""),), b"after", end, 1, Partitioner.RANGE))
    feed.next_request(b"m")
    assert [change.key for change in feed.take_batch().changes] == [b"m"]
    assert [one.position for one in feed.ranges] == [b"", b"after"]
    feed.next_request()
    assert [change.key for change in feed.take_batch().changes] == [b"a"]


def test_two_busy_shards_do_not_hold_back_the_events_of_a_third() -> None:
    shop, orders, numbers = placed(key={"t": 1}), Namespace("shop", "orders"), count()
    users = layout(shop)
    shop.memory.cuts = [users.roots[0], users.roots[8], users.id + b"g"]
    shop.memory.random = Mock(random=lambda: 0)  # each wanted shard replies
    in_upper_half = (one for one in numbers if users.bucket(encoded_id(one)) >= 8)
    tenant = next(one for one in numbers if bucket_of_values(users, [one]) < 8)
    stream = watch(shop, collection="")

    def insert_before_each_poll(request: Any) -> None:
        if isinstance(request, ChangesRequest):  # so each page has a step that the other shard's last page lacks
            shop.insert({"_id": next(in_upper_half), "t": tenant})

    shop.memory.before = insert_before_each_poll
    with patch.object(shop.memory, "random", Mock(random=cycle((0, 1)).__next__)):  # only one of the two replies
        assert events(shop, stream, 1)
    shop.run(shop.client.insert(orders, [{}]))
    assert any(event["ns"]["coll"] == "orders" for _ in range(30) for event in events(shop, stream, 1))
