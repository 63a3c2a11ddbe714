"""Restores queues without harm to the jobs that producers add while the table is being restored.

A queue measures delays by its clock, a row whose TTL counts down. A queue without a clock begins at time 0, and no
delayed job may become due early. So a restore writes the saved clocks right after it has created their table. If a
producer has created a clock first, that clock stays, and the times of the saved jobs are converted to it.

The key of a ready job contains a version of the table. Until the restore has raised the table's versions, a new job can
therefore get the key of a saved job. The saved job then gets another key at the same place in the queue.
"""

from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

import zkv
from zkv.backup.format import ArchivedRow, ArchivedTable, Content, Rows
from zkv.core.apps.queues import rows as queues
from zkv.core.client import operations as ops
from zkv.core.formats import apps
from zkv.core.formats.queues import DELIMITER, PAUSED, pause_key_of, plain_pause_key_of
from zkv.core.formats.redis import is_redis_database
from zkv.errors import ConditionFailed

_CLOCKS_AT_A_TIME: Final = 1_000


def saved_clocks(table: ArchivedTable, piece: Content) -> list[ArchivedRow]:
    """Return the rows in a piece of a backup that are the clocks of queues."""
    if table.delimiter != DELIMITER or not isinstance(piece, Rows):
        return []
    return [row for row in piece.rows if row.ttl_ms and not row.value and queues.is_clock(row.key)]


def can_have_queues(table: ArchivedTable) -> bool:
    """Whether the table has the delimiter of queues, and is no Redis database."""
    return table.delimiter == DELIMITER and not is_redis_database(table.name)


def pauses_for(table: ArchivedTable, piece: Content, *, pauses_all: bool) -> set[bytes]:
    """Return the keys of the saved pauses in a piece, or with `pauses_all` those for all its queues.

    A restore writes them before any job, although they can follow the jobs in the backup.
    """
    if not can_have_queues(table) or not isinstance(piece, Rows):
        return set()
    rows, has_tasks = [row for row in piece.rows if pauses_all or row.value == PAUSED], table.name == apps.TABLE
    keys = [(has_tasks and pause_key_of(row.key)) or plain_pause_key_of(row.key, row.value) for row in rows]
    return {key for key, row in zip(keys, rows, strict=True) if key and (pauses_all or key == row.key)}


class QueueChanges(NamedTuple):
    """Which saved jobs of a restore need another key, because producers have already used the new table."""

    shifts_ms: dict[str, dict[bytes, int]]  # by table and queue: the present time minus the saved one
    early_keys: dict[str, set[bytes]]  # by table: of ready jobs with versions from before the raise

    def adjusted(self, table: str, rows: list[ArchivedRow]) -> list[ArchivedRow]:
        """Return the saved rows as they must be written, with other keys where new jobs or clocks require them.

        If a queue keeps the clock that a producer has created, its saved clock row is left out.
        """
        if taken := self.early_keys.get(table):
            rows = [
                replace(row, key=queues.key_with_id(row.key, row.value)) if row.key in taken else row for row in rows
            ]
        shifts_ms = self.shifts_ms.get(table)
        if not shifts_ms:
            return rows
        found = []
        for row in rows:
            shift_ms = shifts_ms.get(queues.name_of(row.key))
            if shift_ms is None:
                found.append(row)
            elif not queues.is_clock(row.key):
                key, value = queues.shifted_row(row.key, row.value, shift_ms)
                found.append(replace(row, key=key, value=value))
        return found


class RestoredQueues:
    """Prepares the queues of a table that serves during its restore, and finds their `changes`."""

    def __init__(self, client: zkv.Client) -> None:
        self._client = client
        self.changes = QueueChanges({}, {})

    def continue_with(self, changes: QueueChanges, clocks: Mapping[str, Sequence[ArchivedRow]]) -> None:
        """Take the changes of an earlier attempt. The `clocks` that it has started stay as they are, by table."""
        self.changes = changes
        for table, rows in clocks.items():
            for row in rows:
                changes.shifts_ms.setdefault(table, {}).setdefault(queues.name_of(row.key), 0)

    def start_clocks(self, table: str, clocks: Sequence[ArchivedRow]) -> None:
        """Write the saved clock rows of a table's queues, except where a queue already has a clock. Raises ZkvError.

        For such a queue, `changes` shifts the saved jobs by the difference between the two clocks.
        """
        for start in range(0, len(clocks), _CLOCKS_AT_A_TIME):
            rows = clocks[start : start + _CLOCKS_AT_A_TIME]
            puts = [ops.put(row.key, row.value, table=table, if_version=0, ttl_s=row.ttl_ms / 1_000) for row in rows]
            for row, future in zip(rows, [self._client.ask(put) for put in puts], strict=True):
                try:
                    future.result()
                except ConditionFailed:
                    self._keep_present_clock(table, row)

    def note_early_jobs(self, table: ArchivedTable, prefix: bytes | None = None) -> None:
        """Remember the keys of the jobs that producers have added so far, so that no saved job overwrites them.

        Call this after the table's versions are raised, and before the first saved row is written. Raises ZkvError.
        """
        if table.delimiter == DELIMITER:
            keys = [key for key, _ in self._client.scan(table=table.name, prefix=prefix)]
            self.changes.early_keys.setdefault(table.name, set()).update(filter(queues.is_appended_job, keys))

    def _keep_present_clock(self, table: str, saved: ArchivedRow) -> None:
        present = self._client.ask(ops.get_entry(saved.key, table=table)).result()
        if present is not None and present.ttl_s is not None:
            shift_ms = saved.ttl_ms - round(present.ttl_s * 1_000)
            self.changes.shifts_ms.setdefault(table, {})[queues.name_of(saved.key)] = shift_ms
