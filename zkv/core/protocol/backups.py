"""The times of the last successful backups, which the coordinators keep for their metrics."""

from typing import Annotated, Final, Literal

from msgspec import Meta

from zkv.core.message import Message

BackupKind = Literal["full", "partial", "continuous"]  # of all tables, of some, or of the changes
FAILED: Final = "failed"  # stored like a kind: when a continuous backup has last failed.
JOB_FAILED: Final = "job failed"  # likewise for a job that runs `zkv backup`.
Failure = Literal["failed", "job failed"]
FAILURES: Final = (FAILED, JOB_FAILED)
BackupTimes = dict[str, int]  # seconds since 1970, by kind


class RecordBackup(Message, tag=195, frozen=True, gc=False):
    """Client to coordinator: a backup has succeeded, which has the state of `time_s`, or has failed then.

    It replaces a later time too: one from a wrong clock would otherwise hide all failures until then.
    """

    id: int
    kind: Literal[BackupKind, Failure]
    time_s: Annotated[int, Meta(ge=0, le=2**40)]
