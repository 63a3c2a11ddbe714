"""Examines an engine before it is opened for writing, which deletes files that it does not know (rule 77)."""

from collections.abc import Mapping
from pathlib import Path

from zkv.core.multiraft.restart import LostStateError
from zkv.core.node.repair.outdated_engine import RECORDS, compare_with_log
from zkv.ids import ReplicaId
from zkv.storage import rocks_manifest, sqlite_salvage
from zkv.storage.disk import UNREADABLE, storage_error
from zkv.storage.engine import AFTER_ALL_KEYS
from zkv.storage.errors import CorruptionError, DamagedRows
from zkv.storage.open_engine import read_ranges, stored_kind
from zkv.storage.replay import RecoveredReplica


def examine(directory: Path, logs: Mapping[ReplicaId, RecoveredReplica]) -> None:
    """Raise DamagedRows if the engine is older than the log allows, and CorruptionError if the log lacks a replica."""
    try:
        if outdated_ranges(directory, logs):
            raise DamagedRows(f"the state engine has lost writes that it had flushed, in {directory}")
    except OSError as error:
        kind = DamagedRows if error.errno in UNREADABLE else CorruptionError
        raise storage_error(error, f"cannot read {directory}", otherwise=kind) from error


def outdated_ranges(directory: Path, logs: Mapping[ReplicaId, RecoveredReplica]) -> list[tuple[bytes, bytes]]:
    """Return the ranges of keys whose newer versions may be in neither the engine nor the log."""
    kind = stored_kind(directory)
    if kind is None:
        return []
    lacks_flush = rocks_manifest.has_gap if kind == "rocksdb" else sqlite_salvage.has_lost_flush
    if lacks_flush(directory):
        return [(b"", AFTER_ALL_KEYS)]
    try:
        return compare_with_log(read_ranges(directory, RECORDS), logs)
    except LostStateError as error:
        raise CorruptionError(f"{error}, whose rows are in {directory}") from error
