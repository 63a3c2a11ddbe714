"""Many requests in flight from one thread: each method returns a future."""

from collections import deque
from collections.abc import Callable
from types import GenericAlias, TracebackType
from typing import Any, Concatenate, Final, Self

from zkv.client import guards
from zkv.client.future import ResultFuture
from zkv.client.runners import Ask
from zkv.client.shared_methods import defined_by
from zkv.core.client import calls
from zkv.core.client import operations as ops
from zkv.core.client.durations import Duration
from zkv.core.client.key_order import Caller, turn_of
from zkv.core.client.operations import Bytes, Level, Value
from zkv.core.client.request import READ, WRITE, KeyRequest, LongBatch, Request
from zkv.errors import InvalidRequest

OUTSTANDING_MAX: Final = 8_192  # to bound memory, a method then waits for the oldest result
TURN_KEYS_MAX: Final = 10_000


def _request[**P, T](call: Callable[P, calls.Call[T]]) -> Callable[Concatenate["Pipeline", P], ResultFuture[T]]:
    def method(self: "Pipeline", /, *args: P.args, **kwargs: P.kwargs) -> ResultFuture[T]:
        return self._add(*call(*args, **kwargs))

    return defined_by(call, method, GenericAlias(ResultFuture, calls.result_type(call)))


class Pipeline:
    """A context manager with the client's methods on keys. They return futures (`.result()`). Owned by one thread.

    At its end it waits for all requests, then raises the first error that the caller has not retrieved. The calls on
    one key take effect in their order: each is sent when the earlier ones have ended, and its timeout counts from then.
    Reads of a key overlap, and so do its increments. Appends and the calls on other keys take effect in any order.
    """

    def __init__(self, ask: Ask) -> None:
        self._ask = ask
        self._process = guards.current_process()
        self._outstanding: deque[ResultFuture[object]] = deque()
        self._failed: deque[ResultFuture[object]] = deque()
        self._caller = Caller()
        self._has_written = self._is_ordered = self._gives_turns = False
        self._without_turn: dict[object, KeyRequest[Any]] = {}  # outstanding calls on distinct keys, by their futures
        self._keys: set[bytes] = set()  # of these calls

    def put(
        self,
        key: Bytes,
        value: Value,
        *,
        table: str = "default",
        if_version: int | None = None,
        if_absent: bool = False,
        w: Level = "majority",
        ttl_s: Duration | None = None,
        timeout_s: Duration | None = None,
    ) -> ResultFuture[int]:
        """Begin `Client.put`, and return the future of the version."""
        request = ops.put(key, value, table=table, if_version=if_version, if_absent=if_absent, w=w, ttl_s=ttl_s)
        return self._add(request, timeout_s)

    def get(
        self, key: Bytes, *, table: str = "default", r: str = "linearizable", timeout_s: Duration | None = None
    ) -> ResultFuture[bytes | None]:
        """Begin `Client.get`, and return the future of the value."""
        return self._add(ops.get(key, table=table, r=r), timeout_s)

    get_entry = _request(calls.get_entry)
    delete = _request(calls.delete)
    expire = _request(calls.expire)
    increment = _request(calls.increment)
    append = _request(calls.append)
    mput = _request(calls.mput)
    mget = _request(calls.mget)
    mdelete = _request(calls.mdelete)
    receipt = _request(calls.receipt)

    def wait(self) -> None:
        """Return when all requests have ended. Their errors are not raised here, but stay in their futures.

        Raises Forked in a forked child, where no request can end.
        """
        while self._outstanding:
            self._finish_oldest()

    def __enter__(self) -> Self:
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
        except BaseException:  # such as KeyboardInterrupt; a held write would replace the caller's next one
            self._caller.has_left = True
            raise
        unretrieved = [future for future in self._failed if not future.retrieved]
        if unretrieved and error is None:
            unretrieved[0].result()

    def _add[T](self, request: Request[T], timeout_s: Duration | None) -> ResultFuture[T]:
        if self._process.is_forked_child:  # the test spares each call a function call
            self._process.check()
        distinct = None
        if isinstance(request, KeyRequest) and (self._has_written or request.kind == WRITE):
            distinct = self._keep_order(request)
        outstanding = self._outstanding
        while outstanding and (outstanding[0].is_done or len(outstanding) >= OUTSTANDING_MAX):
            self._finish_oldest()
        future = self._ask(request, timeout_s=timeout_s)
        if distinct is not None:
            self._without_turn[future] = distinct
        outstanding.append(future)
        return future

    def _keep_order[T](self, request: KeyRequest[T]) -> KeyRequest[T] | None:
        """Make the request follow the earlier calls on its keys. Returns it if its one key is in no outstanding call.

        A Turn adds a third to the time of a call. So Turns begin with the first call that can share a key, and the
        outstanding calls get theirs then. The reads before the first write get none. Nor does a very long batch, whose
        Turn would keep the I/O thread from other calls. The next call waits for these two kinds instead.
        """
        is_ordered = not isinstance(request, LongBatch) or len(request.rows) <= TURN_KEYS_MAX
        if not (is_ordered and self._is_ordered):
            self.wait()
        self._has_written, self._is_ordered = True, is_ordered
        if not self._gives_turns and is_ordered:
            if request.single and request.kind <= READ and (key := ops.key_of(request.items[0])) not in self._keys:
                self._keys.add(key)
                return request
            turns = [(turn_of(one, self._caller), future) for future, one in self._without_turn.items()]
            self._caller.started = [(turn, future) for turn, future in turns if turn is not None]
            self._gives_turns = True
        if is_ordered:
            request.token = turn_of(request, self._caller)
        return None

    def _finish_oldest(self) -> None:
        """Wait for the oldest request, remember it if it has failed, and remove it from the outstanding ones.

        It is removed last, so that after an interrupt `wait` still waits for it.
        """
        oldest, failed = self._outstanding[0], self._failed
        if oldest.error() is not None:
            while failed and failed[0].retrieved:
                failed.popleft()
            failed.append(oldest)
        if self._without_turn and (request := self._without_turn.pop(oldest, None)) is not None:
            self._keys.discard(ops.key_of(request.items[0]))
        self._outstanding.popleft()
