"""Each kind of operation does what `TRAITS` says, and a full table refuses each kind that can add data."""

import pytest

from tests.core.node.quotas import Limited
from tests.core.node.requests import results
from zkv.core.protocol.new_forms import NEW_BLOCKS
from zkv.core.protocol.quotas import WhenFull
from zkv.core.shard import atomic_batch as a
from zkv.core.shard.blocks import pack_block
from zkv.core.shard.commands import Delete, Increment, Put, PutIf
from zkv.core.shard.large_values.messages import LargeValue, encode

OLD, NEW, VALUE, HOUR_MS = b"0000/old", b"0000/new", bytes(500), 3_600_000
TEMPORARY = b"0000/r"  # only under such a key do the pieces of a large value count at its header
HEADER = LargeValue(upload=1, size=2_000_000, piece_bytes=1_000, first=b"")


def example(kind: type, version: int) -> a.AtomicOperation:
    """An operation that adds data if its kind can. `version` is that of the row OLD."""
    examples = [
        a.CheckVersion(OLD, version),
        a.CheckFirstByte(OLD, version, b"\0"),
        a.CheckNoHistory(OLD, version),
        a.CheckRange(OLD, OLD + b"\0", 1, version),
        a.ReleaseLocks(OLD, 1),
        Put(NEW, VALUE),
        PutIf(NEW, VALUE, 0),
        a.PutWithTtl(NEW, VALUE, HOUR_MS),
        a.PutKeepingTtl(OLD, VALUE, version),
        a.Append(NEW, VALUE),
        a.AppendUnique(NEW, VALUE, b"id"),
        a.AppendLarge(NEW, encode(HEADER)),
        Increment(NEW, 1),
        a.IncrementWithTtl(NEW, 1, HOUR_MS),
        Delete(OLD),
        a.DeleteOnward(OLD),
        a.ExtendTtl(OLD, HOUR_MS),
        a.RaiseVersion(OLD, 1_000),
        a.RaiseClock(OLD, 1_000),
        a.PutPiece(NEW, 1, 0, VALUE),
        a.EndUpload(NEW, 1),
        a.PutLarge(TEMPORARY, HEADER),
        *[block(NEW, pack_block([NEW], [VALUE]), 1) for block in a.BLOCKS],
    ]
    return {type(one): one for one in examples}[kind]


@pytest.mark.parametrize("kind", a.TRAITS)
def test_a_full_table_refuses_exactly_the_kinds_that_add_data(kind: type) -> None:
    trio = Limited(100, WhenFull.REFUSE, "redis-0", b"/")
    (version,) = results(trio.write(Put(OLD, bytes(200))))
    trio.settled_keys()
    trio.machines[trio.leader()].node.follower.map.finished = NEW_BLOCKS.since
    assert trio.is_refused(example(kind, version)) == (kind in a.kinds_with(a.Trait.GROWS))
    assert trio.settled_keys() in ([OLD], [])


@pytest.mark.parametrize("kind", a.TRAITS)
def test_the_traits_agree_with_the_fields(kind: type) -> None:
    one, traits = example(kind, 1), a.TRAITS[kind]
    assert (a.Trait.HAS_VALUE in traits) == isinstance(getattr(one, "value", None), bytes)
    assert (a.Trait.SETS_TTL in traits) == bool(getattr(one, "ttl_ms", 0))
    assert (a.Trait.GROWS | a.Trait.WRITES in traits) == any(hasattr(one, name) for name in ("value", "by", "block"))
