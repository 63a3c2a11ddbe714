"""Checks a request group of writes before its leader accepts it: size, write level, disk space and support."""

from collections.abc import Callable, Iterable

from zkv import limits
from zkv.core.multiraft.multiraft import LocalReplica
from zkv.core.protocol.versions import (
    INCREMENT_TTL_SINCE,
    KEYS_ONLY_SINCE,
    LARGE_VALUES_SINCE,
    PARTS_SINCE,
    POINT_CLOCKS_SINCE,
    POINTS_SINCE,
    TRANSACTIONS_SINCE,
    not_stated,
)
from zkv.core.shard.atomic_apply import atomic_group_bytes, write_bytes
from zkv.core.shard.atomic_batch import (
    OF_PROTOCOL_4,
    UPLOAD_STEPS,
    Append,
    AtomicBatch,
    AtomicGroup,
    CheckRange,
    CheckVersion,
    EndUpload,
    ExtendTtl,
    IncrementWithTtl,
    PartGroup,
    PutWithTtl,
    ReleaseLocks,
)
from zkv.core.shard.changefeed.messages import ReadChanges
from zkv.core.shard.commands import ALL, MAJORITY, Delete, WriteGroup, invalid_write_level
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shard.key_reads import WithoutValues
from zkv.core.shard.large_values.read_groups import KnowsHeaders
from zkv.core.shard.read_views.messages import PinChanges, PinChangesAndClock
from zkv.core.shard.request_groups import Group, WritingGroup
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.ids import NodeId, ShardId

ProtocolOf = Callable[[NodeId], int]


def group_bytes(machine: ShardStateMachine, group: WritingGroup) -> int:
    """Size of the keys and values in bytes, or -1 if a key is outside the shard's range."""
    if type(group) is WriteGroup:
        return write_bytes(group.operations, machine.descriptor, machine.partition)
    assert isinstance(group, AtomicGroup)
    return atomic_group_bytes(group, machine.descriptor, machine.partition)


def level_reject_reason(group: WritingGroup, voters: int) -> str:
    """Return why the request group's write level or its mix of operations is invalid, or ""."""
    if type(group) is WriteGroup:
        return invalid_write_level(group, voters)
    assert isinstance(group, AtomicGroup)
    if group.is_part and any(isinstance(operation, Append) for operation in group.operations):
        return "a transaction over several shards cannot append"
    if any(len(batch.operations) > 1 or batch.is_part for batch in group.batches if _has_upload_step(batch)):
        return "a piece or the end of an upload needs an atomic batch of its own"
    if group.copies in (MAJORITY, ALL) or voters < 2 * group.copies <= 2 * voters:
        return ""
    return f"w={group.copies}: an atomic batch needs a majority of the shard's {voters} replicas"


def _has_upload_step(batch: AtomicBatch) -> bool:
    return not UPLOAD_STEPS.isdisjoint(map(type, batch.operations))


def needs_no_space(group: WritingGroup) -> bool:
    """Whether the request group only deletes rows, which a full disk allows."""
    return all(
        isinstance(operation, Delete | CheckVersion | CheckRange | ReleaseLocks | EndUpload)
        for operation in group.operations
    )


def ttl_reject_reason(group: AtomicGroup) -> str:
    """Return why the request group's changes of TTLs are never possible, or ""."""
    if group.is_part and any(isinstance(operation, ExtendTtl) for operation in group.operations):
        return "a transaction over several shards cannot extend the TTL of a row"
    return ""


def old_records_reason(group: AtomicGroup, machine: ShardStateMachine) -> str:
    """Why the request group cannot give more rows a TTL now, or "".

    A member of protocol 3 keeps each expiry time in memory.
    """
    by_key = machine.expirations.old.by_key
    if len(by_key) < limits.ENDS_PER_SHARD_MAX or machine.expirations.in_rows:
        return ""
    if any(
        isinstance(operation, PutWithTtl | ExtendTtl | IncrementWithTtl)
        and machine.partition(operation.key) not in by_key
        for operation in group.operations
    ):
        return f"the shard has {len(by_key)} rows with a TTL; more are possible when all its nodes are upgraded"
    return ""


def locks_reject_reason(
    group: AtomicGroup,
    machine: ShardStateMachine,
    hosted: Iterable[LocalReplica[ShardStateMachine]],
    awaits_split: Callable[[ShardId], bool],
) -> str:
    """Why the shard or its node has no room for the locks of the request group, or "" (rule 17)."""
    if not group.prepares:
        return ""
    if len(machine.transactions.prepared) >= limits.PREPARED_PER_SHARD_MAX:
        return "too many transactions have locks in the shard"
    if type(group) is PartGroup:
        if awaits_split(group.shard) and not machine.transactions.parts_of(group.batches[0].transaction(group.client)):
            return "the shard is about to be split"
        size = sum([one.machine.transactions.size for one in hosted if one.machine is not None])
        if size >= limits.PREPARED_BYTES_PER_NODE_MAX:
            return f"the node has {size} bytes of prepared writes; the maximum is {limits.PREPARED_BYTES_PER_NODE_MAX}"
    return ""


def unsupported_reason(group: Group, descriptor: ShardDescriptor, me: NodeId, protocol_of: ProtocolOf) -> str:
    """Which member of the shard does not know requests of this kind, or "" if all do (rule 16)."""
    if not isinstance(group, AtomicGroup | ReadChanges):
        return ""
    for member in (*descriptor.membership.voters, *descriptor.membership.learners):
        stated = protocol_of(member.node) if member.node != me else INCREMENT_TTL_SINCE
        if stated < INCREMENT_TTL_SINCE and stated < (needed := protocol_needed(group)):
            return not_stated(member.node, needed)
    return ""


def protocol_needed(group: Group) -> int:
    """The first protocol that knows a request group of transactions, expiry, waiting or changefeeds."""
    if type(group) is PartGroup:
        return PARTS_SINCE
    if type(group) is PinChanges:
        return POINTS_SINCE
    if type(group) is PinChangesAndClock:
        return POINT_CLOCKS_SINCE
    if isinstance(group, WithoutValues):
        return KEYS_ONLY_SINCE
    if isinstance(group, KnowsHeaders):
        return LARGE_VALUES_SINCE
    is_newer = isinstance(group, AtomicGroup) and not OF_PROTOCOL_4.isdisjoint(map(type, group.operations))
    return INCREMENT_TTL_SINCE if is_newer else TRANSACTIONS_SINCE
