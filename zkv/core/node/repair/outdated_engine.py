"""Decides whether an engine is older than the log allows, and what it may keep then (rule 77).

An engine may lag behind the log, but only by entries that the log still has. Damage can make it open in an older state.
"""

from collections.abc import Mapping, Sequence
from typing import Final

from zkv.core.multiraft.interfaces import RecoveredReplica
from zkv.core.multiraft.replica_lifecycle import FIRST
from zkv.core.multiraft.restart import LostStateError, find_split_children
from zkv.core.shard import records
from zkv.core.shard.key_layout import KvReader, prefixed_key
from zkv.core.shard.salvage.key_ranges import KeyRanges, only
from zkv.core.shard.salvage.records import KeyRange
from zkv.ids import ReplicaId

RECORDS: Final = [(b"a", b"b"), (b"d", b"e"), (b"t", b"u")]  # applied indexes, replicas, tombstones
_NOT_IN_THE_LOG: Final = [(b"b", b"d"), (b"e", b"p"), (b"t", b"z")]  # the node's own state
_USABLE: Final = [(b"a", b"b"), (b"d", b"e"), (b"r", b"s"), (b"z", b"{")]  # the rows, and the records that lead to them


def compare_with_log(rows: dict[bytes, bytes], logs: Mapping[ReplicaId, RecoveredReplica]) -> list[KeyRange]:
    """Return the ranges of keys whose newer versions may be in neither the engine nor the log.

    `rows` has the engine's RECORDS. Raises LostStateError if the log lacks a replica.
    """
    applied = {replica: _applied_index(rows, replica) for replica in _replicas(rows, b"d")}
    lagging = [replica for replica in applied if replica in logs and applied[replica] < logs[replica].start[0]]
    unlogged = [replica for replica in applied if replica not in logs and applied[replica] != FIRST.index]
    is_outdated = bool(lagging) or _lacks_replica(applied, _replicas(rows, b"t"), logs)
    if unlogged and (not is_outdated or applied.keys().isdisjoint(logs)):  # the log is older, or of another process
        raise LostStateError(f"the log has lost replica {unlogged[0]}")
    if not is_outdated:
        return []
    if unlogged:  # it was deleted since, and any other replica may have got its rows
        return [(b"", b"\xff")]
    ranges = list(_NOT_IN_THE_LOG)
    for replica in lagging:
        ranges += records.owned_ranges(records.decode_replica_record(rows[prefixed_key(b"d", replica)]))
    return ranges


def unusable_ranges(
    rows: KvReader, outdated: Sequence[KeyRange], logs: Mapping[ReplicaId, RecoveredReplica]
) -> list[KeyRange]:
    """Return what to delete of the `outdated` ranges, which include the sessions of each replica with rows in them.

    So such a replica lacks state, and a last resort lists its rows as doubtful. Its record is deleted if the log has
    dropped the replica, or if a split has given some of its rows to another record (rule 20).
    """
    deleted, owned = KeyRanges(outdated), KeyRanges()
    stored = {key: records.decode_replica_record(value) for key, value in rows.scan(b"d", b"e") if deleted.has(key)}
    for keys in _USABLE:
        deleted.remove(keys)
    for key in sorted(stored, key=lambda one: (stored[one].descriptor.range_version, one), reverse=True):
        replica, ranges = ReplicaId(int.from_bytes(key[1:], "big")), records.owned_ranges(stored[key])
        if replica in logs and not any(map(owned.overlaps, ranges)):
            for keys in ranges:
                owned.add(keys)
        else:
            for kind in (b"a", b"d", records.SECOND_COPY + b"a", records.SECOND_COPY + b"d"):
                deleted.add(only(prefixed_key(kind, replica)))
    return list(deleted.within())


def _replicas(rows: dict[bytes, bytes], kind: bytes) -> set[ReplicaId]:
    return {ReplicaId(int.from_bytes(key[-8:], "big")) for key in rows if key.startswith(kind)}


def _applied_index(rows: dict[bytes, bytes], replica: ReplicaId) -> int:
    stored = rows.get(prefixed_key(b"a", replica))
    return -1 if stored is None else records.decode_applied(stored).index


def _lacks_replica(
    applied: dict[ReplicaId, int], deleted: set[ReplicaId], logs: Mapping[ReplicaId, RecoveredReplica]
) -> bool:
    """Whether the log has a replica that once had rows, and that neither the engine nor a logged split knows."""
    missing = {replica for replica, log in logs.items() if log.start[0] > 0} - applied.keys() - deleted
    if not missing:
        return False
    suffixes = [(logs[replica].entries, logs[replica].commit) for replica in applied if replica in logs]
    children = find_split_children(suffixes, logs, (), lambda _shard, _replica: False)
    return bool(missing - {replica for replica, _ in children.values()})
