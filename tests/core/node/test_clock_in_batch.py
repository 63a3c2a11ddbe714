"""The entry of the writes carries the shard clock (rule 34)."""

import pytest

from tests.core.node.requests import results
from tests.core.node.shard_clocks import batch
from tests.core.node.single_turns import settled
from tests.core.node.three_nodes import NAMES, SHARD, Trio
from zkv.core.raft.messages import Entry, EntryKind
from zkv.core.shard.atomic_batch import PutWithTtl
from zkv.core.shard.commands import Put, Written
from zkv.core.shard.entry_reads import keys_read
from zkv.core.shard.expiry.records import Expire
from zkv.core.shard.key_layout import expiry_of
from zkv.core.shard.records import ClockedBatch, encode, expire_of

ONE_ENTRY = [(EntryKind.BATCH, True)]


def hosted(trio: Trio, name: str):
    return trio.machines[name].node.host.hosted[SHARD]


def with_running_clock() -> tuple[Trio, str]:
    trio = Trio()
    leader = trio.leader()
    trio.pass_ms(300)
    trio.answer(leader, batch(1, PutWithTtl(b"long", b"", 60_000)))
    trio.pass_ms(500)
    return trio, leader


def entries_of_write(trio: Trio, leader: str, operation: Put | PutWithTtl) -> list[tuple[int, bool]]:
    """Return the kind of each entry that the write adds, and whether it has a clock."""
    replica = hosted(trio, leader).replica
    before = replica.last.index
    assert results(trio.answer(leader, batch(2, operation))[0]) == (2,)
    trio.pass_ms(300)
    return [(entry.kind, expire_of(entry) is not None) for entry in replica.suffix(before)]


@pytest.mark.rule(34)
@pytest.mark.parametrize("operation", [Put(b"k", b""), PutWithTtl(b"k", b"", 5_000)])
def test_entries_of_a_write(operation: Put | PutWithTtl) -> None:
    assert entries_of_write(*with_running_clock(), operation) == ONE_ENTRY


def test_ttl_counts_from_the_clock_of_its_entry_on_all_replicas_and_after_a_restart() -> None:
    trio, leader = with_running_clock()
    assert entries_of_write(trio, leader, PutWithTtl(b"k", b"", 9_000)) == ONE_ENTRY
    clock = expire_of(hosted(trio, leader).replica.suffix(0)[-1])
    assert clock is not None
    assert clock.clock_ms > 500
    trio.crash(trio.others(leader)[0])
    trio.pass_ms(2_000)
    for name in NAMES:
        assert expiry_of(hosted(trio, name).machine.read((b"k",))[0]) - clock.clock_ms in (9_000, 9_001)


def test_writes_with_a_clock_take_shortcut_turns() -> None:
    trio, leader, follower, _ = settled()
    for number in (1, 2, 3):
        trio.now_ms += 1
        before, write = leader.replica.last.index, batch(number, PutWithTtl(b"k", b"", 9_000))
        assert [leader.turn(write), follower.turn(), leader.turn()] == ["shortcut"] * 3
        assert [type(reply) for reply in leader.replies] == [Written]
        assert [expire_of(entry) is not None for entry in follower.replica.suffix(before)] == [True]


def test_batch_loads_and_deletes_the_expired_rows_that_it_names() -> None:
    trio, leader = with_running_clock()
    machine = hosted(trio, leader).machine
    payload = encode(ClockedBatch(Expire(70_000, 70_000, (b"long",)), (batch(2, Put(b"k", b"")),)))
    entry = Entry(machine.applied.term, machine.applied.index + 1, EntryKind.BATCH, payload)
    row_key, changes = machine.spaces.row_key(b"long"), {}
    assert row_key in keys_read(machine, entry, with_puts=False)
    assert machine.apply(entry, changes, None) == [[3]], "the deletion has taken version 2"
    assert changes[row_key] is None
