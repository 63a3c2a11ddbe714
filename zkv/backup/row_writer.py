"""Writes the rows of a backup to a cluster, with many requests in flight.

Requests in flight can take effect in any order. So the pages of a Redis key are sent only when all earlier metadata
rows are acknowledged: a gateway's sweeper deletes pages to which no stored row refers (rule 66).
"""

from collections import Counter
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial
from typing import Any, Final, NamedTuple

from zkv import limits
from zkv.backup.block_compression import compress
from zkv.backup.format import ArchivedRow, LargePart
from zkv.client.callback_client import CallbackClient
from zkv.core.client import operations as ops
from zkv.core.client.block_writes import BlockRequest, RestoredRow, block_requests, ordinary_puts
from zkv.core.client.large_values.reads import with_headers
from zkv.core.client.large_values.uploads import Upload
from zkv.core.client.request import Request
from zkv.core.formats.documents import DOCUMENTS
from zkv.core.formats.queues import DELIMITER
from zkv.core.formats.redis import is_redis_database, redis_pages_of
from zkv.core.formats.tables import layout_of
from zkv.core.shard.large_values.messages import LargeValue, StoredValue
from zkv.errors import ConditionFailed, ZkvError
from zkv.ids import ClientId

_OUTSTANDING: Final = 16  # requests of up to 1,000 rows; their size bounds the memory
_PIECES_AFTER_DECLINE: Final = 16  # go as ordinary puts, so that few rows are sent twice


class _LargeRow(NamedTuple):
    key: bytes
    value: StoredValue
    ttl_ms: int


_Rows = Sequence[RestoredRow | _LargeRow]


class RowWriter:
    """Sends restored rows without waiting for each reply. `finish` waits for all replies.

    `failure` is the first error of a request. After an error or an interruption, `stops` tells the caller to pass no
    more rows. The rows of a table in `staged_names` go to its staged table. Sorted rows of `whole_tables` are sent as
    blocks.

    In `guarded_tables`, a row is stored only if its key has none, so that it replaces no write of a client (rule 94).
    `left_out` counts by table the saved rows whose keys had another value, apart from zkv's own bookkeeping.
    """

    def __init__(self, driver: CallbackClient, is_interrupted: Callable[[], bool]) -> None:
        self.failure: ZkvError | None = None
        self.staged_names: Mapping[str, str] = {}
        self.whole_tables: Collection[str] = ()
        self.guarded_tables: Collection[str] = ()
        self.left_out: Counter[str] = Counter()
        self._pieces_without_blocks = 0
        self._driver = driver
        self._is_interrupted = is_interrupted
        self._upload: Upload | None = None
        self._has_new_metadata = False  # metadata rows can be in flight
        self._sent_rows = 0
        self._unanswered: list[int] = []  # for each request in flight, `_sent_rows` before its piece
        self._ids: list[ClientId] = []

    def announce_ids(self, announce: Callable[[list[ClientId]], None]) -> None:
        """Before the first write under each client id, pass on all ids whose writes can still take effect."""

        def add(client: ClientId) -> None:
            self._ids.append(client)
            announce(self._ids)

        self._driver.announce_ids(add)

    @property
    def stops(self) -> bool:
        """Whether the caller must pass no more rows, because a request has failed or the user has interrupted."""
        return self.failure is not None or self._is_interrupted()

    def write(self, table: str, rows: Sequence[ArchivedRow]) -> None:
        """Send the rows of one piece with their TTLs, and return before they are acknowledged.

        This waits while too many requests are in flight, and before Redis pages until all earlier metadata rows are
        stored. The error of a request is kept in `failure`.
        """
        if not is_redis_database(table):
            self._write(table, rows)
            return
        metadata, pages = list[ArchivedRow](), list[ArchivedRow]()
        for row in rows:
            (pages if redis_pages_of(row.key) else metadata).append(row)
        self._write(table, metadata)
        self._has_new_metadata |= bool(metadata)
        if pages and self._await_metadata():
            self._write(table, pages)

    def _await_metadata(self) -> bool:
        """Wait until all metadata rows that were sent are stored. Returns False if the restore must stop instead."""
        if self._has_new_metadata:
            self._driver.drain()
            self._has_new_metadata = False
        return not self.stops

    def _write(self, table: str, rows: Sequence[ArchivedRow]) -> None:
        if not rows:
            return
        name, if_absent = self.staged_names.get(table, table), table in self.guarded_tables
        blocks: list[BlockRequest] = []
        if self._pieces_without_blocks:
            self._pieces_without_blocks -= 1
        elif table in self.whole_tables:
            blocks = block_requests(self._driver.known_map, name, rows, compress, if_absent=if_absent)
        self._submit(name, blocks or ordinary_puts(name, rows, if_absent=if_absent), rows)

    def write_part(self, table: str, part: LargePart) -> None:
        """Upload a part of a large value.

        After the last part, write the row that refers to the value. Raises ZkvError.
        """
        row, name = part.row, self.staged_names.get(table, table)
        if self._upload is None or not part.start:
            self._upload = Upload(row.key, table=name)
        self._driver.run(self._upload.write(row.value))
        if part.is_last:
            value = self._driver.run(self._upload.finish())
            if is_redis_database(table) and not redis_pages_of(row.key):
                self._has_new_metadata = True
            elif is_redis_database(table) and not self._await_metadata():
                return
            large = _LargeRow(row.key, value, row.ttl_ms)
            self._submit(name, [_put(name, large, 0 if table in self.guarded_tables else None)], [large])

    def keep_up(self) -> None:
        """Let the client send pending requests and read the replies that have arrived, without waiting.

        The caller does this while it skips a long part of the backup, during which the requests would otherwise time
        out.
        """
        if self._driver.outstanding:
            self._driver.turn(most_ms=0)

    def finish(self) -> None:
        """Wait for the replies to all rows that were sent, and raise the first error if a request has failed."""
        self._driver.drain()
        if self.failure is not None:
            raise self.failure
        del self._ids[:-1]

    def _submit(self, table: str, requests: Sequence[Request[object]], rows: _Rows) -> None:
        """Send the requests of one piece together, as soon as the session's window has room for all its rows."""
        while self._unanswered and not self._has_room(len(rows)) and not self.stops:
            self._driver.turn()
        if self.stops:
            return
        self._send(table, requests, rows, self._sent_rows)
        self._sent_rows += len(rows)
        self._driver.turn(most_ms=0)

    def _send(self, table: str, requests: Sequence[Request[object]], rows: _Rows, position: int) -> None:
        for request in requests:
            self._unanswered.append(position)
            self._driver.submit(request, partial(self._done, position, table, request, rows))

    def _has_room(self, rows: int) -> bool:
        is_within_window = self._sent_rows + rows - min(self._unanswered) <= limits.WINDOW_SEQUENCES
        return is_within_window and len(self._unanswered) < _OUTSTANDING

    def _done(self, position: int, table: str, request: Request[object], rows: _Rows, result: object) -> None:
        self._unanswered.remove(position)
        if result is False and isinstance(request, BlockRequest):
            self._pieces_without_blocks = _PIECES_AFTER_DECLINE
            puts = ordinary_puts(table, request.rows, if_absent=table in self.guarded_tables)
            self._send(table, puts, request.rows, position)
        elif isinstance(result, ZkvError):
            results = result.results or {rows[0].key: result}
            versions = {key: one.version for key, one in results.items() if isinstance(one, ConditionFailed)}
            failures = [one for one in (result, *results.values()) if isinstance(one, ZkvError)]
            if errors := [one for one in failures if not isinstance(one, ConditionFailed)]:
                self.failure = self.failure or errors[0]
                return
            self._unanswered.append(position)
            compare = partial(self._compare, position, table, [row for row in rows if row.key in versions], versions)
            self._driver.submit(with_headers(ops.mget(versions, table=table)), compare)

    def _compare(
        self, position: int, table: str, rows: _Rows, versions: Mapping[bytes, int | None], found: Any
    ) -> None:
        """Count the rows that were not stored, unless an earlier attempt has stored them.

        A row is sent again if its key is free by now, or has only the marker of a Redis watch.
        """
        self._unanswered.remove(position)
        if isinstance(found, ZkvError):
            self.failure = self.failure or found
            return
        layout = layout_of(table, DELIMITER)
        for row in rows:
            present = found[row.key]
            if present is None or (isinstance(present, bytes) and layout.is_marker(row.key, present)):
                self._send(table, [_put(table, row, (versions[row.key] or 0) if present else 0)], [row], position)
            elif table != DOCUMENTS and _outline(present) != _outline(row.value):
                self.left_out[table] += not (isinstance(present, bytes) and layout.is_bookkeeping(row.key, present))


def _put(table: str, row: RestoredRow | _LargeRow, if_version: int | None) -> Request[object]:
    return ops.put(row.key, row.value, table=table, if_version=if_version, ttl_s=row.ttl_ms / 1_000 or None)


def _outline(value: StoredValue | None) -> object:
    return (value.size, value.first) if isinstance(value, LargeValue) else value
