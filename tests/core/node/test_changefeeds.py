"""Changefeeds at three nodes: retention, waiting, and the changes after a failover and a split."""

from itertools import count

import pytest
from msgspec.structs import replace

from tests.core.node.three_nodes import NAMES, RIGHT, SHARD, Trio
from zkv import limits
from zkv.core.formats import apps
from zkv.core.protocol.cluster_recovery import SettingsCopy
from zkv.core.shard.changefeed.history import ChangeHistory
from zkv.core.shard.changefeed.messages import Changes, ReadChanges
from zkv.core.shard.changefeed.records import position_of
from zkv.core.shard.commands import MAJORITY, Delete, Operation, Put, Reason, Rejected, WriteGroup, Written
from zkv.core.shard.request_groups import GroupReply
from zkv.core.shardmap.messages import MapSnapshot
from zkv.ids import ClientId, ShardId

KEEP_MS = 20_000
CLIENT = ClientId(b"\0\0\0\0\0\x09" + b"a" * 10)


class Feed:
    """A cluster with one client that writes and reads changes at the leader."""

    def __init__(self, trio: Trio | None = None) -> None:
        self.trio = trio or Trio()
        self.numbers = count(1)
        self.range_version = 1

    def write(self, *operations: Operation, shard: ShardId = SHARD) -> None:
        first = next(self.numbers)
        for _ in operations[1:]:
            next(self.numbers)
        group = WriteGroup(first, shard, self.range_version, 5_000, CLIENT, first, first, MAJORITY, False, operations)
        (reply,) = self.trio.answer(self.leader(shard), group)
        assert isinstance(reply, Written), reply

    def leader(self, shard: ShardId = SHARD) -> str:
        self.trio.run(lambda: any(self.trio.leads(name, shard) for name in self.running()))
        return next(name for name in self.running() if self.trio.leads(name, shard))

    def running(self) -> list[str]:
        return [name for name in NAMES if not self.trio.machines[name].paused]

    def request(
        self, position: bytes, *, shard: ShardId = SHARD, budget_ms: int = 1_000, keep_ms: int = KEEP_MS
    ) -> ReadChanges:
        return ReadChanges(9, shard, self.range_version, budget_ms, b"", b"", b"", position, keep_ms)

    def read(self, position: bytes, *, shard: ShardId = SHARD, budget_ms: int = 1_000) -> GroupReply:
        (reply,) = self.trio.answer(self.leader(shard), self.request(position, shard=shard, budget_ms=budget_ms))
        return reply

    def changes(self, position: bytes, *, shard: ShardId = SHARD) -> Changes:
        reply = self.read(position, shard=shard)
        assert isinstance(reply, Changes), reply
        return reply

    def stored(self, name: str) -> int:
        return len(list(self.trio.machines[name].rows.scan(b"p", b"q")))


@pytest.fixture
def feed() -> Feed:
    return Feed()


@pytest.mark.rule(36)
def test_waiting_read_returns_the_next_change(feed: Feed) -> None:
    feed.write(Put(b"a", b"before"))
    start = feed.changes(b"")
    assert start == Changes(9, (), position_of(2))
    leader = feed.leader()
    feed.trio.ask(leader, feed.request(start.position, budget_ms=60_000))
    feed.trio.pass_ms(1_000)
    before = len(feed.trio.answers[leader])
    feed.write(Put(b"a", b"1"))
    feed.trio.pass_ms(20)
    assert feed.trio.answers[leader][before + 1 :] == [Changes(9, ((b"a", 2, b"1"),), position_of(3))]
    assert feed.changes(position_of(3)) == Changes(9, (), position_of(3)), "the time has passed without a change"


def test_new_leader_has_the_changes_and_old_one_ends_the_waiting_reads(feed: Feed) -> None:
    position = feed.changes(b"").position
    feed.write(Put(b"a", b"1"))
    old = feed.leader()
    feed.trio.machines[old].paused = True
    feed.write(Delete(b"a"))
    assert feed.changes(position).changes == ((b"a", 1, b"1"), (b"a", 2, None))
    feed.trio.machines[old].paused = False
    feed.trio.ask(old, feed.request(position_of(3), budget_ms=60_000))
    feed.trio.run(lambda: any(isinstance(reply, Rejected) for reply in feed.trio.answers[old]))


def test_old_changes_are_dropped_on_every_node(feed: Feed) -> None:
    position = feed.changes(b"").position
    feed.write(Put(b"a", b"1"))
    for _ in range(6):
        feed.trio.pass_ms(KEEP_MS // 4, step_ms=50)
        latest = feed.changes(position_of(2)).position
    gone = feed.read(position)
    assert isinstance(gone, Rejected)
    assert gone.reason == Reason.HISTORY_GONE
    assert latest == position_of(2)
    feed.trio.run(lambda: not any(map(feed.stored, NAMES)), step_ms=50)


def test_retention_ends_without_a_changefeed(feed: Feed) -> None:
    feed.changes(b"")
    feed.write(Put(b"a", b"1"))
    feed.trio.pass_ms(2 * KEEP_MS, step_ms=50)
    feed.write(Put(b"a", b"2"))
    machines = [feed.trio.machines[name].node.host.hosted[SHARD].machine for name in NAMES]
    assert not any(machine is None or machine.is_guarded for machine in machines)
    feed.trio.run(lambda: not any(map(feed.stored, NAMES)), step_ms=50)


@pytest.mark.rule(36)
def test_split_leaves_the_changes_readable_for_both_shards(feed: Feed) -> None:
    position = feed.changes(b"").position
    feed.write(Put(b"a", b"1"), Put(b"x", b"2"))
    feed.trio.split(b"m")
    feed.range_version = 2
    feed.write(Put(b"x", b"3"), shard=RIGHT)
    assert feed.changes(position).changes == ((b"a", 1, b"1"),)
    assert feed.changes(position, shard=RIGHT).changes == ((b"x", 2, b"2"), (b"x", 3, b"3"))
    for name in NAMES:
        feed.trio.crash(name)
    assert feed.changes(position, shard=RIGHT).changes == ((b"x", 2, b"2"), (b"x", 3, b"3"))


def test_new_feed_includes_writes_that_were_sent_after_its_request(feed: Feed) -> None:
    leader = feed.leader()
    feed.trio.ask(leader, feed.request(b""))
    feed.write(Put(b"a", b"1"))
    feed.trio.run(lambda: isinstance(feed.trio.answers[leader][-1], Changes))
    start = feed.trio.answers[leader][-1]
    assert isinstance(start, Changes)
    assert feed.changes(start.position).changes == ((b"a", 1, b"1"),)


def test_longest_retention_that_is_still_needed_applies(feed: Feed) -> None:
    """The feed with the longer retention ends. The other one reads rarely, and misses nothing."""
    position = feed.changes(b"").position
    for _ in range(4):
        feed.trio.answer(feed.leader(), feed.request(position, keep_ms=KEEP_MS // 2, budget_ms=0))
        feed.trio.pass_ms(KEEP_MS // 2 - 2_000, step_ms=50)
        feed.write(Put(b"a", b"1"))
        (reply,) = feed.trio.answer(feed.leader(), feed.request(position, keep_ms=KEEP_MS // 2))
        assert isinstance(reply, Changes), reply
        position = reply.position
    machine = feed.trio.machines[feed.leader()].node.host.hosted[SHARD].machine
    assert machine is not None
    assert machine.history.keep_ms == KEEP_MS // 2


class Documents(Trio):
    def map(self) -> MapSnapshot:
        snapshot = super().map()
        return replace(snapshot, tables=(replace(snapshot.tables[0], name=apps.TABLE),))


def histories(feed: Feed) -> list[ChangeHistory]:
    return [feed.trio.machines[name].node.host.hosted[SHARD].machine.history for name in NAMES]


def test_cached_results_are_dropped_and_deleted_without_documents(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "KEPT_CHANGES_BYTES", 3_200)
    feed = Feed(Documents())
    start = feed.changes(b"").position
    feed.write(Put(b"0123456789abcdef/d1", b"order"), *[Put(apps.result_key("shop", b"page"), bytes(1_000))] * 20)
    feed.trio.run(lambda: all(feed.stored(name) == 4 for name in NAMES), step_ms=50)
    (page,) = feed.trio.answer(feed.leader(), replace(feed.request(start), prefix=b"0123456789abcdef"))
    assert page == Changes(9, ((b"0123456789abcdef/d1", 1, b"order"),), position_of(22))
    assert feed.read(start).reason == Reason.HISTORY_GONE
    assert [version for _, version, _ in feed.changes(position_of(19)).changes] == [19, 20, 21]


def test_app_rows_are_kept_apart_and_read_in_order() -> None:
    feed = Feed(Documents())
    feed.write(Put(b"a", b""))
    start = feed.changes(b"").position
    feed.write(Put(apps.result_key("shop", b"page"), b"1"))
    feed.write(Put(b"a", b"2"))
    feed.trio.run(lambda: all(one.separates_apps for one in histories(feed)), step_ms=50)
    feed.write(Put(apps.result_key("shop", b"page"), b"3"))
    assert [value for _, _, value in feed.changes(start).changes] == [b"1", b"2", b"3"]


def test_size_reaches_all_replicas_and_outlasts_a_leader_with_older_settings(feed: Feed) -> None:
    first = feed.leader()
    feed.changes(b"")
    for name in NAMES:
        version = 2 if name == first else 1
        feed.trio.machines[name].node._settings.copy = SettingsCopy(version, b"", {"history_bytes": version * 1_000})
    feed.trio.run(lambda: all(one.size.bytes_max == 2_000 for one in histories(feed)), step_ms=50)
    feed.trio.machines[first].paused = True
    feed.write(Put(b"a", b""))
    feed.trio.pass_ms(1_500, step_ms=50)
    assert [one.size.bytes_max for one in histories(feed)] == [2_000] * 3
