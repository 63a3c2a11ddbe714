"""Creates, fills and reads logs on a disk."""

import os
from pathlib import Path

from tests.storage.powercut import UnsyncedDisk
from zkv.core.raft.messages import Entry, HardState, LogBatch, LogItem
from zkv.ids import ReplicaId
from zkv.storage import recovery
from zkv.storage.disk import Disk
from zkv.storage.log import Log, Recovered, RecoveredReplica

ONE, TWO = ReplicaId(1), ReplicaId(2)
FIRST = "000000000001.log"
SEGMENT = 4096


def batch(index: int, *, replica: ReplicaId = ONE, term: int = 1, size: int = 60) -> LogBatch:
    """A batch with entry `index` of a replica. All earlier entries are committed."""
    entry = Entry(term, index, 1, bytes([index % 251]) * size)
    return LogBatch((LogItem(replica, hard_state=HardState(term, replica), entries=(entry,), commit=index - 1),))


def open_log(directory: Path, disk: Disk | None = None) -> tuple[Log, Recovered]:
    return Log.open(directory, segment_bytes=SEGMENT, disk=disk or UnsyncedDisk())


def read_log(directory: Path) -> dict[ReplicaId, RecoveredReplica]:
    """The content of the log. Opens and closes it."""
    log, recovered = open_log(directory)
    log.close()
    return recovered.replicas


def read_open_log(directory: Path) -> dict[ReplicaId, RecoveredReplica]:
    """The content of the log, read while it is open."""
    found = recovery.read(directory, Disk())
    assert found is not None
    return found.replay.replicas


def create_log(directory: Path, *indexes: int) -> Log:
    log, _ = open_log(directory)
    for index in indexes:
        log.write(log.encode(batch(index)))
    return log


def create_format_7_log(directory: Path, entries: int) -> None:
    """Create a log without end marks, in which each file ends with its last record."""
    create_log(directory, *range(1, entries + 1)).close()
    found = recovery.read(directory, Disk())
    assert found is not None
    for segment in found.needed:
        os.truncate(segment.path, segment.end)
