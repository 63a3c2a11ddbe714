"""The reservation of one attempt of a transaction: the keys and ranges on which leaders delay other writes (rule 74).

A reservation is only a hint. No step here raises an error if a leader gives none.
"""

import math
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Final

from zkv import limits
from zkv.core.client.request import Holding, Request
from zkv.core.client.steps import Steps
from zkv.core.client.transactions.read_moment import Replies
from zkv.core.shard.atomic_batch import Append, AppendUnique, AtomicOperation, CheckRange, CheckVersion
from zkv.errors import ZkvError

RowKey = tuple[str, bytes]  # table, key
KeyRange = tuple[str, bytes, bytes]  # table, start, end
Rows = dict[RowKey, tuple[bytes | None, int]]  # value and version; None and 0: there is no row

_WAIT_S_MAX: Final = limits.DEADLINE_MS_MAX / 1_000  # the router applies RESERVATION_WAIT_MS
_ROWS_S: Final = 0.1  # the rows of a reply replace reads for this long; later, the reservation may have ended
_WAITED_SHARE: Final = 0.9  # of a call's budget; the leader's clock can be faster than the client's


class ReserveCall(Request[Rows]):
    """Reserve keys and ranges at their leaders.

    The result has the rows of some of the `read` keys. If a leader refuses, `holding.is_held` becomes False. With
    `replies`, the call asks for stamps and adds them there, and the result can also have the `unreserved` rows.
    The router sets `budget_ms`, the part of `wait_ms` for which leaders let one request wait.
    """

    __slots__ = ("budget_ms", "holding", "ranges", "read", "replies", "unreserved", "wait_ms", "written")

    def __init__(
        self, holding: Holding, read: list[RowKey], written: list[RowKey], ranges: list[KeyRange], wait_ms: int
    ) -> None:
        super().__init__()
        self.holding = holding
        self.read = read
        self.written = written
        self.ranges = ranges
        self.wait_ms = wait_ms
        self.budget_ms = 0
        self.replies: Replies | None = None
        self.unreserved: Sequence[RowKey] = ()

    def again(self) -> "ReserveCall":
        """Return a new call for the same keys."""
        call = ReserveCall(self.holding, self.read, self.written, self.ranges, self.wait_ms)
        call.replies, call.unreserved = self.replies, self.unreserved
        return call


class ReleaseCall(Request[None]):
    """End the reservation in all shards. The call does not wait for a reply."""

    __slots__ = ("holding",)

    def __init__(self, holding: Holding) -> None:
        super().__init__()
        self.holding = holding


class RenewCall(Request[None]):
    """Renew the reservation in all shards. The call does not wait for a reply."""

    __slots__ = ("holding",)

    def __init__(self, holding: Holding) -> None:
        super().__init__()
        self.holding = holding


class Reservation(Holding):
    """The keys and ranges that one attempt of a transaction has reserved.

    Set it on the CommitRequest, and always end the attempt with `release`. `age_s` is the time since the first attempt
    began. `wait_s` limits how long one step waits for other transactions. Give a `clock` if the attempt can use `rows`
    long after it has reserved them, or needs `held_s`.

    A leader lets one request wait for only RESERVATION_WAIT_MS. Until the `clock` shows `deadline_s`, a step then asks
    again, and keeps its place in the line by its age. No step waits beyond that deadline.
    """

    def __init__(self, age_s: float, wait_s: float = _WAIT_S_MAX, clock: Callable[[], float] = lambda: 0.0) -> None:
        super().__init__(int(age_s * 1_000))
        self.keys_max = limits.RESERVED_KEYS_MAX  # a holder that renews has the time for more
        self.deadline_s: float | None = None
        self._clock = clock
        self._rows: Rows = {}
        self._rows_until_s = 0.0
        self._given_s: float | None = None
        self._wait_ms = int(max(min(wait_s, _WAIT_S_MAX), 0) * 1_000)
        self._keys: dict[RowKey, bool] = {}  # whether it is reserved for a write
        self._ranges: list[KeyRange] = []

    @property
    def rows(self) -> Rows:
        """The rows that came with recent replies, which count as linearizable reads.

        Older rows are dropped, because they could make each commit of a slow attempt fail.
        """
        now_s = self._clock()
        if not self._rows or now_s > self._rows_until_s:
            self._rows, self._rows_until_s = {}, now_s + _ROWS_S
        return self._rows

    @property
    def held_s(self) -> float:
        """The time since the first keys were given, or 0 if none were."""
        return 0.0 if self._given_s is None else self._clock() - self._given_s

    def exclusive_rows(self) -> list[RowKey]:
        """Return the rows that are reserved for a write."""
        return [row for row, to_write in self._keys.items() if to_write]

    def take(self, items: Sequence[tuple[str, AtomicOperation]]) -> Steps[None]:
        """Reserve in one round what these operations of a commit check and write.

        Keys that are written without a check are left out as far as the limit requires it.
        """
        read: dict[RowKey, None] = {}
        written: list[RowKey] = []
        ranges: list[KeyRange] = []
        for table, operation in items:
            if isinstance(operation, CheckRange):
                ranges.append((table, operation.start, operation.end))
            elif isinstance(operation, CheckVersion):
                read[table, operation.key] = None
            elif not isinstance(operation, Append | AppendUnique):
                written.append((table, operation.key))
        room = max(self.keys_max - len(self._keys) - len(read), 0)
        unchecked = [row for row in written if row not in read][:room]
        yield from self._reserve(list(read), [row for row in written if row in read] + unchecked, ranges)

    def keys(self, table: str, keys: Iterable[bytes], *, to_write: bool = False) -> Steps[None]:
        """Reserve keys before a read. `to_write`: no other transaction may share them."""
        rows = [(table, key) for key in keys]
        yield from self._reserve(rows, rows if to_write else [], [])

    def read(self, table: str, keys: Sequence[bytes], claims: Mapping[bytes, bool], replies: Replies) -> Steps[Rows]:
        """Reserve the `claims`, each for a write if it maps to True, and return some or all rows of `keys`.

        The stamps of these rows are added to `replies`. Keys that were reserved before are requested again.
        """
        for key, to_write in claims.items():
            self._keys[table, key] = to_write or self._keys.get((table, key), False)
        read = [(table, key) for key in keys if key in claims]
        call = ReserveCall(self, read, [(table, key) for key in claims if claims[key]], [], self._wait_ms)
        call.replies, call.unreserved = replies, [(table, key) for key in keys if key not in claims]
        return self._send(call)

    def range(self, table: str, start: bytes, end: bytes) -> Steps[None]:
        """Reserve the keys [start, end) of a range table before a scan. `end` b"": no end."""
        yield from self._reserve([], [], [(table, start, end)])

    def renew(self) -> Steps[None]:
        """Ask the leaders to keep the reservation for another RESERVATION_RENEWAL_MS."""
        try:
            yield RenewCall(self)
        except ZkvError:
            self.is_held = False

    def release(self) -> Steps[None]:
        """End the reservation in the shards where the commit has not ended it."""
        if self.shards:
            try:
                yield ReleaseCall(self)
            except ZkvError:  # the client is closed; the leaders end the reservation in time
                return

    def _reserve(self, read: list[RowKey], written: list[RowKey], ranges: list[KeyRange]) -> Steps[None]:
        if not self.is_held:
            return
        read = [row for row in read if row not in self._keys]
        written = [row for row in written if not self._keys.get(row)]
        ranges = [one for one in ranges if not self._has_range(*one)]
        if not (read or written or ranges):
            return
        self._keys.update(dict.fromkeys(read, False))
        self._keys.update(dict.fromkeys(written, True))
        self._ranges += ranges
        rows = yield from self._send(ReserveCall(self, read, written, ranges, self._wait_ms))
        self.rows.update(rows)

    def _send(self, call: ReserveCall) -> Steps[Rows]:
        if len(self._keys) > self.keys_max or len(self._ranges) > limits.RESERVATIONS_PER_SHARD_MAX:
            self.is_held = False
        if not self.is_held:
            return {}
        while True:
            asked_s, deadline_s = self._clock(), self.deadline_s
            if deadline_s is not None:
                call.wait_ms = min(max(math.ceil((deadline_s - asked_s) * 1_000), 0), self._wait_ms)
            try:
                rows: Rows = yield call
            except ZkvError:
                self.is_held, rows = False, {}
            now_s = self._clock()
            if self.is_held:
                self._given_s = now_s if self._given_s is None else self._given_s
                return rows
            has_waited = 0 < call.budget_ms * _WAITED_SHARE <= (now_s - asked_s) * 1_000
            if deadline_s is None or now_s >= deadline_s or not has_waited:
                return rows
            self.is_held, call = True, call.again()

    def _has_range(self, table: str, start: bytes, end: bytes) -> bool:
        """Whether the reserved ranges together cover this one. A scan leaves one range for each page."""
        for own_table, first, after in sorted(self._ranges):
            if own_table == table and first <= start:
                if not after or b"" < end <= after:
                    return True
                start = max(start, after)
        return False
