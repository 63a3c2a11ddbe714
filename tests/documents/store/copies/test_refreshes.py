"""A copy answers at one moment, after a request that was sent after the call began (rule 117)."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from threading import Event

import pytest

from tests.cluster.waits import wait_until
from tests.documents.store.copies.items import ALL, ITEMS, Items, is_refresh
from tests.documents.store.paused import Paused
from tests.documents.store.stepping import Running
from zkv.client.documents.async_metering import run_metered
from zkv.core.client.steps import TimeLimited
from zkv.documents import limits
from zkv.documents.store.layout import limits as layout_limits
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.values import encode_key
from zkv.errors import HistoryGone, Timeout, Unavailable

pytestmark = pytest.mark.rule(117)


def started(items):
    """A count whose first request has its answer, which the count has not seen yet."""
    return Running(items.shop, items.counting()).advance(1)


def outcome_of(running):
    assert running.advance(1_000).is_done
    return running.outcome


async def count_in_loop(items, gate):
    """Each answer is computed at once, but arrives only when the gate is open."""

    async def ask(request):
        answer = items.shop.memory.ask(request)
        await gate.wait()
        return answer

    return await run_metered(items.counting(), ask)


@pytest.mark.parametrize(
    "call",
    [
        lambda items: items.count_documents(ALL),
        lambda items: items.find(ALL).sort("n", -1).limit(3).to_list(),
        lambda items: items.find_one(ALL, sort=[("n", -1)]),
        lambda items: items.find(ALL).sort("n", -1).page(3).items,
        lambda items: items.distinct("n"),
        lambda items: items.aggregate([{"$group": {"_id": "$n", "count": {"$sum": 1}}}]).to_list(),
    ],
    ids=["count", "find", "find_one", "page", "distinct", "group"],
)
def test_a_warm_query_is_one_request_that_also_brings_the_changes(call):
    items = Items()
    items.warm(call=lambda: call(items.copied.items))
    for _ in range(2):
        expected = call(items.usual.items)
        items.sent.clear()
        assert (call(items.copied.items), len(items.sent), items.refreshes) == (expected, 1, 1)
        items.add(1)


def test_calls_that_wait_share_the_next_request_and_not_the_one_in_flight():
    items = Items().warm()
    first = started(items)
    items.add(1)
    waiting = [started(items) for _ in range(3)]
    assert [outcome_of(one) for one in (first, *waiting)] == [10, 11, 11, 11]
    assert items.refreshes == 2


def test_threads_share_a_request():
    items, has_answer, may_go_on = Items().warm(), Event(), Event()
    [copy], answer = items.copies, items.shop.memory.on_rows

    def delayed(request):
        found = answer(request)
        if is_refresh(request):
            has_answer.set()
            assert may_go_on.wait(30)
        return found

    items.shop.memory.on_rows = delayed
    with ThreadPoolExecutor(4) as threads:
        first = threads.submit(items.count)
        assert has_answer.wait(30)
        items.add(1)
        waiting = [threads.submit(items.count) for _ in range(3)]
        wait_until(lambda: len(copy._waiting) == 3, "three calls wait")
        may_go_on.set()
        assert [one.result() for one in (first, *waiting)] == [10, 11, 11, 11]
    assert (items.refreshes, copy.table.readers) == (2, 0)


@pytest.mark.parametrize("cancelled", [None, 0, 1, 2])
def test_tasks_share_a_request_also_if_one_is_cancelled(cancelled):
    async def main():
        gate = asyncio.Event()
        tasks = [asyncio.create_task(count_in_loop(items, gate))]
        while not items.refreshes:
            await asyncio.sleep(0)
        items.add(1)
        tasks += [asyncio.create_task(count_in_loop(items, gate)) for _ in range(3)]
        while len(copy._waiting) < 3:
            await asyncio.sleep(0)
        if cancelled is not None:
            tasks.pop(cancelled).cancel()
        gate.set()
        return await asyncio.gather(*tasks)

    items = Items().warm()
    [copy] = items.copies
    assert asyncio.run(main()) == [count for place, count in enumerate([10, 11, 11, 11]) if place != cancelled]
    assert (items.refreshes, items.copies, copy.table.readers) == (2, [copy], 0)


@pytest.mark.parametrize("error", [None, Timeout("slow"), Unavailable("down", effect="none")])
def test_the_nodes_answer_all_calls_of_a_cancelled_slow_or_failed_refresh_and_the_copy_stays(error):
    items = Items().warm()
    first, steps = started(items), items.counting()
    leader, served = Paused(items.shop, steps), started(items)
    items.add(1)
    assert outcome_of(first) == 10
    assert (type(leader.advance().request), leader.request.timeout_s) == (TimeLimited, 1.0)
    copies, answered = items.copies, items.pool.answered
    if error is None:
        steps.close()
    else:
        leader.resume(error)
        assert leader.finish() == 11
    assert (outcome_of(served), items.pool.answered) == (11, answered)
    assert (items.count(), items.pool.answered, items.copies) == (11, answered + 1, copies)


def test_a_call_stops_waiting_for_a_refresh_that_does_not_end():
    items = Items().warm()
    stuck = started(items)
    items.add(1)
    assert (outcome_of(started(items)), outcome_of(stuck), items.copies[0].table.readers) == (11, 10, 0)


def test_each_request_of_a_load_has_the_short_timeout():
    items = Items()
    items.shop.run(items.store.current(ITEMS))
    call, kinds = Paused(items.shop, items.counting()), set()
    while call.request is not None:
        kinds.add(type(call.request))
        call.advance()
    assert (call.result, items.pool.answered, kinds) == (10, 1, {TimeLimited})


def test_lost_changes_end_the_copy():
    def lose(request):
        if is_refresh(request):
            items.shop.memory.before = items.sent.append
            raise HistoryGone("the changes are gone")

    items = Items().warm()
    [copy] = items.copies
    items.add(1)
    items.shop.memory.before = lose
    assert (items.count(), copy in items.copies, items.warm().count()) == (11, False, 11)


def test_a_refresh_that_ends_inside_a_commit_answers_nothing():
    items = Items().warm()
    items.add(40)  # more than the pages of one refresh
    assert [items.count() for _ in range(4)] == [50] * 4
    assert items.is_answered(items.count)


def test_a_reader_keeps_its_moment_while_the_copy_takes_further_changes():
    items = Items().warm()
    first, leader, reader = started(items), started(items), started(items)
    assert (outcome_of(first), outcome_of(leader)) == (10, 10)
    items.add(40)
    assert (items.count(), outcome_of(reader)) == (50, 10)


def test_a_call_that_ends_while_it_applies_changes_ends_the_copy(monkeypatch):
    async def ask(request):
        return items.shop.memory.ask(request)

    def check():
        if copy.table.content_bytes > before:
            raise Timeout("operation exceeded time limit")

    items = Items().warm()
    [copy] = items.copies
    before = copy.table.content_bytes
    items.add(2)
    monkeypatch.setattr(limits, "SLICE_STEPS", 0)
    with pytest.raises(Timeout):
        asyncio.run(run_metered(items.counting(), ask, check))
    assert (items.copies, items.count()) == ([], 12)


def test_a_load_loses_no_commit_between_its_requests(monkeypatch):
    monkeypatch.setattr(layout_limits, "PAGE_ROWS", 4)
    items = Items()
    call, changed = Paused(items.shop, items.counting()), 0
    while call.request is not None and not items.refreshes > 1:
        changed += 1
        items.usual.items.insert_one({"_id": -changed, "n": changed})  # before the position of the scan
        call.advance()
    call.finish()
    assert items.warm().count() == 10 + changed


def test_a_document_that_was_renewed_in_time_has_not_expired():
    def in_seconds(seconds):
        return {"$set": {"until": datetime.fromtimestamp(items.shop.now_ms / 1_000 + seconds, UTC)}}

    items = Items(1)
    items.usual.items.create_index("until", expireAfterSeconds=0)
    items.usual.items.update_one({"_id": 0}, in_seconds(10))
    answered = items.warm().pool.answered
    call = Running(items.shop, items.store.of_app.count(ITEMS, ALL)).advance(1)
    items.usual.items.update_one({"_id": 0}, in_seconds(100))
    items.shop.wait(20)
    assert outcome_of(call) == 1
    items.shop.wait(100)
    assert (items.count(), items.pool.answered) == (0, answered + 2)


def test_a_query_shows_no_commit_without_an_earlier_one_of_a_shard_whose_clock_is_ahead(monkeypatch):
    ways = Items()
    name, memory = Namespace("shop", "spread"), ways.shop.memory
    ways.shop.run(ways.shop.client.create_collection(name, is_sharded=True))
    ways.usual.spread.insert_many({"_id": id, "n": 0} for id in range(40))
    memory.cuts = [cut := ways.shop.run(ways.shop.client.current(name)).prefixes[8]]
    collection = ways.shop.client.cached(name)
    buckets = {collection.bucket(encode_key(id)) >= 8: id for id in range(40)}
    ways.warm(call=lambda: ways.copied.spread.count_documents({"n": 1}))
    page_of, writes = memory._changes_page, [buckets[False], buckets[True]]

    def ahead_in_first_shard(window, most=None):
        while window.start >= cut and writes:  # the first shard has replied
            ways.usual.spread.update_one({"_id": writes.pop(0)}, {"$set": {"n": 1}})
        page = page_of(window, most)
        return page._replace(resolved=2**62) if window.start < cut else page

    monkeypatch.setattr(memory, "_changes_page", ahead_in_first_shard)
    assert ways.is_answered(lambda: writes.append(ways.copied.spread.count_documents({"n": 1})))
    assert writes == [2]
