"""A block of a restore acts as its puts would, and a leader declines one that no replica may store (rule 94)."""

import sys
import zlib
from pathlib import Path
from runpy import run_path
from types import SimpleNamespace

import pytest
from msgspec.structs import astuple, replace

from tests.core.node.requests import results
from tests.core.node.shard_clocks import batch
from tests.core.node.three_nodes import SHARD, Trio
from tests.core.shard.shards import ALICE, Shard
from zkv import limits
from zkv.core.access.rules import Right
from zkv.core.node.grants.changed_keys import changed_by_groups
from zkv.core.protocol.new_forms import NEW_BLOCKS
from zkv.core.protocol.required_rights import right_for
from zkv.core.raft.messages import EntryKind
from zkv.core.shard import records
from zkv.core.shard.atomic_batch import AtomicBatch, AtomicGroup, CheckVersion, PutBlock, PutNewBlock, block_bytes
from zkv.core.shard.block_puts import DamagedBlock, with_valid_blocks
from zkv.core.shard.blocks import pack_block
from zkv.core.shard.commands import Failed, Put
from zkv.core.shard.key_layout import SPACE_BYTES, unpack_row_with_ttl
from zkv.core.shard.transactions.locks import LOCKED
from zkv.core.shard.transactions.records import CommitShard
from zkv.core.shardmap.messages import Partitioner
from zkv.core.shardmap.partitioner import hash_partition

pytestmark = pytest.mark.rule(16, 94)
ROOT = Path(__file__).parents[3]


def block(*keys: bytes, value: bytes = b"value", ttls_ms: tuple[int, ...] = (), compress=None) -> PutBlock:
    return PutBlock(keys[0], pack_block(list(keys), [value] * len(keys), ttls_ms, compress), len(keys), ttls_ms)


GOOD = block(b"a", b"b")
DAMAGED = replace(GOOD, block=replace(GOOD.block, data=GOOD.block.data.replace(b"value", b"valud")))
EXPIRING = block(b"a", b"b", ttls_ms=(0, 60_000))
OTHER_TTL = replace(EXPIRING, ttls_ms=(1, 60_000))
INVALID = {
    "flipped bit in a TTL": [OTHER_TTL],
    "lost TTLs": [replace(EXPIRING, ttls_ms=())],
    "flipped bit": [DAMAGED],
    "unsorted": [block(b"b", b"a")],
    "beyond the shard": [block(b"a", b"m")],
    "other first key": [replace(GOOD, key=b"b")],
    "long key": [block(b"a", b"b" * (limits.KEY_BYTES_MAX + 1))],
    "long value": [block(b"a", value=bytes(limits.VALUE_BYTES_MAX + 1))],
    "more rows than stated": [replace(GOOD, row_count=1)],
    "few TTLs": [block(b"a", b"b", ttls_ms=(5,))],
    "not alone": [GOOD, Put(b"c", b"")],
}


def stored(trio: Trio) -> dict:
    trio.pass_ms(500, 25)
    copies = [{key[SPACE_BYTES:]: row for key, row in one.rows.scan(b"r", b"s")} for one in trio.machines.values()]
    assert copies[0] == copies[1] == copies[2]
    return {key: unpack_row_with_ttl(row) for key, row in copies[0].items()}


def test_each_replica_stores_a_repeated_block_once_with_new_versions_and_ttls() -> None:
    trio, noted = Trio(), []
    trio.watch = lambda name, turn: noted.extend([name] * len(turn.effects.blocks))
    group = batch(1, EXPIRING)
    (last,) = results(trio.answer(trio.leader(), group)[0])
    for repeated in (group, batch(1, OTHER_TTL)):
        assert list(results(trio.answer(trio.leader(), repeated)[0])) == [last]
    rows = stored(trio)
    assert rows == {b"a": ((last - 1, b"value"), None), b"b": ((last, b"value"), pytest.approx(60_000, abs=5_000))}
    assert sorted(noted) == sorted(trio.machines)


def test_leader_declines_invalid_blocks() -> None:
    trio = Trio()
    trio.split(b"m")
    own = trio.machines[trio.leader()].node.host.hosted[SHARD].machine.descriptor
    for place, (name, operations) in enumerate(INVALID.items()):
        group = replace(batch(1 + 2 * place, *operations), range_version=own.range_version)
        assert type(results(trio.answer(trio.leader(), group)[0])[0]) is Failed, name
    assert stored(trio) == {}


@pytest.mark.rule(28)
@pytest.mark.parametrize("finished", [0, NEW_BLOCKS.since])
def test_compressed_block_is_stored_only_after_the_upgrade(finished: int) -> None:
    trio, value = Trio(), bytes(100_000)
    put = block(b"a", b"b", value=value, compress=zlib.compress)
    assert len(put.block.data) < len(value) < block_bytes(put) / 2
    trio.machines[trio.leader()].node.follower.map.finished = finished
    (result,) = results(trio.answer(trio.leader(), batch(1, put))[0])
    assert (type(result), [row.value for row, _ in stored(trio).values()]) == (
        (int, [value] * 2) if finished else (Failed, [])
    )


@pytest.mark.parametrize("has_isal", [True, False])
def test_compressed_data_must_be_whole_and_of_a_bounded_size(has_isal: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    if not has_isal:
        monkeypatch.setitem(sys.modules, "isal", None)
    forms = SimpleNamespace(**run_path(str(ROOT / "zkv/core/shard/compressed_blocks.py")))
    data = bytes(range(256)) * 100
    good = forms.compressed(data, zlib.compress)
    assert forms.plain(good) == data
    streams = [zlib.compress(data + b"x"), zlib.compress(data[1:]), zlib.compress(data)[:-1], b"no stream"]
    invalid = [forms.compressed(data, lambda _, stream=stream: stream) for stream in streams]
    invalid += [good.rstrip(), b"z", forms.compressed(bytes(limits.BATCH_BYTES_MAX + 1), zlib.compress)]
    assert [forms.plain(one) for one in invalid] == [b""] * len(invalid)


@pytest.mark.parametrize(("key", "kind"), [(hash_partition(b"a"), PutBlock), (b"\0\0a", CheckVersion)])
def test_key_of_a_hash_table_needs_its_own_slot(key: bytes, kind: type) -> None:
    group = batch(1, replace(block(key), key=b"a"))
    machine = Shard(Partitioner.HASH).machine
    assert type(with_valid_blocks(group, machine.descriptor, machine.partition, machine.user).operations[0]) is kind


def apply(shard: Shard, one: AtomicBatch):
    return shard.entry(EntryKind.BATCH, records.encode([AtomicGroup(9, 1, 3, 1_000, ALICE, 1, -1, False, (one,))]))[0]


@pytest.mark.parametrize(
    ("present", "is_stored"),
    [([], True), ([b"b"], True), ([b"b", b"bb"], True), ([b"c"], False), ([b"b", b"bb", b"c"], False)],
)
def test_conditional_block_replaces_no_row(present: list[bytes], is_stored: bool) -> None:
    shard = Shard(Partitioner.RANGE)
    for place, key in enumerate(present):
        apply(shard, AtomicBatch(1 + place, (Put(key, b"newer"),)))
    apply(shard, AtomicBatch(10, (PutNewBlock(*astuple(block(b"a", b"c"))),)))
    rows = {key: unpack_row_with_ttl(row)[0].value for key, row in shard.machine.rows.in_range({}, b"", b"")}
    assert rows == dict.fromkeys([b"a", b"c"] * is_stored, b"value") | dict.fromkeys(present, b"newer")


@pytest.mark.rule(28)
@pytest.mark.parametrize("is_finished", [False, True])
def test_conditional_block_waits_for_the_upgrade(is_finished: bool) -> None:
    group, machine = batch(1, PutNewBlock(*astuple(GOOD))), Shard(Partitioner.RANGE).machine
    checked = with_valid_blocks(group, machine.descriptor, machine.partition, machine.user, may_be_new=is_finished)
    assert (checked == group) == is_finished


@pytest.mark.parametrize("put", [DAMAGED, OTHER_TTL])
def test_replica_stores_no_block_that_was_damaged_on_its_way(put: PutBlock) -> None:
    with pytest.raises(DamagedBlock):
        apply(Shard(Partitioner.RANGE), AtomicBatch(1, (put,)))


def test_block_waits_for_the_lock_of_any_row() -> None:
    shard = Shard(Partitioner.RANGE)
    apply(shard, AtomicBatch(1, (Put(b"b", b""),), CommitShard(table=1, key=b"z", sequence=1, map_version=1)))
    assert apply(shard, AtomicBatch(2, (GOOD,))) is LOCKED


def test_block_needs_the_right_to_write_and_ends_the_grants_of_all_its_rows() -> None:
    keys = sorted(map(hash_partition, [b"a", b"b"]))
    group = batch(1, replace(block(*keys), key=keys[0][2:]))
    assert (right_for(group), changed_by_groups([group]).keys) == (Right.WRITE, {b"a", b"b"})
