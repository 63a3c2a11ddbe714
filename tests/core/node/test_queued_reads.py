"""Reads without room in a turn wait in order, within bounds, and get all their checks when they are served."""

import pytest

from tests.core.node.three_nodes import CLIENT, CLUSTER, SHARD, Trio
from zkv import limits
from zkv.core.access.rules import AccessPolicy
from zkv.core.protocol.access_messages import PolicyAnswer
from zkv.core.protocol.frames import RequestFrame
from zkv.core.shard.commands import Put, ReadGroup, Reason, Rejected, Values, WriteGroup, Written
from zkv.core.shard.read_views.messages import PauseWrites, ReadPinned, ResumeWrites, SnapshotPage
from zkv.core.shard.request_groups import GroupReply


def put(number: int, value: bytes) -> WriteGroup:
    client = b"\0\0\0\0\0\x09client-one"
    return WriteGroup(number, SHARD, 1, 9_000, client, number, 1, -1, False, (Put(b"large", value),))


def reads(first: int, count: int, key: bytes = b"large") -> list[ReadGroup]:
    return [ReadGroup(number, SHARD, 1, 5_000, False, (key,)) for number in range(first, first + count)]


def filled(*, lease_reads: bool = True) -> tuple[Trio, str]:
    """Return a cluster with a row that fills a turn, and its leader."""
    trio = Trio(lease_reads=lease_reads)
    leader = trio.leader()
    trio.answer(leader, put(1, bytes(limits.REPLY_BYTES_PER_TURN_MAX)))
    trio.answers[leader].clear()
    return trio, leader


def with_waiting_read() -> tuple[Trio, str]:
    """The read waits until `release`, because its client does not read its replies."""
    trio, leader = filled()
    trio.ask(leader, *reads(10, 2))
    trio.machines[leader].backlogged_clients.add(CLIENT)
    trio.pass_ms(50)
    assert [reply.id for reply in trio.answers[leader]] == [10]
    return trio, leader


def release(trio: Trio, name: str) -> GroupReply | Reason:
    trio.machines[name].backlogged_clients.clear()
    trio.run(lambda: trio.answers[name][-1].id == 11)
    reply = trio.answers[name][-1]
    return reply.reason if isinstance(reply, Rejected) else reply


@pytest.mark.parametrize("lease_reads", [True, False])
def test_large_reads_are_served_in_order_and_small_ones_pass(lease_reads: bool) -> None:
    trio, leader = filled(lease_reads=lease_reads)
    trio.queue(leader, *reads(10, 4), *reads(99, 1, b"missing"))
    trio.run(lambda: bool(trio.answers[leader]))
    trio.queue(leader, *reads(14, 2))
    trio.run(lambda: len(trio.answers[leader]) == 7)
    assert [reply.id for reply in trio.answers[leader] if type(reply) is Values] == [10, 99, 11, 12, 13, 14, 15]


def test_clients_take_turns() -> None:
    trio, leader = filled()
    clients, turns = [b"client %d" % number for number in range(12)], []
    trio.watch = lambda name, turn: turns.append([client for client, _ in turn.answers])
    node = trio.machines[leader].node
    for client in clients:
        node.from_client(client, RequestFrame(CLUSTER, 1, tuple(reads(10, 3))))
    assert len(node.take_ready_replies()) == 4
    trio.pass_ms(100)
    assert max(map(len, turns)) == 4
    assert [client for turn in turns for client in turn] == clients * 2 + clients[4:]


@pytest.mark.parametrize(("memory", "served"), [(limits.QUEUED_READ_BYTES_MAX, 12), (2_500, 3)])
def test_queue_is_bounded(memory: int, served: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "QUEUED_READ_BYTES_MAX", memory)
    trio, leader = filled()
    for _ in range(2):
        refusals = [reply.reason for reply in trio.answer(leader, *reads(10, 15)) if isinstance(reply, Rejected)]
        assert refusals == [Reason.OVERLOADED] * (15 - served)
        trio.turn()


def test_repeated_read_displaces_the_newest_one() -> None:
    trio, leader = filled()
    replies = trio.answer(leader, *reads(10, 12), ReadGroup(99, SHARD, 1, 4_000, False, (b"large",)))
    assert [reply.id for reply in replies if isinstance(reply, Rejected)] == [21]


def test_reads_of_a_snapshot_wait_too() -> None:
    trio, leader = filled()
    trio.answer(leader, PauseWrites(2, SHARD, 1, 500, 77))
    trio.answer(leader, ResumeWrites(3, SHARD, 1, 500, 77, leader, ()))
    direct = [ReadPinned(number, SHARD, 1, 500, 77, leader, (b"large",)) for number in (10, 11)]
    replies = trio.answer(leader, *direct, SnapshotPage(12, SHARD, 1, 500, 77, leader, 1))
    assert [(reply.id, len(reply.rows)) for reply in replies] == [(10, 1), (11, 1), (12, 1)]


def test_queued_read_gets_the_present_row() -> None:
    trio, leader = with_waiting_read()
    assert isinstance(trio.answer(leader, put(2, b"new"))[0], Written)
    assert release(trio, leader).rows[0].endswith(b"new")


def test_read_that_was_queued_at_a_former_leader_is_not_served() -> None:
    trio, former = with_waiting_read()
    trio.machines[former].paused = True
    trio.run(lambda: any(map(trio.leads, trio.others(former))))
    trio.answer(next(filter(trio.leads, trio.others(former))), put(2, b"new"))
    trio.machines[former].inbox.clear()
    trio.machines[former].paused = False
    assert release(trio, former) == Reason.UNAVAILABLE


def test_queued_read_notices_a_split() -> None:
    trio, leader = with_waiting_read()
    trio.split(b"f")
    assert release(trio, leader) == Reason.STALE_RANGE


@pytest.mark.rule(17)
def test_queued_read_ends_when_rights_change() -> None:
    trio, leader = with_waiting_read()
    trio.machines[leader].node.from_coordinator(PolicyAnswer(0, AccessPolicy(version=1)))
    assert release(trio, leader) == Reason.UNAVAILABLE


def test_queued_read_ends_at_its_deadline() -> None:
    trio, leader = with_waiting_read()
    trio.pass_ms(5_500, step_ms=50)
    assert not trio.machines[leader].node.service.queued.lines
    assert release(trio, leader) == Reason.TIMEOUT
