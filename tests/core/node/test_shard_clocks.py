"""Rows with a TTL on three nodes: the leader moves the shard clock, and reads never show an expired row."""

import pytest
from msgspec import structs

from tests.core.node.requests import ME, read, results, rows, write
from tests.core.node.shard_clocks import batch, transfer_to
from tests.core.node.three_nodes import RIGHT, SHARD, Trio
from tests.core.shard.atomic_groups import as_part, atomic_group
from zkv import limits
from zkv.core.shard.atomic_batch import CheckVersion, ExtendTtl, PutWithTtl
from zkv.core.shard.commands import MAJORITY, GetWithTtl, Page, Put, Reason, Rejected, ScanGroup, Values
from zkv.core.shard.key_layout import Row, unpack_row_with_ttl
from zkv.core.shard.transactions.records import CommitShard, Participant
from zkv.core.shard.waiting.messages import Changed, WaitForChange
from zkv.ids import TableId

pytestmark = pytest.mark.rule(34)


@pytest.fixture
def trio() -> Trio:
    return Trio()


def clocks(trio: Trio) -> list[int]:
    machines = [one.node.host.hosted[SHARD].machine for one in trio.machines.values()]
    return [machine.expirations.clock_ms for machine in machines if machine is not None]


def test_row_expires_on_time_and_on_every_replica(trio: Trio) -> None:
    leader = trio.leader()
    assert results(trio.answer(leader, batch(1, PutWithTtl(b"k", b"v", 1_000)))[0]) == (1,)
    trio.pass_ms(900)
    assert rows(trio.answer(leader, read(b"k"))[0]) == (Row(1, b"v"),)
    trio.pass_ms(100)
    assert rows(trio.answer(leader, read(b"k"))[0]) == (None,)
    trio.pass_ms(200)
    for one in trio.machines.values():
        machine = one.node.host.hosted[SHARD].machine
        assert machine is not None
        assert machine.read((b"k",)) == [None]
        assert not machine.expirations.is_running


def test_read_of_an_ended_row_waits_for_the_clock(trio: Trio) -> None:
    leader = trio.leader()
    trio.answer(leader, batch(1, PutWithTtl(b"k", b"v", 1_000)))
    trio.pass_ms(900)
    for other in trio.others(leader):
        trio.machines[other].slow_disk = True
    trio.pass_ms(200)
    trio.answers[leader].clear()
    trio.ask(leader, read(b"k"))
    trio.ask(leader, ScanGroup(901, SHARD, 1, 5_000, False, b"", b"", b"", 10, False))
    trio.ask(leader, read(b"other"))
    trio.pass_ms(100)
    assert [rows(answer) for answer in trio.answers[leader]] == [(None,)], "only the other key can be read"
    for other in trio.others(leader):
        trio.machines[other].slow_disk = False
    trio.run(lambda: len(trio.answers[leader]) == 3)
    answers = trio.answers[leader][1:]
    assert [answer.rows for answer in answers if isinstance(answer, Page)] == [()]


def test_waiting_client_is_told_when_a_row_expires(trio: Trio) -> None:
    leader = trio.leader()
    trio.answer(leader, batch(1, PutWithTtl(b"lock", b"", 1_000, 0)))
    trio.answers[leader].clear()
    trio.ask(leader, WaitForChange(7, SHARD, 1, 5_000, (CheckVersion(b"lock", 1),)))
    trio.pass_ms(900)
    assert trio.answers[leader] == []
    trio.pass_ms(150)
    assert trio.answers[leader] == [Changed(7, True)]


def test_new_leader_never_expires_a_row_early(trio: Trio) -> None:
    leader = trio.leader()
    trio.answer(leader, batch(1, PutWithTtl(b"k", b"v", 10_000)))
    trio.pass_ms(4_000)
    began_ms = trio.now_ms
    trio.machines[leader].paused = True
    trio.run(lambda: any(trio.leads(other) for other in trio.others(leader)))
    successor = next(other for other in trio.others(leader) if trio.leads(other))
    trio.pass_ms(5_900 - (trio.now_ms - began_ms))
    assert rows(trio.answer(successor, read(b"k"))[0]) == (Row(1, b"v"),)
    trio.pass_ms(1_500)
    assert rows(trio.answer(successor, read(b"k"))[0]) == (None,)


def test_read_with_ttl_returns_the_remaining_time(trio: Trio) -> None:
    leader = trio.leader()
    trio.answer(leader, batch(1, PutWithTtl(b"k", b"v", 10_000)), write(2, Put(b"other", b"w")))
    trio.pass_ms(4_000)
    for name in trio.machines:
        (answer,) = trio.answer(name, GetWithTtl(900, SHARD, 1, 5_000, False, (b"k", b"other", b"none")))
        assert isinstance(answer, Values)
        first, second, third = answer.rows
        assert first is not None
        assert second is not None
        assert third is None
        row, ttl_ms = unpack_row_with_ttl(first)
        assert row == Row(1, b"v")
        assert ttl_ms == pytest.approx(6_000, abs=100)
        assert unpack_row_with_ttl(second) == (Row(2, b"w"), None)


def test_returning_leader_follows_the_clock_of_the_other(trio: Trio) -> None:
    """The other leader was restarted, so its clock is behind. The first one must not expire the row by its clock."""
    leader = trio.leader()
    trio.answer(leader, batch(1, PutWithTtl(b"long", b"v", 60_000)))
    trio.pass_ms(8_000)
    other = trio.others(leader)[0]
    trio.crash(other)
    trio.pass_ms(500)
    transfer_to(trio, other)
    trio.answer(other, batch(2, PutWithTtl(b"k", b"v", 3_000)))
    trio.pass_ms(500)
    transfer_to(trio, leader)
    trio.pass_ms(2_000)
    assert rows(trio.answer(leader, read(b"k", b"long"))[0]) == (Row(2, b"v"), Row(1, b"v"))
    trio.pass_ms(2_500)
    assert rows(trio.answer(leader, read(b"k"))[0]) == (None,)


def test_many_ended_rows_are_deleted_in_steps(trio: Trio, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "EXPIRE_KEYS_MAX", 3)
    leader = trio.leader()
    puts = [PutWithTtl(b"%d" % number, b"", 1_000 + number) for number in range(30)]
    trio.answer(leader, batch(1, *puts))
    trio.pass_ms(900)
    for name in trio.machines:
        trio.machines[name].paused = True
    trio.pass_ms(200)
    for name in trio.machines:
        trio.machines[name].paused = False
    trio.turn()
    leader = trio.leader()
    before = trio.machines[leader].node.host.hosted[SHARD].replica.applied
    assert rows(trio.answer(leader, read(b"0"))[0]) == (None,)
    trio.pass_ms(1_000)
    assert rows(trio.answer(leader, read(*[put.key for put in puts]))[0]) == (None,) * 30
    assert trio.machines[leader].node.host.hosted[SHARD].replica.applied >= before + 5


def test_snapshot_contains_the_ttls(trio: Trio) -> None:
    leader = trio.leader()
    behind = trio.others(leader)[0]
    for name in trio.others(behind):
        trio.cut(behind, name)
    trio.answer(leader, batch(1, PutWithTtl(b"k", b"v", 10_000)))
    trio.pass_ms(200)
    for name in trio.others(behind):
        replica = trio.machines[name].node.host.hosted[SHARD].replica
        replica.compact(replica.applied)
    trio.heal()
    machine = trio.machines[behind].node.host.hosted[SHARD].machine
    trio.pass_ms(2_000)
    restored = trio.machines[behind].node.host.hosted[SHARD].machine
    assert restored is not None
    assert restored is not machine, "the log was enough"
    assert restored.expirations.is_running
    trio.pass_ms(8_500)
    assert restored.read((b"k",)) == [None]


def test_shard_without_ttls_logs_no_clock(trio: Trio) -> None:
    leader = trio.leader()
    trio.answer(leader, write(1, Put(b"k", b"v")))
    applied = trio.machines[leader].node.host.hosted[SHARD].replica.applied
    trio.pass_ms(12_000)
    assert clocks(trio) == [0, 0, 0]
    assert trio.machines[leader].node.host.hosted[SHARD].replica.applied == applied


def test_transaction_over_shards_cannot_extend_a_ttl(trio: Trio) -> None:
    leader = trio.leader()
    part = atomic_group(
        1, SHARD, 1, 5_000, ME, 1, 1, MAJORITY, False, (ExtendTtl(b"k", 5),), None, (Participant(TableId(1), b"", b""),)
    )
    (answer,) = trio.answer(leader, part)
    assert isinstance(answer, Rejected)
    assert answer.reason is Reason.BAD_REQUEST


def test_prepared_row_gets_its_ttl_at_the_commit(trio: Trio) -> None:
    trio.split(b"m")
    leader = trio.leader()
    trio.run(lambda: trio.leads(leader, RIGHT))
    trio.answer(leader, structs.replace(batch(1, PutWithTtl(b"other", b"", 1_000)), range_version=2))
    home, place = CommitShard(TableId(1), b"z", 9, 1), Participant(TableId(1), b"k", b"k\0")
    part = as_part(structs.replace(batch(2, PutWithTtl(b"k", b"v", 5_000)), range_version=2), commit_shard=home)
    commit = as_part(structs.replace(batch(9, Put(b"z", b"v")), range_version=2, shard=RIGHT), participants=(place,))
    trio.answer(leader, part)
    trio.pass_ms(500)
    trio.answer(leader, commit)
    get = structs.replace(read(b"k"), range_version=2)
    assert [row.value for row in rows(trio.answer(leader, get)[0]) if row] == [b"v"]
    trio.pass_ms(4_900)
    assert rows(trio.answer(leader, get)[0]) != (None,)
    trio.pass_ms(200)
    assert rows(trio.answer(leader, get)[0]) == (None,)
