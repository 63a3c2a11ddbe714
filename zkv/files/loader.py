"""Writes many rows with several requests in flight."""

from collections.abc import Callable, Collection, Iterable

from zkv import limits
from zkv.client.callback_client import CallbackClient
from zkv.client.queues.blocking import surroundings
from zkv.core.apps.tasks.cluster_time import ClusterTime
from zkv.core.client import operations
from zkv.core.client.large_values.uploads import Upload
from zkv.core.client.steps import result_of
from zkv.core.shard.commands import OPERATION_BYTES
from zkv.errors import InvalidRequest, Timeout, Unavailable, ZkvError
from zkv.files.polled_input import InputStopped
from zkv.files.repeated_keys import RepeatedKeys
from zkv.files.row import Line

_BATCH_LINES = 500
_BATCH_BYTES = limits.BATCH_BYTES_MAX // 4
# a batch that waits for earlier writes of its keys absorbs at most this many lines
_WAITING_LINES_MAX = 100 * _BATCH_LINES
_OUTSTANDING = 8  # batches in flight: enough to keep every leader busy while the next rows are read
_ERRORS_KEPT = 100_000


class _Batch:
    """Rows for one request. If a key is repeated, the last value counts."""

    def __init__(self) -> None:
        self.rows: dict[bytes, bytes] = {}
        self.numbers: dict[bytes, list[int]] = {}  # the lines of each key
        self.expires_ms: dict[bytes, int] = {}  # of the rows that have a TTL
        self.lines = 0
        self.bytes = 0

    def add(self, line: Line) -> None:
        """Add the row of a line, or replace the value if the batch has its key. Keep the line's number for errors."""
        key, old = line.key, self.rows.get(line.key)
        self.bytes += len(line.value) - len(old) if old is not None else _size(line)
        self.rows[key] = line.value
        if line.expires_ms is not None:
            self.expires_ms[key] = line.expires_ms
        elif old is not None:
            self.expires_ms.pop(key, None)
        self.numbers.setdefault(key, []).append(line.number)
        self.lines += 1


class Loader:
    """Writes the rows of a file to a table, with several batches in flight.

    Invariant: no key is in two batches in flight, so the last line with a key determines its value.

    `stored` counts the acknowledged rows, and `expired` those whose time has passed by the cluster's clock.
    `errors` has the line and the reason of the first _ERRORS_KEPT rejected rows. `failure` is set if the cluster does
    not answer, and `refusal` if the file as a whole cannot be read. Loading stops in both cases, and after Ctrl-C.
    """

    def __init__(self, driver: CallbackClient, table: str, is_interrupted: Callable[[], bool]) -> None:
        self.stored = self.expired = 0
        self.repeated = RepeatedKeys()
        self.rejected = 0
        self.errors: list[tuple[int, str]] = []
        self.failure: ZkvError | None = None
        self.refusal: InvalidRequest | None = None
        self._driver = driver
        self._table = table
        self._is_interrupted = is_interrupted
        self._time = ClusterTime(surroundings())
        self._batch = _Batch()
        self._in_flight: set[bytes] = set()

    def load(self, lines: Iterable[Line]) -> None:
        """Write the lines in batches, and count the invalid ones as rejected. Call `finish` afterwards.

        This returns early if the cluster stops answering, if the file is refused as a whole, or after Ctrl-C.
        """
        try:
            for line in lines:
                self._add(line)
                if self.stops():
                    break
        except InputStopped:
            pass
        except (Timeout, Unavailable) as error:  # the cluster's time is unknown
            self.failure = error
        except InvalidRequest as error:
            self.refusal = error
            self._batch = _Batch()  # so that a short file is refused as a whole

    def finish(self) -> None:
        """Send the remaining rows. Returns when every request has a reply."""
        self._drain()
        self.repeated.close()

    def _drain(self) -> None:
        self._send(may_stop=False)
        self._driver.drain()

    def stops(self) -> bool:
        """Whether to read no more rows, because the user has pressed Ctrl-C or the cluster does not answer."""
        return self._is_interrupted() or self.failure is not None

    def _add(self, line: Line) -> None:
        if line.fault:
            self._reject(line.number, line.fault)
            return
        if line.expires_ms is not None and line.expires_ms <= self._now_ms():
            self.expired += 1
            return
        if line.parts is not None or len(line.value) > limits.VALUE_BYTES_MAX:
            self._add_large(line)
            return
        batch = self._batch
        if batch.bytes + _size(line) > _BATCH_BYTES or len(batch.rows) >= _BATCH_LINES:
            self.send()
        elif batch.lines and not batch.lines % _BATCH_LINES:
            self._send_if_free()
        self._batch.add(line)

    def _add_large(self, line: Line) -> None:
        """Upload the large value of a line after all earlier rows are answered, and count it as stored or rejected."""
        self._drain()
        upload = Upload(line.key, table=self._table)
        try:
            for part in line.parts or [line.value]:
                self._driver.run(upload.write(part))
                if self.stops():
                    raise InputStopped
            value = self._driver.run(upload.finish())
            ttl_s = None if line.expires_ms is None else self._ttl_ms(line.expires_ms) / 1_000
            self._driver.run(result_of(operations.put(line.key, value, table=self._table, ttl_s=ttl_s)))
        except (Timeout, Unavailable) as error:
            self.failure = error
            self._reject(line.number, str(error))
        except (ZkvError, ValueError) as error:
            self._driver.run(upload.discard())
            self._reject(line.number, str(error))
        else:
            self.stored += 1
            self.repeated.add(line.key, [line.number])

    def _send_if_free(self) -> None:
        """Send the batch, unless an earlier write of one of its keys is in flight: the last line must win.

        A batch that has reached _WAITING_LINES_MAX lines waits for those writes, and is then sent.
        """
        self._driver.turn(most_ms=0)
        if self._in_flight.isdisjoint(self._batch.rows) or self._batch.lines >= _WAITING_LINES_MAX:
            self.send()

    def send(self) -> None:
        """Send the rows collected so far as one batch, once no earlier write of their keys is in flight.

        Raises InputStopped if Ctrl-C ends that wait; `finish` then sends the batch. This also waits while _OUTSTANDING
        requests are in flight.
        """
        self._send(may_stop=True)

    def _send(self, *, may_stop: bool) -> None:
        while not self._in_flight.isdisjoint(self._batch.rows):
            if may_stop and self._is_interrupted():
                raise InputStopped
            self._driver.turn()
        batch, self._batch = self._batch, _Batch()
        if not batch.rows:
            return
        while self._driver.outstanding >= _OUTSTANDING and not self._is_interrupted():
            self._driver.turn()
        self._in_flight.update(batch.rows)
        expiring = {key: (batch.rows.pop(key), self._ttl_ms(ms)) for key, ms in batch.expires_ms.items()}
        if batch.rows:
            request = operations.mput(batch.rows, table=self._table)
            self._driver.submit(request, lambda result: self._answered(batch, batch.rows, result))
        if expiring:
            request = operations.mput_with_ttls(expiring, table=self._table)
            self._driver.submit(request, lambda result: self._answered(batch, expiring, result))
        self._driver.turn(most_ms=0)

    def _answered(self, batch: _Batch, keys: Collection[bytes], result: object) -> None:
        results: dict[bytes, object] = {}
        if isinstance(result, ZkvError):
            results = result.results or dict.fromkeys(keys, result)
            if isinstance(result, Timeout | Unavailable):
                self.failure = result
        self._in_flight.difference_update(keys)
        for key in keys:
            error, numbers = results.get(key), batch.numbers[key]
            if isinstance(error, ZkvError):
                for number in numbers:
                    self._reject(number, str(error))
            else:
                self.stored += len(numbers)
                self.repeated.add(key, numbers)

    def _reject(self, number: int, reason: str) -> None:
        self.rejected += 1
        if len(self.errors) < _ERRORS_KEPT:
            self.errors.append((number, reason))

    def _now_ms(self) -> int:
        return self._time.known_ms() or self._driver.run(self._time.read_ms())

    def _ttl_ms(self, expires_ms: int) -> int:
        return min(max(expires_ms - self._time.now_ms(), 1), limits.TTL_MS_MAX)


def _size(line: Line) -> int:
    return len(line.key) + len(line.value) + OPERATION_BYTES
