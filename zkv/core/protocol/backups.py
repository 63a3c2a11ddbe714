"""The times of the last successful backups, which the coordinators keep for their metrics. Protocol version 4."""

from typing import Annotated, Final, Literal

from msgspec import Meta

from zkv.core.message import Message
from zkv.core.protocol.features import BACKUP_FAILURES, BACKUP_JOB_FAILURES

BackupKind = Literal["full", "partial", "continuous"]  # of all tables, of some, or of the changes
FAILED: Final = "failed"  # stored like a kind: when a continuous backup has last failed. Protocol version 8.
JOB_FAILED: Final = "job failed"  # likewise for a job that runs `zkv backup`. Protocol version 9.
Failure = Literal["failed", "job failed"]
FAILURES: Final = {FAILED: BACKUP_FAILURES, JOB_FAILED: BACKUP_JOB_FAILURES}  # what each record needs
BackupTimes = dict[str, int]  # seconds since 1970, by kind


class RecordBackup(Message, tag=195, frozen=True, gc=False):
    """Client to coordinator: a backup has succeeded, which has the state of `time_s`, or has failed then.

    It replaces a later time too: one from a wrong clock would otherwise hide all failures until then.
    """

    id: int
    kind: Literal[BackupKind, Failure]
    time_s: Annotated[int, Meta(ge=0, le=2**40)]
