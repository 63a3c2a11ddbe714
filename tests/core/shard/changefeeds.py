"""Keeps and reads the changes of a shard across splits and merges."""

from tests.core.shard.merges import MEMBERS, MERGE, RIGHT, Shard, chunks
from zkv.core.raft.messages import EntryKind, Member, Membership
from zkv.core.shard import records
from zkv.core.shard.changefeed.records import SetChangeRetention, unpack_change
from zkv.core.shard.key_layout import SPACE_BYTES, WriteBatch, session_key
from zkv.core.shard.merge.entries import BeginMerge, FinishMerge, Merge, PrepareMerge
from zkv.core.shard.split import Split
from zkv.ids import ReplicaId

Seen = tuple[int, bytes, bytes | None]  # version, key, value


def keep(shard: Shard, keep_ms: int = 1_000, drop_to: int = 0) -> None:
    entry = SetChangeRetention(shard.machine.descriptor.range_version, keep_ms, drop_to)
    shard.apply((EntryKind.CHANGE_RETENTION, entry))


def seen(shard: Shard, position: bytes = b"") -> list[Seen]:
    info = shard.machine.descriptor
    found = shard.machine.history.read(info.start, info.end, position)
    changes = [unpack_change(key[SPACE_BYTES:], value) for key, value in found]
    return [change[:3] for change in changes if not change.is_only_ttl]


def split(shard: Shard, at: bytes) -> Shard:
    """Split the shard. Returns the new one, whose rows and older changes are in the same engine."""
    info = shard.machine.descriptor
    voters = tuple(Member(ReplicaId(voter.replica + 20), voter.node, voter.incarnation) for voter in MEMBERS.voters)
    entry = Split(at, info.range_version, info.membership.version, RIGHT.shard, Membership(1, voters))
    shard.apply((EntryKind.SPLIT, entry))
    result = shard.machine.take_split_result()
    assert result is not None
    changes: WriteBatch = {session_key(300, key): value for key, value in result.metadata.items()}
    changes[b"a" + (8).to_bytes(8, "big")] = records.encode(records.Applied(1, 1, result.counter, result.floor))
    record = records.ReplicaRecord(result.descriptor, result.spaces.space, 300, result.spaces.more, older=result.older)
    changes[b"d" + (8).to_bytes(8, "big")] = records.encode(record)
    shard.rows.apply(changes)
    right = Shard(result.descriptor, rows=shard.rows)
    right.restart()
    return right


def merge_back(left: Shard, right: Shard) -> None:
    info, other = left.machine.descriptor, right.machine.descriptor
    versions = (info.range_version, other.range_version, other.membership.version)
    merge = Merge(MERGE.number, info.shard, other.shard, other.start, other.end, *versions, other.membership, 10**6, 1)
    right.apply((EntryKind.FREEZE, PrepareMerge(merge)))
    committed = FinishMerge(merge.number, merge.target_version, committed=True)
    left.apply((EntryKind.ABSORB, BeginMerge(merge)), *chunks(right), (EntryKind.MERGE, committed))
