"""Reports the outcome of a backup to the coordinators, which keep it for metrics and health after the job has died."""

import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Final

import zkv
from zkv.core.client.request import AdminRequest
from zkv.core.protocol.backups import FAILED, BackupKind, Failure, RecordBackup
from zkv.errors import AccessDeniedError, ZkvError

_TIMEOUT_S: Final = 5.0  # rows can be saved without a coordinator


def record_success(client: zkv.Client, kind: BackupKind, time_s: float) -> str:
    """Tell the coordinators that a backup succeeded at `time_s`, for their metric of the last backup.

    Returns "" on success, or else why the metric is not updated. A failure is no error, because the backup itself is
    good.
    """
    return _record(client, RecordBackup(0, kind, int(time_s)))


def record_failure(client: zkv.Client, time_s: float, failure: Failure = FAILED) -> str:
    """Let `zkv health` warn until there is a later point, or after JOB_FAILED a later backup of all tables.

    Returns "", or why it will not warn.
    """
    return _record(client, RecordBackup(0, failure, int(time_s)))


@contextmanager
def reporting_failure(address: str, failure: Failure) -> Iterator[None]:
    """Record an error that ends the block, if the cluster accepts that, and let the error pass.

    It uses a connection of its own, because a job can fail before it has one.
    """
    try:
        yield
    except ZkvError, OSError:
        with suppress(ZkvError, OSError), zkv.connect(address, timeout_s=_TIMEOUT_S) as client:
            record_failure(client, time.time(), failure)
        raise


def _record(client: zkv.Client, record: RecordBackup) -> str:
    try:
        client.ask(AdminRequest[None](record), timeout_s=_TIMEOUT_S).result()
    except AccessDeniedError:
        return "that needs the right admin on the cluster"
    except ZkvError as error:
        return error.what
    return ""
