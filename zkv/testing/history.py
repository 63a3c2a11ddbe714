"""Records the calls of a user's chaos script, and judges them with the checkers of `zkv chaos`."""

from threading import Lock, current_thread

from zkv.client.client import Client
from zkv.core.client import operations as op
from zkv.core.client.durations import Duration
from zkv.core.client.operations import Bytes, Value
from zkv.core.client.request import ANY_REPLICA, KeyRequest
from zkv.errors import ZkvError
from zkv.testing.checkers.check_all import check_all
from zkv.testing.checkers.history import Args, Outcome, Recorder, Verb, text
from zkv.testing.checkers.verdict import Status
from zkv.testing.history_file import CLOCK_TOLERANCE, ending_of, now_ns


class History:
    """Sends calls through `client` to one table, and records their times, results and errors. It is thread-safe.

    It begins by reading the table's rows. From then on, only this object may write the keys that it uses, and they
    must have no TTL. The calls return and raise what those of `Client` do.
    """

    def __init__(self, client: Client, *, table: str = "default") -> None:
        self._client, self._table = client, table
        self._recorder, self._lock = Recorder(), Lock()
        self._began_ns = now_ns()
        self._first_rows = {key: (value, version) for key, value, version in client.scan(table=table).with_versions()}
        self._written: set[bytes] = set()
        self._has_acknowledged_write = False

    def put(self, key: Bytes, value: Value, *, if_version: int | None = None, if_absent: bool = False) -> int:
        """Store `value`, and return the row's new version. With a value of its own, each put is easier to trace."""
        request = op.put(key, value, table=self._table, if_version=if_version, if_absent=if_absent)
        verb = Verb.PUT_IF_ABSENT if if_absent else Verb.PUT if if_version is None else Verb.PUT_IF_VERSION
        return self._call(key, verb, Args(text(op.value_bytes(value)), version=if_version), request)

    def get(self, key: Bytes, *, r: str = "linearizable") -> bytes | None:
        """Return the value of `key`, or None. A read with `r="any"` may be as stale as its reply admits."""
        return self._call(key, Verb.GET, Args(), op.get(key, table=self._table, r=r))

    def delete(self, key: Bytes, *, if_version: int | None = None) -> bool:
        """Remove the row, and return whether it existed."""
        request = op.delete(key, table=self._table, if_version=if_version)
        return self._call(key, Verb.DELETE, Args(version=if_version), request)

    def increment(self, key: Bytes, by: int = 1) -> int:
        """Add `by` to the integer under `key`, and return the sum."""
        return self._call(key, Verb.INCREMENT, Args(by=by), op.increment(key, by, table=self._table))

    def check(self, *, timeout_s: Duration = 60) -> int:
        """Read each written key once more, judge all calls, and return their number. Undo the faults first.

        Raises AssertionError, with the calls that show it, if a write was lost or applied twice, or a read was too old.
        It also does so if no write was acknowledged, or if a key's history is too hard to decide. If a key cannot be
        read within `timeout_s`, it raises the error of that read.
        """
        with self._lock:
            written = sorted(self._written)
        for key in written:
            self._call(key, Verb.GET, Args(), op.get(key, table=self._table), timeout_s)
        with self._lock:
            calls = list(self._recorder.calls)
        verdicts = check_all(calls, drift=CLOCK_TOLERANCE)
        failures = [str(verdict) for verdict in verdicts if verdict.status is not Status.PASSED]
        if failures or not self._has_acknowledged_write:
            raise AssertionError("\n".join(failures) or "no write was acknowledged, so the history shows nothing")
        return len(calls)

    def _call[T](
        self, key: Bytes, verb: Verb, args: Args, request: KeyRequest[T], timeout_s: Duration | None = None
    ) -> T:
        """Send and record a request. If another exception than ZkvError interrupts it, its outcome stays unknown."""
        token, is_read = self._begin(op.key_bytes(key), verb, args), verb is Verb.GET
        try:
            result: op.Receipt[T] | ZkvError = self._client.receipt(request, timeout_s=timeout_s)
        except ZkvError as error:
            result = error
        outcome, effect, stale_ms = ending_of(verb, result, stale=is_read and request.level == ANY_REPLICA)
        with self._lock:
            self._recorder.complete(token, now_ns(), outcome=outcome, effect=effect, stale_ms=stale_ms)
            self._has_acknowledged_write |= not is_read and effect == "done"
        if isinstance(result, ZkvError):
            raise result
        return result.result

    def _begin(self, key: bytes, verb: Verb, args: Args) -> int:
        with self._lock:
            if key in self._first_rows:  # the checkers let each key begin without a row
                value, version = self._first_rows.pop(key)
                token = self._recorder.invoke("before the history", key, Verb.PUT, Args(text(value)), 0)
                self._recorder.complete(token, self._began_ns, outcome=Outcome(version), effect="done")
            if verb is not Verb.GET:
                self._written.add(key)
            return self._recorder.invoke(current_thread().name, key, verb, args, now_ns())
