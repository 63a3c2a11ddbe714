"""Reads of a former leader whose machine was paused together with its clock, as hypervisors do it."""

from tests.core.node.three_nodes import SHARD, Trio
from zkv.core.shard.commands import Put, ReadGroup, Rejected, Values, WriteGroup, Written
from zkv.core.shard.key_layout import unpack_row
from zkv.core.shard.request_groups import GroupReply

_CLIENT_ID = b"\0\0\0\0\0\x09" + b"client-one"


def _write(trio: Trio, leader: str, number: int) -> None:
    group = WriteGroup(number, SHARD, 1, 5_000, _CLIENT_ID, number, 1, -1, False, (Put(b"k", b"%d" % number),))
    assert isinstance(trio.answer(leader, group)[0], Written)


def _value(reply: GroupReply) -> bytes:
    assert isinstance(reply, Values)
    assert reply.rows[0] is not None
    return unpack_row(reply.rows[0]).value


def _read_at_former_leader(trio: Trio) -> GroupReply:
    """Pause the leader's machine while another leader accepts a write, then read from the paused one."""
    former = trio.leader()
    _write(trio, former, 1)
    machine = trio.machines[former]
    machine.paused = True
    trio.run(lambda: any(trio.leads(name) for name in trio.others(former)))
    _write(trio, next(name for name in trio.others(former) if trio.leads(name)), 2)
    machine.inbox.clear()
    trio.queue(former, ReadGroup(9, SHARD, 1, 5_000, False, (b"k",)), forwarding=False)
    machine.clock_behind_ms = trio.now_ms - machine.node.host.now_ms
    machine.paused = False
    trio.run(lambda: len(trio.answers[former]) > 1)
    return trio.answers[former][1]


def test_round_of_heartbeats_prevents_stale_read() -> None:
    reply = _read_at_former_leader(Trio(lease_reads=False))
    assert isinstance(reply, Rejected)
    assert "leadership was lost" in reply.detail


def test_lease_relies_on_clock() -> None:
    """The limit of leases that the setting removes."""
    assert _value(_read_at_former_leader(Trio())) == b"1"


def test_leader_without_lease_serves_reads() -> None:
    trio = Trio(lease_reads=False)
    leader = trio.leader()
    _write(trio, leader, 1)
    assert _value(trio.answer(leader, ReadGroup(9, SHARD, 1, 5_000, False, (b"k",)))[0]) == b"1"
