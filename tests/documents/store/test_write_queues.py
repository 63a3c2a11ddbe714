"""Callers with the same query share a search and a commit, and each gets what it would get in its turn."""

import asyncio
import sys
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from functools import partial
from random import Random
from threading import Lock
from typing import Any

import pytest

from tests.documents.store.change_streams import all_events, watch
from tests.documents.store.concurrent_calls import together
from tests.documents.store.shop import USERS, Shop
from zkv.client.documents.async_metering import run_metered
from zkv.documents.store.catalogue.access_rights import NO_RIGHTS
from zkv.documents.store.layout.retryable_writes import RetryId
from zkv.documents.store.reading.intercepted_requests import with_answers
from zkv.documents.store.reading.query_execution import Query
from zkv.documents.store.writing.pending_writes import PendingWrite
from zkv.documents.store.writing.query_shapes import shape_of
from zkv.errors import AccessDeniedError, Timeout

TAKE = {"query": {"state": "new"}, "sort": {"rank": 1}, "update": {"$set": {"state": "taken"}}}


def at(seconds: int) -> datetime:
    return datetime.fromtimestamp(1_000_000_000 + seconds, UTC).replace(tzinfo=None)


def with_jobs(count: int, *, is_sharded: bool = False, is_indexed: bool = True) -> Shop:
    shop = Shop()
    shop.run(shop.client.create_collection(USERS, {"validator": {"bad": None}}, is_sharded=is_sharded))
    indexes = [{"key": {"token": 1}, "name": "token", "unique": True, "sparse": True}]
    indexes += [{"key": {"state": 1, "rank": 1, "_id": 1}, "name": "queue"}] * is_indexed
    shop.run(shop.client.create_indexes(USERS, indexes))
    shop.insert(*[{"_id": n, "state": "new", "rank": n, "due": at(n * 7 % 5), "token": n} for n in range(count)])
    return shop


@pytest.fixture(autouse=True)
def long_slices(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("zkv.documents.limits.SLICE_S", 1_000)


def random_command(rng: Random, number: int) -> dict[str, Any]:
    updates = [
        *[TAKE["update"], {"$inc": {"rank": rng.randint(-3, 30)}}, {"$set": {"due": at(rng.randrange(6))}}] * 4,
        *[{"$set": fields} for fields in ({"state": "new"}, {"bad": 1}, {"token": rng.randrange(9)})],
    ]
    query = {
        "state": "new",
        "$or": [{"due": {"$lte": at(rng.randint(-1, 4))}}, {"due": {"$gt": at(rng.randint(3, 5))}}],
    }
    update = {"update": rng.choice(updates) | {"$setOnInsert": {"_id": 100 + number}}, "upsert": rng.random() < 0.2}
    change = {"remove": True} if rng.random() < 0.15 else update | {"new": rng.random() < 0.5}
    return {"query": query, "sort": {"rank": 1, "_id": 1}, **change}


@pytest.mark.parametrize("seed", range(24))
@pytest.mark.slow
def test_results_outcomes_and_events_are_those_of_the_calls_one_by_one(seed: int) -> None:
    rng = Random(seed)
    count, commands = rng.choice((2, 6, 25)), [random_command(rng, number) for number in range(12)]

    def calls(client):
        return [client.find_and_modify(USERS, one, retry=RetryId(b"%d" % n, 1)) for n, one in enumerate(commands)]

    def seen(at_once):
        shop = with_jobs(count, is_sharded=seed % 4 == 0, is_indexed=seed % 3 > 0)
        stream, own = watch(shop), calls(shop.client)
        results = together(shop, own) if at_once else [together(shop, [call])[0] for call in own]
        assert together(shop, calls(shop.new_client())) == results
        assert shop.run(shop.client.validate(USERS))["valid"]
        events = sorted(all_events(shop, stream), key=lambda event: event["documentKey"]["_id"])
        return results, shop.find(), [(one["operationType"], one.get("updateDescription")) for one in events]

    assert seen(True) == seen(False)


@pytest.mark.parametrize("time", [at, lambda n: 1e9 + n, lambda n: 10**12 + n])
def test_callers_with_their_own_times_share_their_requests(time: Any) -> None:
    def requests(callers):
        shop = with_jobs(30)
        queries = [{"$or": [{"state": "new"}, {"locked": {"$lte": time(n)}}]} for n in range(callers)]
        calls = [shop.client.find_and_modify(USERS, TAKE | {"query": query}) for query in queries]
        before = shop.memory.requests
        assert [job["_id"] for job in together(shop, calls)] == list(range(callers))
        return shop.memory.requests - before

    assert requests(30) == requests(3)


def test_each_caller_keeps_its_rights_time_limit_and_validation() -> None:
    shop = with_jobs(9)
    client, bad, before = shop.client, TAKE | {"update": {"$set": {"bad": 1, "state": "bad"}}}, shop.memory.requests

    def time_limit():
        if shop.memory.requests > before:
            raise Timeout("the time is over")

    callers = [(client, TAKE), (client.without_validation(), bad), (client, TAKE), (client, bad)]
    callers += [(client.acting_for(NO_RIGHTS), TAKE), (client, TAKE)]
    results = together(shop, [store.find_and_modify(USERS, command) for store, command in callers], {2: time_limit})
    assert results[3:5] == [121, AccessDeniedError]
    assert results[2] is Timeout
    assert [job["state"] for job in shop.find()[:4]] == ["taken", "bad", "taken", "new"]


def test_time_limit_that_ends_a_commit_fails_no_other_caller() -> None:
    shop = with_jobs(4)

    def time_limit():
        if shop.find({"_id": 1, "state": "taken"}):
            raise Timeout("the time is over", effect="unknown")

    results = together(shop, [shop.client.find_and_modify(USERS, TAKE) for _ in range(4)], {1: time_limit})
    assert results.pop(1) is Timeout
    assert [job["_id"] for job in results] == [0, 2, 3]


@pytest.mark.slow
@pytest.mark.parametrize("query", [{"_id": 0}, {"state": "new"}])
def test_threads_of_one_client_apply_each_update_once(query: dict[str, Any]) -> None:
    shop, lock, interval_s = with_jobs(1), Lock(), sys.getswitchinterval()

    def answer(request):
        yield from ()
        with lock:
            return shop.memory.ask(request)

    def increment(_):
        steps = shop.client.find_and_modify(USERS, {"query": query, "update": {"$inc": {"rank": 1}}})
        return shop.run(with_answers(steps, answer))["value"]["rank"]

    sys.setswitchinterval(1e-6)
    try:
        with ThreadPoolExecutor(6) as pool:
            assert sorted(pool.map(increment, range(600))) == list(range(600))
    finally:
        sys.setswitchinterval(interval_s)


def test_no_job_is_still_taken_when_another_thread_can_lead(monkeypatch: pytest.MonkeyPatch) -> None:
    shop, jobs, taken = with_jobs(4), set(), []

    def set_field(job, name, value):
        if name == "outcome" and value is not None and not job.is_taken:
            taken.extend(one for one in jobs if one.is_taken)
        jobs.add(job)
        object.__setattr__(job, name, value)

    monkeypatch.setattr(PendingWrite, "__setattr__", set_field)
    assert len(together(shop, [shop.client.find_and_modify(USERS, TAKE) for _ in range(4)])) == len(jobs) == 4
    assert taken == []


def test_document_that_leaves_the_hinted_index_is_not_found_again() -> None:
    shop, command = with_jobs(4), {"hint": "token", "update": {"$unset": {"token": 1}, "$inc": {"rank": 1}}}
    results = together(shop, [shop.client.find_and_modify(USERS, command) for _ in range(4)])
    assert [job["_id"] for job in results] == [0, 1, 2, 3]


@pytest.mark.parametrize(
    "query",
    [
        lambda n: {"due": at(n)},
        lambda n: {"due": {"$not": {"$lt": at(n)}}},
        lambda n: {"$nor": [{"due": {"$lt": at(n)}}]},
        lambda n: {"due": {"a": 1, "$lt": at(n)}},
        lambda n: {"due": {"$lt": at(0) if n else 10**12}},
        lambda n: {"rank": {"$lt": n}},
        lambda n: {"$expr": {"$lt": ["$due", "$$NOW"]}},
    ],
)
def test_other_differences_prevent_a_shared_search(query: Any) -> None:
    first, second = (shape_of(Shop().client._state, Query(query(n))).name for n in range(2))
    assert not first or first != second


@pytest.mark.parametrize("requests", range(1, 5))
def test_cancelled_caller_fails_no_other_caller(requests: int) -> None:
    shop, tasks, sent = with_jobs(4), [], []

    async def ask(place, request):
        answer = shop.memory.ask(request)
        sent.append(place)
        if place == 1 and sent.count(1) == requests:
            tasks[1].cancel()
        await asyncio.sleep(0)
        return answer

    async def run():
        calls = [run_metered(shop.client.find_and_modify(USERS, TAKE), partial(ask, place)) for place in range(4)]
        tasks.extend(map(asyncio.ensure_future, calls))
        await asyncio.wait(tasks)

    asyncio.run(run())
    assert tasks.pop(1).cancelled() == (sent.count(1) >= requests)
    assert [task.result()["value"]["_id"] for task in tasks] in ([0, 1, 2], [0, 2, 3])
    assert not shop.client._state.rows.queues
