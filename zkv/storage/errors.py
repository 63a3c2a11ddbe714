"""Errors of a data directory, by the action that they require."""

from zkv.errors import StorageError

REJOIN_ADVICE = (
    "run `zkv status` while this process is down. If every shard has a leader, move the data directory away and "
    "restart: the node rejoins empty and copies its data from the other nodes. Keep the old directory until "
    "`zkv health` succeeds. If a shard lacks a leader, leave the directory in place and see docs/operate/emergencies.md"
)


class DiskFull(StorageError):
    """The disk is full. Nothing was written or lost. The same call may be retried when space is free."""

    advice = "free some space on the disk of the data directory; the process then continues by itself"


class EngineWaits(DiskFull):
    """The engine found no space. It still serves reads, and accepts the same call once there is space."""


class OutOfFiles(DiskFull):
    """The limit of open files is reached. Nothing was written or lost. The same call may be retried."""

    advice = "raise the limit of open files (`ulimit -Hn`): each client needs one; the process then continues by itself"


class FlushFailed(StorageError):
    """A write or flush failed, so the page cache may differ from the disk (rule 4). Fatal, never retried."""

    advice = f"check the disk; then {REJOIN_ADVICE}"


class CorruptionError(StorageError):
    """Durable data is missing or damaged (rule 4). Except after DamagedRows, the process does not start."""

    advice = REJOIN_ADVICE


class DamagedRows(CorruptionError):
    """The engine's files are damaged, but not the log. A node repairs that (rule 77); a coordinator stops."""


class RecordedDamage(DamagedRows):
    """Damage that is already recorded in the data directory, so that the node only has to start again."""
