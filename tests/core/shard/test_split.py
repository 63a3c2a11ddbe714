"""A split, as each replica applies it."""

import msgspec
import pytest

from tests.core.shard.splits import CLIENT, INFO, NEW, OTHER, SPLIT, VOTERS, Shard
from zkv.core.raft.messages import EntryKind, Member, Membership
from zkv.core.shard import records, split
from zkv.core.shard.commands import Evict, Increment, Put, Reason, Rejected
from zkv.ids import NodeId, ReplicaId


def test_new_shard_gets_rows_sessions_counter_and_floor() -> None:
    shard = Shard()
    shard.write(1, Put(b"d", b"1"), client=OTHER)
    shard.apply(EntryKind.EVICT, Evict((OTHER,)))
    shard.write(1, Put(b"d", b"1"), Increment(b"p", 4))
    shard.apply(EntryKind.SPLIT, SPLIT)
    result = shard.machine.take_split_result()
    assert result is not None
    assert (result.replica, result.spaces.space, result.counter, result.floor) == (12, 5, 3, OTHER[:6])
    assert (result.descriptor.start, result.descriptor.end, result.descriptor.range_version) == (b"m", b"x", 5)
    assert (result.descriptor.membership, result.descriptor.table, result.descriptor.partitioner) == (
        SPLIT.members,
        1,
        1,
    )
    assert result.sessions == {CLIENT: shard.machine.sessions.records()[CLIENT]}
    assert (shard.machine.descriptor.start, shard.machine.descriptor.end, shard.machine.descriptor.range_version) == (
        b"c",
        b"m",
        5,
    )
    assert shard.machine.take_split_result() is None, "returned once"
    stored = shard.rows.get(b"d" + (2).to_bytes(8, "big"))
    assert stored is not None
    assert records.decode_replica_record(stored).descriptor == shard.machine.descriptor


def test_write_behind_split_is_rejected_and_not_stored() -> None:
    shard = Shard()
    shard.apply(EntryKind.SPLIT, SPLIT)
    for key in (b"d", b"p"):
        rejected = shard.write(1, Put(key, b"1"))
        assert isinstance(rejected, Rejected)
        assert (rejected.reason, rejected.effect, rejected.descriptor) == (
            Reason.STALE_RANGE,
            0,
            shard.machine.descriptor,
        )
    assert shard.write(1, Put(b"d", b"1"), range_version=5) == [1]


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        ({"range_version": 3}, "its range has version 4, not 3"),
        ({"member_version": 2}, "its membership has version 3, not 2"),
        ({"at": b"c"}, "the split key is not inside its range"),
        ({"at": b"x"}, "the split key is not inside its range"),
        ({"members": Membership(1, NEW[:2])}, "the new shard's replicas are not on the nodes of its voters"),
        ({"members": Membership(1, NEW[::-1])}, "the new shard's replicas are not on the nodes of its voters"),
    ],
)
def test_invalid_split_has_no_effect(change: dict[str, object], reason: str) -> None:
    invalid = msgspec.structs.replace(SPLIT, **change)
    assert split.split_reject_reason(INFO, invalid) == reason
    shard = Shard()
    shard.apply(EntryKind.SPLIT, invalid)
    assert (shard.machine.take_split_result(), shard.machine.descriptor) == (None, INFO)
    assert shard.machine.applied.index == 1


def test_shard_with_learner_is_not_split() -> None:
    with_learner = msgspec.structs.replace(
        INFO, membership=Membership(3, VOTERS, (Member(ReplicaId(4), NodeId("n4"), 1),))
    )
    assert split.split_reject_reason(with_learner, SPLIT) == "the shard has a learner"


def test_new_replica_is_on_the_same_node() -> None:
    assert split.local_child_replica(INFO, SPLIT, ReplicaId(3)) == 13
    assert split.local_child_replica(INFO, SPLIT, ReplicaId(4)) is None
