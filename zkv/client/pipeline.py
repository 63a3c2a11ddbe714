"""Many requests in flight from one thread: each method returns a future."""

from collections import deque
from collections.abc import Iterable, Mapping
from types import TracebackType
from typing import Final, TypeVar

from zkv.client.future import ResultFuture
from zkv.client.runners import Ask
from zkv.core.client import operations as ops
from zkv.core.client.append import append
from zkv.core.client.durations import Duration
from zkv.core.client.operations import Bytes, Level, Receipt, VersionedValue
from zkv.core.client.request import KeyRequest, Request
from zkv.errors import InvalidRequest

T = TypeVar("T")
OUTSTANDING_MAX: Final = 8_192  # to bound memory, a method then waits for the oldest result


class Pipeline:
    """A context manager with methods that return futures (`.result()`). Owned by one thread.

    At its end it waits for all requests, then raises the first error that the caller has not retrieved. The requests
    run concurrently. So if two of them write the same key and one is retried, either value can be the final one.
    """

    def __init__(self, ask: Ask) -> None:
        self._ask = ask
        self._outstanding: deque[ResultFuture[object]] = deque()
        self._failed: deque[ResultFuture[object]] = deque()

    def put(
        self,
        key: Bytes,
        value: Bytes,
        *,
        table: str = "default",
        if_version: int | None = None,
        if_absent: bool = False,
        w: Level = "majority",
        ttl_s: Duration | None = None,
        timeout_s: Duration | None = None,
    ) -> ResultFuture[int]:
        """See Client.put."""
        request = ops.put(key, value, table=table, if_version=if_version, if_absent=if_absent, w=w, ttl_s=ttl_s)
        return self._add(request, timeout_s)

    def get(
        self, key: Bytes, *, table: str = "default", r: str = "linearizable", timeout_s: Duration | None = None
    ) -> ResultFuture[bytes | None]:
        """See Client.get."""
        return self._add(ops.get(key, table=table, r=r), timeout_s)

    def get_entry(
        self, key: Bytes, *, table: str = "default", r: str = "linearizable", timeout_s: Duration | None = None
    ) -> ResultFuture[VersionedValue | None]:
        """See Client.get_entry."""
        return self._add(ops.get_entry(key, table=table, r=r), timeout_s)

    def delete(
        self,
        key: Bytes,
        *,
        table: str = "default",
        if_version: int | None = None,
        w: Level = "majority",
        timeout_s: Duration | None = None,
    ) -> ResultFuture[bool]:
        """See Client.delete."""
        return self._add(ops.delete(key, table=table, if_version=if_version, w=w), timeout_s)

    def expire(
        self,
        key: Bytes,
        ttl_s: float | None,
        *,
        table: str = "default",
        if_version: int | None = None,
        timeout_s: Duration | None = None,
    ) -> ResultFuture[bool]:
        """See Client.expire."""
        return self._add(ops.expire(key, ttl_s, table=table, if_version=if_version), timeout_s)

    def increment(
        self,
        key: Bytes,
        by: int = 1,
        *,
        table: str = "default",
        w: Level = "majority",
        timeout_s: Duration | None = None,
    ) -> ResultFuture[int]:
        """See Client.increment."""
        return self._add(ops.increment(key, by, table=table, w=w), timeout_s)

    def append(
        self, prefix: Bytes, value: Bytes, *, table: str = "default", timeout_s: Duration | None = None
    ) -> ResultFuture[bytes]:
        """See Client.append."""
        return self._add(append(prefix, value, table=table), timeout_s)

    def mput(
        self,
        rows: Mapping[bytes, Bytes] | Mapping[str, Bytes],
        *,
        table: str = "default",
        w: Level = "majority",
        timeout_s: Duration | None = None,
    ) -> ResultFuture[dict[bytes, int]]:
        """See Client.mput."""
        return self._add(ops.mput(rows, table=table, w=w), timeout_s)

    def mget(
        self,
        keys: Iterable[Bytes],
        *,
        table: str = "default",
        r: str = "linearizable",
        timeout_s: Duration | None = None,
    ) -> ResultFuture[dict[bytes, bytes | None]]:
        """See Client.mget."""
        return self._add(ops.mget(keys, table=table, r=r), timeout_s)

    def mdelete(
        self, keys: Iterable[Bytes], *, table: str = "default", w: Level = "majority", timeout_s: Duration | None = None
    ) -> ResultFuture[dict[bytes, bool]]:
        """See Client.mdelete."""
        return self._add(ops.mdelete(keys, table=table, w=w), timeout_s)

    def receipt(self, request: KeyRequest[T], *, timeout_s: Duration | None = None) -> ResultFuture[Receipt[T]]:
        """See Client.receipt."""
        return self._add(ops.with_receipt(request), timeout_s)

    def wait(self) -> None:
        """Return when all requests have ended. Raises InvalidRequest in a forked child, where none can end."""
        while self._outstanding:
            self._finish_oldest()

    def __enter__(self) -> "Pipeline":
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        try:
            self.wait()
        except InvalidRequest:
            if error is None:
                raise
            return  # a forked child leaves by an exception, for example `sys.exit`: keep that exception
        unretrieved = [future for future in self._failed if not future.retrieved]
        if unretrieved and error is None:
            unretrieved[0].result()

    def _add(self, request: Request[T], timeout_s: Duration | None) -> ResultFuture[T]:
        outstanding = self._outstanding
        while outstanding and (outstanding[0].is_done or len(outstanding) >= OUTSTANDING_MAX):
            self._finish_oldest()
        future = self._ask(request, timeout_s=timeout_s)
        outstanding.append(future)
        return future

    def _finish_oldest(self) -> None:
        """Wait for the oldest request. It is removed last, so that after an interrupt `wait` still waits for it."""
        oldest, failed = self._outstanding[0], self._failed
        if oldest.error() is not None:
            while failed and failed[0].retrieved:
                failed.popleft()
            failed.append(oldest)
        self._outstanding.popleft()
