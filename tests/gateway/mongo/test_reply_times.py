"""A change stream that begins at the `operationTime` of a reply has each write that the command has not seen."""

import asyncio
from datetime import UTC, datetime
from typing import Any
from unittest.mock import ANY

import pytest
from bson import Binary, Int64, Timestamp

from tests.gateway.mongo.held_writes import hold_first_write, insert
from tests.gateway.mongo.secured import Document, Secured, frame
from zkv.core.client.request import SCAN, AtomicRequest, CommitRequest, KeyRequest
from zkv.core.client.seen_time import SeenTime
from zkv.core.commit_times import commit_time_after, later_by, time_at
from zkv.documents.errors import Code
from zkv.documents.store.changes.cluster_time import OF_CLUSTER, OF_GATEWAY, Clock, stamp_of, timestamp_of
from zkv.documents.store.changes.inexact_times import gateway_of
from zkv.errors import Timeout
from zkv.gateway.mongo.operation_time import ReplyTimes
from zkv.gateway.mongo.time_limits import Allowance, run_steps
from zkv.net import machine


def watch(shop: Secured, gateway: int = 0, **options: Any) -> list[int]:
    command = {"aggregate": "people", "pipeline": [{"$changeStream": options}], "cursor": {}}
    cursor = shop.ok("admin", command, gateway=gateway)["cursor"]
    more = shop.ok("admin", {"getMore": cursor["id"], "collection": "people", "maxTimeMS": 20}, gateway=gateway)
    return [one["documentKey"]["_id"] for one in cursor["firstBatch"] + more["cursor"]["nextBatch"]]


@pytest.fixture
def shop(secured: Secured) -> Secured:
    secured.insert("shop.people", {"_id": 0})
    for gateway in (0, 1):
        watch(secured, gateway)
    return secured


@pytest.mark.parametrize("reader", [0, 1])
@pytest.mark.slow
def test_a_write_in_progress_is_not_before_the_time_of_a_reply(
    shop: Secured, monkeypatch: pytest.MonkeyPatch, reader: int
) -> None:
    is_sent, may_commit = hold_first_write(shop, monkeypatch)
    slow = shop.loop.create_task(shop.send("admin", frame(insert(1))))
    shop.loop.run_until_complete(is_sent.wait())
    shop.ok("admin", insert(2) | {"insert": "pets"}, gateway=reader)
    read = shop.ok("admin", {"find": "people"}, gateway=reader)
    snapshot = shop.ok("admin", {"find": "people", "readConcern": {"level": "snapshot"}}, gateway=reader)["cursor"]
    assert [one["_id"] for one in read["cursor"]["firstBatch"]] == [0]
    may_commit.set()
    for reply in (read, shop.loop.run_until_complete(slow)):
        assert 1 in watch(shop, startAtOperationTime=reply["operationTime"])
    assert 1 in watch(shop, startAtOperationTime=read["$clusterTime"]["clusterTime"])
    for time in (read["operationTime"], read["$clusterTime"]["clusterTime"], snapshot["atClusterTime"]):
        assert 1 in watch(shop, startAtOperationTime=Timestamp(time.time, time.inc + 1))


@pytest.mark.parametrize("kind", ["insert", "limited insert", "upsert", "findAndModify", "transaction"])
@pytest.mark.parametrize("delay_s", [0, 3_600])
@pytest.mark.slow
def test_a_write_that_commits_after_its_timeout_is_not_before_the_time_of_a_read(
    shop: Secured, monkeypatch: pytest.MonkeyPatch, kind: str, delay_s: int
) -> None:
    session = {"lsid": {"id": Binary(bytes(16), 4)}, "txnNumber": Int64(1), "autocommit": False}
    commands: dict[str, Document] = {
        "insert": insert(1),
        "limited insert": insert(1) | {"maxTimeMS": 60_000, "ordered": False},
        "upsert": {"update": "people", "updates": [{"q": {"_id": 1}, "u": {"$inc": {"n": 1}}, "upsert": True}]},
        "findAndModify": {"findAndModify": "people", "query": {"_id": 1}, "update": {"n": 1}, "upsert": True},
        "transaction": {"commitTransaction": 1, "$db": "admin", **session},
    }
    if kind == "transaction":
        shop.ok("admin", insert(1) | session | {"startTransaction": True})
    late, ask, wall_s = [], shop.ask, machine.wall_s

    async def time_out(request: Any, **options: object) -> Any:
        if isinstance(request, AtomicRequest | CommitRequest) and "_id" in repr(request.items):
            late.append(request)
            raise Timeout("no commit in time", effect="unknown")
        return await ask(request, **options)

    monkeypatch.setattr(shop, "ask", time_out)
    shop.run("admin", commands[kind])
    monkeypatch.setattr(shop, "ask", ask)
    monkeypatch.setattr(machine, "wall_s", lambda: wall_s() + delay_s)
    read = shop.ok("admin", {"find": "people"})
    assert [one["_id"] for one in read["cursor"]["firstBatch"]] == [0]
    assert shop.memory.ask(*late).failed is None
    assert watch(shop, startAtOperationTime=read["operationTime"]) == [1]


def events_from(shop: Secured, time: Timestamp, increment: int = 0, *stages: Document) -> list[Document] | int:
    """The events of a stream, read one at a time, or the code of its refusal."""
    start = {"$changeStream": {"startAtOperationTime": Timestamp(time.time, time.inc + increment)}}
    reply = shop.run("admin", {"aggregate": "people", "pipeline": [start, *stages], "cursor": {"batchSize": 0}})
    found: list[Document] = []
    token = None  # a batch is also empty if its time ends among events that the filter drops
    while reply["ok"] and (reply["cursor"].get("nextBatch") or reply["cursor"]["postBatchResumeToken"] != token):
        found += reply["cursor"].get("nextBatch", [])
        token = reply["cursor"]["postBatchResumeToken"]
        more = {"getMore": reply["cursor"]["id"], "collection": "people", "batchSize": 1, "maxTimeMS": 1}
        reply = shop.run("admin", more)
    return found if reply["ok"] else reply["code"]


def test_no_stream_just_after_an_event_skips_another_commit_with_the_same_time(
    shop: Secured, monkeypatch: pytest.MonkeyPatch
) -> None:
    last = commit_time_after(later_by(shop.seen.highest, 1_000), 1)
    monkeypatch.setattr("tests.documents.store.memory_times.commit_time_after", lambda *_: last)
    shop.ok("admin", insert(1))
    shop.ok("admin", insert(2), gateway=1)
    assert events_from(shop, timestamp_of(last), 1) == Code.ChangeStreamHistoryLost


@pytest.mark.parametrize("is_sharded", [False, True])
@pytest.mark.parametrize("shown", [[1, 2, 3, 4], [1, 4], [2]])
def test_a_commit_has_one_time_and_no_stream_after_it_repeats_it(secured, monkeypatch, shown, is_sharded) -> None:
    monkeypatch.setattr("zkv.documents.store.layout.limits.CHANGES_AT_ONCE", 1)
    if is_sharded:
        secured.ok("admin", {"shardCollection": "shop.people", "key": {"_id": "hashed"}, "$db": "admin"})
    secured.insert("shop.people", {"_id": 0})
    watch(secured)
    time = secured.ok("admin", insert(0) | {"documents": [{"_id": one} for one in (1, 2, 3, 4)]})["operationTime"]
    secured.ok("admin", insert(5))
    match = {"$match": {"documentKey._id": {"$in": [*shown, 5]}}}
    *commit, later = events = events_from(secured, time, 0, match)
    assert sorted(one["documentKey"]["_id"] for one in events) == [*shown, 5]
    assert {one["clusterTime"] for one in commit} == {time}
    assert len(events_from(secured, time, 0, {"$match": {"clusterTime": {"$lte": time}}})) == 4
    after = [later | {"_id": ANY}]
    assert events_from(secured, time, 1, match) == (after if len(shown) == 1 else Code.ChangeStreamHistoryLost)
    assert events_from(secured, time, 2, match) == after


def test_the_events_of_a_transaction_share_their_time(shop: Secured) -> None:
    session = {"lsid": {"id": Binary(bytes(16), 4)}, "txnNumber": Int64(1), "autocommit": False}
    shop.ok("admin", insert(2) | {"documents": [{"_id": 2}, {"_id": 3}], "startTransaction": True} | session)
    time = shop.ok("admin", {"commitTransaction": 1, "$db": "admin", **session})["operationTime"]
    assert [one["clusterTime"] for one in events_from(shop, time)] == [time, time]
    assert events_from(shop, time, 1) == []


def test_a_stream_from_a_ping_repeats_no_write_of_that_gateway_beside_another(shop: Secured) -> None:
    shop.ok("admin", insert(1))
    times = [shop.ok("admin", {"ping": 1}, gateway=1)["operationTime"]]
    shop.ok("admin", insert(2))
    times.append(shop.ok("admin", {"ping": 1})["operationTime"])
    shop.ok("admin", insert(3), gateway=1)
    assert watch(shop, startAtOperationTime=times[0])[-2:] == [2, 3]
    assert watch(shop, startAtOperationTime=times[1]) == [3]


@pytest.mark.parametrize(
    ("command", "watched", "is_refused"),
    [
        ({"drop": "people"}, "people", True),
        ({"drop": "pets"}, "people", False),
        ({"drop": "people"}, 1, False),
        ({"dropDatabase": 1}, 1, True),
        ({"renameCollection": "shop.people", "to": "shop.new", "$db": "admin"}, "people", True),
        ({"renameCollection": "shop.people", "to": "shop.new", "$db": "admin"}, "new", True),
    ],
)
@pytest.mark.slow
def test_a_stream_at_the_time_of_a_read_does_not_end_with_what_the_read_has_seen(
    shop: Secured, command: Document, watched: str | int, is_refused: bool
) -> None:
    shop.insert("shop.pets", {"_id": 0})
    shop.ok("admin", {"aggregate": 1, "pipeline": [{"$changeStream": {}}], "cursor": {}})
    shop.gateways[0].store.clock.own_commits.is_wanted = False
    shop.ok("admin", command)
    shop.ok("admin", insert(1))
    read = shop.ok("admin", {"find": "people"})
    for time in (read["operationTime"], read["$clusterTime"]["clusterTime"]):
        stage = {"$changeStream": {"startAtOperationTime": time}}
        reply, found = shop.run("admin", {"aggregate": watched, "pipeline": [stage], "cursor": {}}), []
        while reply["ok"] and reply["cursor"].get("nextBatch") != []:
            cursor = reply["cursor"]
            found += cursor.get("firstBatch", []) + cursor.get("nextBatch", [])
            more = {"getMore": cursor["id"], "collection": cursor["ns"].partition(".")[2], "maxTimeMS": 20}
            reply = shop.run("admin", more)
        if time == read["operationTime"]:
            assert (reply["ok"], found) == (1, [])
        else:  # it repeats events
            assert reply.get("code") == (Code.ChangeStreamHistoryLost if is_refused else None)


def test_a_stream_just_after_an_event_has_a_write_that_was_sent_earlier(
    shop: Secured, monkeypatch: pytest.MonkeyPatch
) -> None:
    is_sent, may_commit = hold_first_write(shop, monkeypatch)
    slow = shop.loop.create_task(shop.send("admin", frame(insert(1))))
    shop.loop.run_until_complete(is_sent.wait())
    follows = {"$clusterTime": shop.ok("admin", {"ping": 1})["$clusterTime"]}
    time = shop.ok("admin", insert(2) | follows, gateway=1)["operationTime"]
    may_commit.set()
    assert shop.loop.run_until_complete(slow)["operationTime"] > time
    assert watch(shop, startAtOperationTime=Timestamp(time.time, time.inc + 1)) == [1]


def test_a_write_during_a_slow_read_is_not_before_the_time_of_its_reply(
    shop: Secured, monkeypatch: pytest.MonkeyPatch
) -> None:
    has_read, may_reply, ask, wall_s = asyncio.Event(), asyncio.Event(), shop.ask, machine.wall_s

    async def hold_first_scan(request: Any, **options: object) -> Any:
        answer = await ask(request, **options)
        if isinstance(request, KeyRequest) and request.kind == SCAN and not has_read.is_set():
            has_read.set()
            await may_reply.wait()
        return answer

    monkeypatch.setattr(shop, "ask", hold_first_scan)
    slow = shop.loop.create_task(shop.send("admin", frame({"find": "people", "$db": "shop"}), gateway=1))
    shop.loop.run_until_complete(has_read.wait())
    shop.ok("admin", insert(1))
    shop.ok("admin", {"aggregate": 1, "pipeline": [{"$changeStream": {}}], "cursor": {}})
    monkeypatch.setattr(machine, "wall_s", lambda: wall_s() + 1)
    may_reply.set()
    read = shop.loop.run_until_complete(slow)
    assert [one["_id"] for one in read["cursor"]["firstBatch"]] == [0]
    assert 1 in watch(shop, startAtOperationTime=read["operationTime"])


def test_an_expiry_in_progress_is_not_before_the_time_of_a_reply(
    shop: Secured, monkeypatch: pytest.MonkeyPatch
) -> None:
    shop.ok("admin", {"createIndexes": "people", "indexes": [{"key": {"at": 1}, "name": "a", "expireAfterSeconds": 1}]})
    shop.insert("shop.people", {"_id": 1, "at": datetime(2000, 1, 1, tzinfo=UTC)})
    is_sent, may_commit = hold_first_write(shop, monkeypatch)
    expiry = shop.loop.create_task(run_steps(shop, shop.gateways[0].store_without_users.expire(), Allowance()))
    shop.loop.run_until_complete(is_sent.wait())
    read = shop.ok("admin", {"find": "people"})
    assert [one["_id"] for one in read["cursor"]["firstBatch"]] == [0, 1]
    may_commit.set()
    assert shop.loop.run_until_complete(expiry) == 1
    assert watch(shop, startAtOperationTime=read["operationTime"]) == [1]


def test_a_stream_begins_with_the_write_whose_time_it_has(shop: Secured) -> None:
    times = [shop.ok("admin", insert(number))["operationTime"] for number in (1, 2)]
    assert [watch(shop, startAtOperationTime=time) for time in times] == [[1, 2], [2]]


def test_a_stream_at_the_time_of_a_read_repeats_no_write_of_a_single_gateway(shop: Secured) -> None:
    shop.ok("admin", insert(1))
    read = shop.ok("admin", {"find": "people"})
    shop.ok("admin", insert(2))
    assert read["operationTime"] <= read["$clusterTime"]["clusterTime"]
    assert watch(shop, startAtOperationTime=read["operationTime"]) == [2]


def test_a_stream_at_the_time_of_a_snapshot_has_the_later_writes(shop: Secured) -> None:
    time = shop.ok("admin", {"find": "people", "readConcern": {"level": "snapshot"}})["cursor"]["atClusterTime"]
    shop.ok("admin", insert(1))
    assert 1 in watch(shop, startAtOperationTime=time)


def test_a_stream_just_after_the_time_of_a_reply_repeats_no_write_of_another_gateway(shop: Secured) -> None:
    written = shop.ok("admin", insert(1), gateway=1)
    read = shop.ok("admin", {"find": "people"}, gateway=1)
    shop.ok("admin", insert(2) | {"$clusterTime": read["$clusterTime"]})
    for time in (written["operationTime"], read["operationTime"]):
        assert watch(shop, startAtOperationTime=Timestamp(time.time, time.inc + 1)) == [2]


def test_no_stream_begins_at_the_time_of_a_reply_that_can_show_an_earlier_moment(shop: Secured) -> None:
    session = {"lsid": {"id": Binary(bytes(16), 4)}, "txnNumber": Int64(1), "autocommit": False}
    cursor = shop.ok("admin", {"find": "people", "batchSize": 0})["cursor"]
    for command in (
        {"getMore": cursor["id"], "collection": "people"},
        {"find": "people", "startTransaction": True, **session},
        {"find": "people", "readConcern": {"level": "snapshot"}},
    ):
        stage = {"$changeStream": {"startAtOperationTime": shop.ok("admin", command)["operationTime"]}}
        reply = shop.run("admin", {"aggregate": "people", "pipeline": [stage], "cursor": {}})
        assert reply.get("code") == Code.ChangeStreamHistoryLost


def test_a_write_follows_the_time_that_its_client_has_seen_within_limits(shop: Secured) -> None:
    now = shop.ok("admin", insert(1))["operationTime"]
    ahead = Timestamp(now.time, now.inc + 900_000)  # of a gateway with another clock
    assert shop.ok("admin", insert(2) | {"$clusterTime": {"clusterTime": ahead}}, gateway=1)["operationTime"] > ahead
    wrong = Timestamp(now.time + 86_400, 1)
    assert shop.ok("admin", insert(3) | {"$clusterTime": {"clusterTime": wrong}}, gateway=1)["operationTime"] < wrong


@pytest.mark.parametrize("gateway", [0, 1])
@pytest.mark.parametrize("kind", ["insert", "upsert", "findAndModify", "transaction"])
@pytest.mark.slow
def test_no_stream_begins_at_the_time_of_a_retry_whose_write_is_earlier(shop: Secured, kind: str, gateway: int) -> None:
    session = {"lsid": {"id": Binary(bytes(16), 4)}, "txnNumber": Int64(1)}
    commands: dict[str, Document] = {
        "insert": insert(1),
        "upsert": {"update": "people", "updates": [{"q": {"_id": 1}, "u": {"n": 1}, "upsert": True}]},
        "findAndModify": {"findAndModify": "people", "query": {"n": 1}, "update": {"_id": 1}, "upsert": True},
        "transaction": {"commitTransaction": 1, "$db": "admin", "autocommit": False},
    }
    if kind == "transaction":
        shop.ok("admin", insert(1) | session | {"startTransaction": True, "autocommit": False})
    first = shop.ok("admin", commands[kind] | session)
    assert watch(shop, startAtOperationTime=first["operationTime"]) == [1]
    retry = shop.ok("admin", commands[kind] | session, gateway=gateway)
    stage = {"$changeStream": {"startAtOperationTime": retry["operationTime"]}}
    refusal = shop.run("admin", {"aggregate": "people", "pipeline": [stage], "cursor": {}})
    assert refusal.get("code") == Code.ChangeStreamHistoryLost


def test_a_transaction_directly_after_the_first_stream_is_before_the_time_of_a_later_read(secured):
    watch(secured)
    session = {"lsid": {"id": Binary(bytes(16), 4)}, "txnNumber": Int64(1), "autocommit": False}
    secured.ok("admin", insert(1) | session | {"startTransaction": True})
    secured.ok("admin", {"commitTransaction": 1, "$db": "admin", **session})
    assert watch(secured, startAtOperationTime=secured.ok("admin", {"find": "people"})["operationTime"]) == []


def test_a_stream_at_the_time_of_a_ping_has_a_write_of_a_shard_that_lags(shop, monkeypatch):
    lagging = commit_time_after(shop.seen.highest, 2)
    shop.seen.note(later_by(lagging, 900))
    ping = shop.ok("admin", {"ping": 1})
    with monkeypatch.context() as patch:
        patch.setattr("tests.documents.store.memory_times.commit_time_after", lambda *_: lagging)
        shop.ok("admin", insert(1))
    for time in (ping["operationTime"], ping["$clusterTime"]["clusterTime"]):
        assert watch(shop, startAtOperationTime=time) == [1]


def replace_people(shop: Secured, way: str) -> None:
    if way == "replace":
        shop.ok("admin", {"renameCollection": "shop.pets", "to": "shop.people", "dropTarget": True, "$db": "admin"})
    elif way == "rename":
        shop.ok("admin", {"renameCollection": "shop.people", "to": "shop.new", "$db": "admin"})
    else:
        shop.ok("admin", {"drop": "people"})
    shop.ok("admin", insert(1))


@pytest.mark.parametrize("way", ["drop", "rename", "replace"])
@pytest.mark.parametrize("remembers", [False, True])
@pytest.mark.slow
def test_no_stream_from_a_ping_passes_a_later_drop_in_a_shard_that_lags(shop, monkeypatch, remembers, way):
    shop.insert("shop.pets", {"_id": 0})
    shop.gateways[0].store.clock.own_commits.is_wanted = remembers
    lagging = (commit_time_after(later_by(start, ms), 2) for start in [shop.seen.highest] for ms in range(1, 900))
    shop.seen.note(later_by(shop.seen.highest, 900))
    ping = shop.ok("admin", {"ping": 1})
    with monkeypatch.context() as patch:
        patch.setattr("tests.documents.store.memory_times.commit_time_after", lambda *_: next(lagging))
        replace_people(shop, way)
    for time in (ping["operationTime"], ping["$clusterTime"]["clusterTime"]):
        stage = {"$changeStream": {"startAtOperationTime": time}}
        reply = shop.run("admin", {"aggregate": "people", "pipeline": [stage], "cursor": {}})
        assert reply.get("code") == Code.ChangeStreamHistoryLost


@pytest.mark.parametrize("remembers", [False, True])
def test_a_stream_from_a_ping_begins_in_a_new_collection_long_after_a_drop(shop, monkeypatch, remembers):
    shop.gateways[0].store.clock.own_commits.is_wanted, wall_s = remembers, machine.wall_s
    shop.ok("admin", {"drop": "people"})
    monkeypatch.setattr(machine, "wall_s", lambda: wall_s() + 10)
    shop.ok("admin", {"create": "people"})
    time = shop.ok("admin", {"ping": 1})["operationTime"]
    shop.ok("admin", insert(2))
    assert watch(shop, startAtOperationTime=time) == [2]


@pytest.mark.parametrize("way", ["drop", "rename", "replace"])
@pytest.mark.parametrize("reader", [0, 1])
@pytest.mark.slow
def test_a_stream_from_a_ping_begins_after_a_drop_that_an_opened_stream_has_seen(shop, way, reader):
    shop.insert("shop.pets", {"_id": 0})
    shop.ok("admin", {"aggregate": "pets", "pipeline": [{"$changeStream": {}}], "cursor": {}})
    for gateway in shop.gateways:
        gateway.store.clock.own_commits.is_wanted = False
    replace_people(shop, way)
    watch(shop)
    ping = shop.ok("admin", {"ping": 1})
    shop.ok("admin", insert(2))
    for time in (ping["operationTime"], ping["$clusterTime"]["clusterTime"]):
        assert watch(shop, reader, startAtOperationTime=time) == [2]


def test_only_commands_after_an_opened_stream_have_times_from_its_floor() -> None:
    seen, clock = SeenTime(), Clock()
    times = ReplyTimes(seen, 7, clock)
    seen.note(time_at(1_000_000))
    before = times.fields(times.start(None, OF_GATEWAY).time)
    running = times.start(None, OF_CLUSTER)
    floor = clock.inexact.raise_floor(time_at(998_000), OF_CLUSTER)  # the watched shard lags
    replies = [before] + [times.fields(one.time, one.earlier) for one in (running, times.start(None, OF_CLUSTER))]
    given = [stamp_of(reply["operationTime"]) for reply in replies]
    assert [(gateway_of(time), time >= floor) for time in given] == [(7, False), (7, False), (7, True)]
