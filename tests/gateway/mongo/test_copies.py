"""The gateway answers queries from its copies of collections, and keeps its rules."""

import asyncio
from contextlib import nullcontext
from math import inf

import pytest
from bson import Int64

from tests.gateway.mongo.secured import SESSION, Document, Secured, frame
from zkv import budget, limits
from zkv.core.access.rules import Right
from zkv.core.client.request import WATCH
from zkv.documents import limits as document_limits
from zkv.documents.errors import Code
from zkv.documents.store.copies.copy import KEEP_S
from zkv.documents.store.copies.pool import SWEEP_S, Pool
from zkv.errors import InvalidRequest, Timeout
from zkv.gateway.mongo.background_jobs import keep_tidy
from zkv.gateway.mongo.call import Gateway
from zkv.gateway.mongo.copies import new_pool
from zkv.gateway.mongo.replica_set import ReplicaSet

MIB = 1024 * 1024
FIND = {"find": "people", "filter": {"age": 1}, "$db": "shop"}
MINUTE = {"maxTimeMS": 60_000}
GROUP = [{"$group": {"_id": "$age", "n": {"$sum": 1}}}]


@pytest.fixture
def pool(secured: Secured) -> Pool:
    """That of the first gateway, which has a copy of 120 people. The second gateway has no copies."""
    pool = Pool(MIB, nullcontext(), is_eager=True)
    member = ReplicaSet(secured, ["a:1"])
    secured.gateways[0] = Gateway(secured, member, access=secured.access, seen=secured.seen, copies=pool)
    secured.insert("shop.people", *[{"_id": number, "age": number % 40} for number in range(120)])
    secured.ok("admin", FIND)
    pool.answered = 0
    return pool


def ids(reply: Document) -> list[int]:
    return [one["_id"] for one in reply["cursor"]["firstBatch"]]


def pass_minute(shop: Secured) -> None:
    shop.loop.time = lambda time=shop.loop.time: time() + 60


def hold_refreshes(shop: Secured, monkeypatch: pytest.MonkeyPatch) -> asyncio.Queue[asyncio.Future[None]]:
    """Each refresh puts a future into the queue, and waits for it. No clock changes the order of the commands."""
    held, ask, now = asyncio.Queue(), shop.ask, shop.loop.time()
    monkeypatch.setattr(document_limits, "SLICE_S", inf)
    monkeypatch.setattr(shop.loop, "time", lambda: now)

    async def hold(request, **options):
        if getattr(request, "kind", None) == WATCH:
            held.put_nowait(permit := shop.loop.create_future())
            await permit
        return await ask(request, **options)

    monkeypatch.setattr(shop, "ask", hold)
    return held


@pytest.mark.parametrize(
    ("command", "is_copied"),
    [
        (FIND, True),
        (FIND | {"readConcern": {"level": "linearizable"}}, True),
        (FIND | {"$readPreference": {"mode": "secondaryPreferred"}}, True),
        ({"count": "people", "query": {"age": 1}}, True),
        ({"distinct": "people", "key": "age"}, True),
        ({"aggregate": "people", "pipeline": GROUP, "cursor": {}}, True),
        ({"find": "people", "filter": {"_id": {"$gt": 19}}}, True),  # 101 results
        ({"find": "people", "filter": {"_id": {"$gt": 18}}}, False),
        ({"find": "people", "sort": {"age": 1}, "limit": 110, "batchSize": 110}, True),
        (FIND | {"readConcern": {"level": "snapshot"}}, False),
        (FIND | {"lsid": SESSION, "txnNumber": Int64(1), "startTransaction": True, "autocommit": False}, False),
    ],
)
def test_both_ways_agree_after_a_write_at_another_gateway(secured, pool, command, is_copied) -> None:
    def result(gateway: int) -> object:
        reply = secured.ok("reader", command, gateway=gateway)
        return reply["cursor"]["firstBatch"] if "cursor" in reply else (reply.get("n"), reply.get("values"))

    secured.ok("admin", {"insert": "people", "documents": [{"_id": 120, "age": 1}]}, gateway=1)
    assert (result(0), pool.answered) == (result(1), is_copied)


def test_causal_session_reads_its_write_and_gets_no_earlier_time(secured, pool) -> None:
    write = secured.ok("admin", {"insert": "people", "documents": [{"_id": 120, "age": 1}]}, gateway=1)
    after = {"readConcern": {"afterClusterTime": write["operationTime"]}, "$clusterTime": write["$clusterTime"]}
    read = secured.ok("reader", FIND | after)
    assert (ids(read), pool.answered) == ([1, 41, 81, 120], 1)
    assert read["operationTime"] >= write["operationTime"]


@pytest.mark.rule(45)
def test_copy_answers_only_users_with_the_right(secured, pool) -> None:
    assert [secured.run(user, FIND).get("code") for user in ("", "other", "reader")] == [*[Code.Unauthorized] * 2, None]
    assert pool.answered == 1


@pytest.mark.rule(46)
def test_right_that_is_lost_during_the_refresh(secured, pool, monkeypatch) -> None:
    held = hold_refreshes(secured, monkeypatch)
    read = secured.loop.create_task(secured.send("reader", frame(FIND)))
    permit = secured.loop.run_until_complete(held.get())
    secured.grant("reader", (Right.READ, "documents.shop.pets"))
    permit.set_result(None)
    assert secured.loop.run_until_complete(read)["code"] == Code.Unauthorized


@pytest.mark.parametrize("end", ["deadline", "kill", "cancellation"])
def test_end_of_a_command_fails_none_that_shares_its_refresh(secured, pool, monkeypatch, end) -> None:
    held = hold_refreshes(secured, monkeypatch)

    async def run() -> list[Document]:
        commands = FIND, FIND | MINUTE, FIND
        first, sender, other = [asyncio.create_task(secured.send("reader", frame(one))) for one in commands]
        (await held.get()).set_result(None)
        shared = await held.get()
        await first
        monkeypatch.undo()
        if end == "deadline":
            pass_minute(secured)
        next(iter(secured.gateways[0].running)).is_killed = end == "kill"
        sender.cancel() if end == "cancellation" else shared.set_exception(Timeout("no answer"))
        return await asyncio.gather(sender, other, return_exceptions=True)

    ended, other = secured.loop.run_until_complete(run())
    assert isinstance(ended, asyncio.CancelledError) or not ended["ok"]
    assert (ids(other), pool.answered) == ([1, 41, 81], 1)
    assert (ids(secured.ok("reader", FIND)), pool.answered) == ([1, 41, 81], 2)


def test_time_limit_ends_the_work_on_a_copy_between_two_slices(secured, pool, monkeypatch) -> None:
    async def run() -> Document:
        command = FIND | MINUTE | {"filter": {"age": {"$mod": [50, 45]}}}
        read = asyncio.create_task(secured.send("reader", frame(command)))
        while not any(one.copy.table.readers for one in pool._holders):
            assert not read.done()
            await asyncio.sleep(0)
        pass_minute(secured)
        return await read

    monkeypatch.setattr(document_limits, "SLICE_STEPS", 0)
    assert secured.loop.run_until_complete(run())["code"] == Code.MaxTimeMSExpired
    assert (ids(secured.ok("reader", FIND)), pool.answered) == ([1, 41, 81], 1)


def test_profiler_names_the_copy_and_its_query_counts_for_the_index(secured, pool) -> None:
    secured.ok("admin", {"createIndexes": "people", "indexes": [{"key": {"age": 1}, "name": "age"}]})
    secured.ok("admin", {"profile": 2, "slowms": 0})
    secured.ok("admin", FIND)
    activity = secured.gateways[0].activity
    for record in (activity.slow[-1], secured.documents("shop.system.profile")[0]):
        assert (record["planSummary"], record["docsExamined"], record["nreturned"]) == ("COPY", 0, 3)
    explained = secured.ok("admin", {"explain": FIND})
    assert (explained["copy"], explained["executionStats"]["totalDocsExamined"]) == ({"answers": True}, 3)
    stats = secured.ok("admin", {"aggregate": "people", "pipeline": [{"$indexStats": {}}], "cursor": {}})
    assert {one["name"]: one["accesses"]["ops"] for one in stats["cursor"]["firstBatch"]} == {"_id_": 0, "age": 1}


@pytest.mark.parametrize(("batch", "answers"), [({}, False), ({"batchSize": 119}, False), ({"batchSize": 120}, True)])
def test_explain_says_what_happens_with_the_first_batch_of_the_command(secured, pool, batch, answers) -> None:
    everyone = {**FIND, "filter": {"age": {"$gte": 0}}, **batch}
    secured.ok("admin", everyone)
    assert pool.answered == answers
    assert secured.ok("admin", {"explain": everyone})["copy"]["answers"] == answers


def test_idle_copy_is_freed_after_five_minutes(secured, pool, monkeypatch) -> None:
    sizes, sleep = [], asyncio.sleep

    async def only_sweeps(seconds: float) -> None:
        if seconds != SWEEP_S or not pool.size:
            await asyncio.Future()
        sizes.append(pool.size)

    async def run() -> None:
        work = asyncio.create_task(keep_tidy(secured.gateways[0]))
        for _ in range(3):
            await sleep(0)
        work.cancel()
        await asyncio.wait([work])

    monkeypatch.setattr(asyncio, "sleep", only_sweeps)
    secured.loop.run_until_complete(run())
    assert (len(sizes) * SWEEP_S, pool.size) == (KEEP_S, 0)


@pytest.mark.parametrize(
    ("setting", "work_mib", "allowed_mib", "counted_mib"),
    [("", 512, 128, 128), ("", 64, 16, 16), ("1000", 512, 1_000, 128), ("0", 512, 0, 0)],
)
def test_memory_follows_the_setting_and_counts_in_the_budget(monkeypatch, setting, work_mib, allowed_mib, counted_mib):
    monkeypatch.setenv("ZKV_COPIES_MIB", setting)
    monkeypatch.setattr(limits, "WORK_BYTES_MAX", work_mib * MIB)
    monkeypatch.setattr(budget.PROCESS, "copied_bytes", int)
    pool, large, small = new_pool(), budget.PROCESS.left(), budget.PROCESS.left(is_small=True)
    pool.size = pool.bytes_max
    assert (pool.size, large - budget.PROCESS.left()) == (allowed_mib * MIB, counted_mib * MIB)
    assert budget.PROCESS.left(is_small=True) == small


def test_invalid_setting_is_refused(monkeypatch) -> None:
    monkeypatch.setenv("ZKV_COPIES_MIB", "much")
    with pytest.raises(InvalidRequest, match="ZKV_COPIES_MIB"):
        new_pool()
