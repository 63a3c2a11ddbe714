"""Reports the outcome of a backup to the coordinators, which keep it for metrics and health after the job has died."""

from typing import Final

import zkv
from zkv.core.client.request import AdminRequest
from zkv.core.protocol.backups import FAILED, BackupKind, RecordBackup
from zkv.errors import AccessDeniedError, ZkvError

_TIMEOUT_S: Final = 5.0  # rows can be saved without a coordinator


def record_success(client: zkv.Client, kind: BackupKind, time_s: float) -> str:
    """Tell the coordinators that a backup succeeded at `time_s`, for their metric of the last backup.

    Returns "" on success, or else why the metric is not updated. A failure is no error, because the backup itself is
    good.
    """
    return _record(client, RecordBackup(0, kind, int(time_s)))


def record_failure(client: zkv.Client, time_s: float) -> str:
    """Let `zkv health` warn of the continuous backup until it has a later point. Returns "", or why it will not."""
    return _record(client, RecordBackup(0, FAILED, int(time_s)))


def _record(client: zkv.Client, record: RecordBackup) -> str:
    try:
        client.ask(AdminRequest[None](record), timeout_s=_TIMEOUT_S).result()
    except AccessDeniedError:
        return "that needs the right admin on the cluster"
    except ZkvError as error:
        return error.what
    return ""
