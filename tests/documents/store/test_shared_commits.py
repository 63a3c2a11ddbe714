"""Concurrent writes in a collection with a placement share commits, and each caller gets its own outcome."""

import asyncio
from concurrent.futures import Future, ThreadPoolExecutor
from threading import Lock, Semaphore
from typing import Any

import pytest

from tests.documents.store.change_streams import all_events, watch
from tests.documents.store.concurrent_calls import together
from tests.documents.store.placed_shop import asked, is_valid, placed
from tests.documents.store.shop import USERS, Shop
from zkv.client.documents import blocking as documents
from zkv.client.documents.async_metering import run_metered
from zkv.core.client.request import CommitRequest
from zkv.core.shard.commands import Delete, PutIf
from zkv.documents.errors import Code
from zkv.documents.meter import CURRENT
from zkv.documents.methods import CollectionMethods
from zkv.documents.store.catalogue.access_rights import NO_RIGHTS
from zkv.documents.store.layout import keys, requests
from zkv.documents.store.layout.retryable_writes import RetryId
from zkv.errors import AccessDeniedError, Timeout, Unavailable, ZkvError

both_kinds = pytest.mark.parametrize("retries", [False, True])


@pytest.fixture(autouse=True)
def no_time_limits(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("zkv.documents.limits.SLICE_S", 1_000)
    monkeypatch.setattr("zkv.documents.store.writing.shared_commits._PAUSES_MAX", 10_000)


def insert(store: Any, number: int, retries: bool = False, **fields: Any) -> Any:
    """Insert one document, for `together`. The value is 1, the code of a refusal, or an error's type and effect."""
    retry = RetryId(bytes([number]) * 16, 1) if retries else None
    try:
        reply = yield from store.insert(USERS, [{"_id": number, "t": str(number), "at": 0, **fields}], retry=retry)
    except ZkvError as error:
        return {"value": (type(error), error.effect)}
    return {"value": reply["n"] or reply["writeErrors"][0]["code"]}


def inserts(store: Any, retries: bool = False) -> list[Any]:
    return [insert(store, number, retries) for number in range(1, 9)]


def documents_in(request: Any) -> int:
    items = getattr(request, "items", ())
    if isinstance(request, CommitRequest):
        items = [item for _, item in items]
    return sum(isinstance(item, PutIf | Delete) and keys.kind_of(item.key) == keys.DOCUMENT for item in items)


def sent(shop: Shop) -> list[int]:
    """A list that gets the number of documents that each further request writes."""
    sizes: list[int] = []
    shop.memory.before = lambda request: sizes.append(documents_in(request))
    return sizes


@both_kinds
def test_waiting_inserts_share_a_commit(retries: bool) -> None:
    shop = placed(1)
    stream, sizes = watch(shop), sent(shop)
    assert together(shop, inserts(shop.client, retries)) == [1] * 8
    assert max(sizes) >= 4
    assert sorted(int(event["documentKey"]["t"]) for event in all_events(shop, stream)) == [*range(1, 9)]
    assert together(shop, inserts(shop.new_client(), retries)) == [1 if retries else Code.DuplicateKey] * 8
    assert is_valid(shop)
    assert not shop.client._state.rows.queues


@both_kinds
def test_each_caller_gets_its_own_error(retries: bool) -> None:
    shop = placed(1)
    store = shop.client
    calls = [insert(store, 9, retries, _id=0), insert(store, 10, t=[]), insert(store.acting_for(NO_RIGHTS), 11)]
    errors = [Code.DuplicateKey, Code.ShardKeyNotFound, (AccessDeniedError, "none")]
    assert together(shop, inserts(store, retries) + calls) == [1] * 8 + errors
    assert len(shop.find({})) == 9


@pytest.mark.parametrize("tenant", [8, 9])
def test_one_of_two_waiting_inserts_gets_an_id(tenant: int) -> None:
    shop = placed(1)
    calls = [*inserts(shop.client), insert(shop.client, tenant, _id=8)]
    assert together(shop, calls) == [1] * 8 + [Code.DuplicateKey]
    assert is_valid(shop)


@pytest.mark.parametrize("fields", [{}, {"t": {"id": "a"}}, {"t": {"id": 2.0}}])
def test_a_generated_id_needs_no_second_bucket(fields: Any) -> None:
    shop = placed(1, key={"t.id": 1})
    [buckets] = asked(shop, lambda: shop.run(CollectionMethods(shop.client, USERS).insert_one(dict(fields))))
    assert len(buckets) == 1


def test_threads_share_a_commit(monkeypatch: pytest.MonkeyPatch) -> None:
    shop, lock, arrived, seen = placed(1), Lock(), Semaphore(0), set()
    sizes, block = sent(shop), documents.ThreadMeter.block

    def arrive() -> None:
        if CURRENT.get() not in seen:
            seen.add(CURRENT.get())
            arrived.release()

    def ask(request: Any, timeout_s: Any) -> Any:
        arrive()
        future: Future[Any] = Future()
        with lock:
            future.set_result(shop.memory.ask(request))
        return future

    monkeypatch.setattr(documents.ThreadMeter, "block", lambda *given: (arrive(), block(*given)))
    with ThreadPoolExecutor(8) as pool, lock:  # no request ends until all threads have begun
        calls = []
        for steps in inserts(shop.client):
            calls.append(pool.submit(documents.run, ask, steps))
            assert arrived.acquire(timeout=60)
    assert [call.result()["value"] for call in calls] == [1] * 8
    assert sorted(sizes) == [1, 1, 6]
    assert is_valid(shop)


def test_a_long_insert_is_repeated_without_effect(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("zkv.documents.store.layout.limits.WRITE_OPERATIONS", 100)
    shop, retry = placed(1), RetryId(b"s" * 16, 1)
    many = [{"_id": 119 - number, "t": "a"} for number in range(120)]
    for store in (shop.client, shop.new_client()):
        reply = shop.run(store.insert(USERS, many, retry=retry))
        assert (reply["n"], [error["index"] for error in reply["writeErrors"]]) == (119, [119])


@pytest.mark.rule(86)
def test_an_insert_with_older_indexes_does_not_join() -> None:
    shop = placed(1)
    current = shop.new_client()
    current._state = current._state._replace(rows=current._state.rows._replace(queues=shop.client._state.rows.queues))
    shop.run(current.create_indexes(USERS, [{"key": {"at": 1}, "name": "at"}]))
    shop.run(insert(current, 10))
    assert together(shop, [*inserts(current), insert(shop.client, 9)]) == [1] * 9
    assert is_valid(shop)


@both_kinds
def test_a_lost_reply_gives_no_false_duplicate(retries: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    shop = placed(1)
    ask, lost = shop.memory.ask, []

    def lose_one(request: Any) -> Any:
        answer = ask(request)
        if documents_in(request) > 2 and not lost:
            lost.append(documents_in(request))
            raise Timeout("no reply", effect="unknown")
        return answer

    monkeypatch.setattr(shop.memory, "ask", lose_one)
    errors = [outcome for outcome in together(shop, inserts(shop.client, retries)) if outcome != 1]
    assert errors == [(Timeout, "unknown")] + [(Unavailable, "unknown")] * (0 if retries else lost[0] - 1)
    assert len(shop.find({})) == 9


def test_inserts_pass_a_commit_that_does_not_end(monkeypatch: pytest.MonkeyPatch) -> None:
    for module in ("shared_commits", "bucket_turns"):
        monkeypatch.setattr(f"zkv.documents.store.writing.{module}._PAUSES_MAX", 1)
    shop = placed(1)

    def stuck() -> Any:
        steps = insert(shop.client, 9)
        next(steps)
        for _ in range(200):
            if (count := sum(sizes)) == 8:
                break
            yield requests.UNTIL_WOKEN
        steps.close()
        return {"value": count}

    sizes = sent(shop)
    assert together(shop, [stuck(), *inserts(shop.client)]) == [8] + [1] * 8


ADD = {"update": {"$inc": {"n": 1}}, "new": True}


def modify(store: Any, session: int, retries: bool, query: Any, **command: Any) -> Any:
    """Run findAndModify, for `together`. The value is the number of documents, or an error's type and effect."""
    retry = RetryId(bytes([session]) * 16, 1) if retries else None
    try:
        reply = yield from store.find_and_modify(USERS, {"query": query, **command}, retry=retry)
    except ZkvError as error:
        return {"value": (type(error), error.effect)}
    return {"value": reply["lastErrorObject"]["n"]}


def writes(store: Any, kind: str, retries: bool) -> list[Any]:
    """Eight writes of different documents, for `placed(9)`."""
    if kind == "upsert":
        return [modify(store, n, retries, {"_id": -n, "t": "a", "at": 0}, upsert=True, **ADD) for n in range(1, 9)]
    return [modify(store, n, retries, {"_id": n}, **(ADD if kind == "update" else {"remove": True})) for n in range(8)]


@pytest.mark.parametrize(
    ("kind", "retries"), [("upsert", False), ("upsert", True), ("delete", False), ("delete", True), ("update", True)]
)
def test_writes_of_different_documents_share_a_commit(kind: str, retries: bool) -> None:
    shop = placed(9)
    stream, sizes = watch(shop), sent(shop)
    assert together(shop, writes(shop.client, kind, retries)) == [1] * 8
    assert max(sizes) >= 4
    if retries:
        assert together(shop, writes(shop.new_client(), kind, retries)) == [1] * 8
    assert [event["operationType"] for event in all_events(shop, stream)] == [kind.replace("upsert", "insert")] * 8
    assert is_valid(shop)
    assert not shop.client._state.rows.queues


@pytest.mark.parametrize("removes", [False, True])
def test_two_writes_of_one_document_share_no_commit(removes: bool) -> None:
    shop, command = placed(1), {"remove": True} if removes else ADD
    calls = [modify(shop.client, n, True, {"at": {"$lt": n}}, **command) for n in range(1, 9)]
    assert sum(together(shop, calls)) == (1 if removes else 8)
    assert [document["n"] for document in shop.find({})] == ([] if removes else [8])
    assert is_valid(shop)


@pytest.mark.rule(86)
def test_two_updates_of_one_document_that_wait_behind_others_both_count() -> None:
    shop = placed(5)
    calls = [modify(shop.client, n, True, {"at": min(n, 4), "other": {"$ne": n}}, **ADD) for n in range(8)]
    assert together(shop, calls) == [1] * 8
    assert [document["n"] for document in shop.find(sort={"at": 1})] == [1, 1, 1, 1, 4]


def test_a_move_shares_no_commit() -> None:
    shop = placed(9)
    calls = [modify(shop.client, n, False, {"_id": n}, update={"$set": {"t": "c"}}) for n in range(9)]
    assert together(shop, calls) == [1] * 9
    assert [document["t"] for document in shop.find({})] == ["c"] * 9
    assert is_valid(shop)


@both_kinds
@pytest.mark.parametrize("kind", ["insert", "upsert", "delete"])
@pytest.mark.parametrize("fault", ["cancelled", "reply lost", "request lost", "outage"])
def test_no_caller_gets_a_false_outcome_of_a_shared_commit(kind: str, retries: bool, fault: str) -> None:
    shop, hit = placed(1 if kind == "insert" else 9), []
    stream = watch(shop)

    async def ask(request: Any, caller: Any) -> Any:
        await asyncio.create_task(nothing())
        if hit and fault == "outage":
            raise Unavailable("no leader", effect="none")
        if hit or documents_in(request) < 3:
            return shop.memory.ask(request)
        hit.append(documents_in(request))
        answer = shop.memory.ask(request) if fault != "request lost" else None
        if fault != "cancelled":
            raise Timeout("no reply", effect="unknown")
        caller.cancel()
        await asyncio.create_task(nothing())
        return answer

    async def nothing() -> None:
        """A task of this lets the other callers run."""

    async def run() -> Any:
        calls = inserts(shop.client, retries) if kind == "insert" else writes(shop.client, kind, retries)
        tasks = [run_metered(steps, lambda request: ask(request, asyncio.current_task())) for steps in calls]
        return await asyncio.gather(*tasks, return_exceptions=True)

    outcomes = [one["value"] for one in asyncio.run(run()) if not isinstance(one, asyncio.CancelledError)]
    done, refused = outcomes.count(1), outcomes.count((Unavailable, "none"))
    written = [event["documentKey"]["_id"] for event in all_events(shop, stream)]
    assert hit
    assert set(outcomes) <= {1, (Timeout, "unknown"), (Unavailable, "unknown"), (Unavailable, "none")}
    assert len(set(written)) == len(written) == (done if fault == "request lost" else 8 - refused)
    if fault == "cancelled" or (retries and fault != "outage"):
        assert done == 7
    assert is_valid(shop)
