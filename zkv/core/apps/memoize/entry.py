"""The rules of `memoize`: which caller computes a missing result, and when it may store it.

A call has one row, which holds either a result or a claim. A claim is a lock. A caller writes it before it computes,
and replaces it with the result only if the row still has the claim's version. An invalidation deletes the row, and
no key gets a version twice. So a computation that began before an invalidation stores nothing after it. A row that
is missing, expired or evicted needs no record of the invalidation. `groups` adds groups of results.

A result has a label, which says what a caller must agree with beyond the key. A row with another label is *taken*.
The caller leaves it, and uses a second row with the taken one as a generation. So the two labels do not evict each
other, and the deletion of the first row invalidates both.

A derived result (see `sources`) has the complement of its label. So a caller that cannot check sources finds it taken.
"""

import re
from collections.abc import Callable, Sequence
from contextlib import suppress
from math import inf
from typing import Any, Final, NamedTuple

from zkv import limits
from zkv.core.apps.memoize.groupings import Grouping, Groupings, agreed_grouping, sweep
from zkv.core.apps.memoize.sources import (
    UNREADABLE,
    Derived,
    StoredRows,
    decode_derived,
    encode_derived,
    is_token,
    token_of_result,
)
from zkv.core.client import operations as ops
from zkv.core.client.codecs.noted_values import storable
from zkv.core.client.computation import Computation, Sources
from zkv.core.client.concurrent_steps import concurrently
from zkv.core.client.durations import Duration, seconds
from zkv.core.client.lock_rules import Acquisition, LockState
from zkv.core.client.request import KeyRequest
from zkv.core.client.steps import Steps, TimeLimited, result_of
from zkv.core.client.tables import TableCodec
from zkv.core.client.transactions.change_waits import wait_for_row
from zkv.core.shard.key_layout import Row
from zkv.errors import (
    CodecError,
    ConditionFailed,
    InvalidRequest,
    NoSuchTenant,
    OutOfDiskSpace,
    QuotaExceeded,
    Timeout,
    TooLarge,
    Unavailable,
    ZkvError,
)

CLAIM: Final = b"?"  # the first byte of a row; the stamp, the owner and the label follow
_RESULT: Final = b"="  # it lies between the stamp and label, and the encoded result
_HEAD: Final = re.compile(rb"(?:#[0-9a-f]{24})*(~[0-9a-f]{24})=")  # of a result: its stamp and its label
_LABEL: Final = re.compile(rb"~[0-9a-f]{24}\Z")  # of a claim
_COMPLEMENT: Final = bytes.maketrans(b"0123456789abcdef", b"89abcdef01234567")
_TRIES_MAX: Final = 10  # a caller that has failed so often to get the claim computes without it
_CLAIMS_MAX: Final = 3  # after so many without a result, a caller stops waiting, or all callers would run one by one
_LEASE_S_MIN: Final = 0.1
_LEASE_S_MAX: Final = 86_400
_WAIT_S_MAX: Final = 10.0  # of one request; the read that follows shows whether the shard answers


class Hit[T](NamedTuple):
    """A stored result, which can be None."""

    value: T


class MemoPolicy:
    """The times of `memoize`. Raises InvalidRequest for an invalid one."""

    def __init__(self, ttl_s: Duration, lease_s: Duration, wait_s: Duration | None) -> None:
        self.ttl_s = ops.ttl_ms(ttl_s) / 1_000
        self.lease_s = seconds(lease_s, "lease_s")
        if not _LEASE_S_MIN <= self.lease_s <= _LEASE_S_MAX:
            raise InvalidRequest(f"lease_s must be {_LEASE_S_MIN} to {_LEASE_S_MAX} seconds, not {lease_s!r}")
        self.wait_s = inf if wait_s is None else seconds(wait_s, "wait_s")


def hit_in[T](codec: TableCodec[T], key: bytes, row: bytes | None, stamp: bytes, label: bytes) -> Hit[T] | None:
    """Return the result in a row, or None. One that the codec cannot decode, as after a change of its type, is none."""
    if row is not None and row.startswith(head := stamp + label + _RESULT):
        with suppress(CodecError):
            return Hit(codec.decode(key, row[len(head) :]))
    return None


def label_in(row: bytes) -> bytes | None:
    """Return the label of a row's result, or None if it has none. A call replaces a result without a label."""
    head = _HEAD.match(row)
    return None if head is None else head[1]


def derived_in(row: bytes, stamp: bytes, label: bytes) -> Derived | None:
    """Return the derived result in a row, or None. It can be outdated."""
    head = stamp + label.translate(_COMPLEMENT) + _RESULT
    return decode_derived(row[len(head) :]) if row.startswith(head) else None


def is_taken(row: bytes, label: bytes) -> bool:
    """Whether a call's row has what other callers need: a result with another label, or a generation."""
    return label_in(row) not in (None, label, label.translate(_COMPLEMENT)) or is_token(row)


class MemoEntry[T](LockState):
    """One call that has found no result. It runs `find`. Without a hit, it computes, runs `store`, and then `leave`.

    If `find` sets `is_taken`, the call begins again with its second row. Otherwise, a computation that has used the
    result must `use` this entry. `sources` then has the rows on which it depends, or None if the result is not stored.
    """

    def __init__(
        self, codec: TableCodec[T], key: bytes, label: bytes, policy: MemoPolicy, clock: Callable[[], int]
    ) -> None:
        super().__init__(key, codec.name, policy.lease_s, clock)
        self.call = Acquisition()
        self.refusal: ZkvError | None = None  # why the claim or the result was not stored
        self.is_taken = False
        self.groupings: Groupings | None = None
        self.marks: Sequence[bytes] = ()  # of the call's groups, in the order of their keys
        self.regrouped: Grouping | None = None  # the call must begin again, and follow this grouping
        self.send_result: Callable[[KeyRequest[int]], Steps[int]] = result_of  # it gives the version, or 0
        self.tenant_key = b""  # of the tenant row that each call reads anyway, and that needs to be no source
        self.computation = Computation()
        self.sources: Sources | None = None
        self.derived: Derived | None = None  # what the caller's own first read has found
        self._outdated: Derived | None = None
        self._used: Sources | None = None  # by the computation, once it has ended
        self._codec = codec
        self._label = label
        self._policy = policy
        self._stamp = b""  # a function without groups has none

    def find(self, owner: bytes, *, was_absent: bool = False) -> Steps[Hit[T] | None]:
        """Wait for another caller's result. None: this caller computes it, with the claim if `is_held`.

        No other call may use `owner`. Raises Timeout after the policy's `wait_s`.
        """
        end_ms = self._clock() + self._policy.wait_s * 1_000
        seen: set[int] = set()
        tries = 0
        while not (self.call.is_abandoned or self.is_held) and tries < _TRIES_MAX:
            row = None if was_absent else (yield from self._read(owner))
            was_absent = False  # the claim itself requires that there is no row
            if row is not None and (hit := (yield from self._hit(row))):
                return hit
            if row is not None and is_taken(row.value, self._label):
                self.is_taken = True
                break
            if row is not None and self._is_worth_waiting(row.value):
                seen.add(row.version)
                if len(seen) > _CLAIMS_MAX:
                    break
                yield from self._wait_for_change(row.version, end_ms)
                continue
            tries += 1
            try:
                yield from self._claim(owner, row)
            except (QuotaExceeded, OutOfDiskSpace) as error:
                self.refusal = error
                break
        if self.is_held and self.groupings is not None:
            yield from self._confirm_grouping(self.groupings)
        return None

    def derived_hit(self, derived: Derived, answers: Sequence[StoredRows]) -> Hit[T] | None:
        """Return a derived result of this call if the answers to its `reads` show that it is current."""
        self._used = derived.current_sources(self.name, answers)
        if self._used is not None:
            with suppress(CodecError):
                return Hit(self._codec.decode(self.name, derived.data))
        self._outdated = derived
        return None

    def is_same_call(self, other: "MemoEntry[Any]") -> bool:
        """Whether another entry has the same row."""
        return self.name == other.name and self._table == other._table

    def use(self, inner: "MemoEntry[Any]") -> None:
        """Record that the computation has used the result of another call in the same cluster."""
        is_covered = inner.sources is None and self.is_same_call(inner)  # by the own claim
        self.computation.rely_on(inner._used if is_covered else inner.sources)

    def store(self, result: T, finished: int | None = None) -> Steps[T]:
        """Replace the claim, if it still stands, with the result. Return the result as a hit would return it.

        For `finished`, see `storable`.
        """
        self._used = used = self.computation.end()
        data = yield from storable(self._codec.encode(self.name, result, keeps_unset=True), finished)
        decoded = self._codec.decode(self.name, data)
        if self.is_held and used is not None:
            used.pop((self._table, self.tenant_key), None)
            try:
                value, ttl_s = self._row_with(data, used), self._policy.ttl_s
                put = ops.put(self.name, value, table=self._table, if_version=self._held(), ttl_s=ttl_s)
                with suppress(ConditionFailed):
                    self._set_sources(Row((yield from self.send_result(put)), value), used)
                self.token = None
            except NoSuchTenant:
                raise
            except ZkvError as error:
                self.refusal = error
        return decoded

    def release(self) -> Steps[None]:
        """Delete the claim, so that a waiter takes over at once. If that fails, the claim expires."""
        with suppress(ZkvError):
            yield from super().release()

    def _confirm_grouping(self, own: Groupings) -> Steps[None]:
        """Keep the claim only if the call has followed the recorded grouping."""
        try:
            agreed, is_new = yield from agreed_grouping(self._table, own.key, own.declared)
            if is_new and not self.tenant_key:  # a new function has no results yet, so no later sweep is cheaper
                with suppress(ZkvError):
                    yield from sweep(self._table, own.key, agreed)
            if agreed == own.followed:
                return
            self.regrouped = agreed
        except ZkvError as error:
            self.refusal = error
        yield from self.release()

    def _is_worth_waiting(self, row: bytes) -> bool:
        """Whether this is a claim that can be current. That of another label can have other generations."""
        if not row.startswith(CLAIM):
            return False
        label = _LABEL.search(row)
        return row.startswith(CLAIM + self._stamp) or (label is not None and label[0] != self._label)

    def _row_with(self, data: bytes, used: Sources) -> bytes:
        if not used:
            return self._stamp + self._label + _RESULT + data
        if len(used) > limits.CACHE_SOURCES_MAX:
            what = f"it depends on more than {limits.CACHE_SOURCES_MAX} cached results, groups and tenants"
            raise TooLarge(what, advice="read the data itself, without the inner cached function")
        return self._stamp + self._label.translate(_COMPLEMENT) + _RESULT + encode_derived(self.name, used, data)

    def _hit(self, row: Row) -> Steps[Hit[T] | None]:
        hit, self._used = hit_in(self._codec, self.name, row.value, self._stamp, self._label), {}
        if hit is None and (derived := derived_in(row.value, self._stamp, self._label)) and derived != self._outdated:
            with suppress(*UNREADABLE):
                hit = self.derived_hit(derived, (yield from concurrently([*map(result_of, derived.reads())])))
        if hit is not None:
            self._set_sources(row, self._used)
        return hit

    def _set_sources(self, row: Row, used: Sources) -> None:
        if row.version:
            self.sources = used | self._generation_sources() | {(self._table, self.name): token_of_result(row)}

    def _generation_sources(self) -> Sources:
        return {}

    def _read(self, owner: bytes) -> Steps[Row | None]:
        entry = yield from result_of(ops.get_entry(self.name, table=self._table))
        return None if entry is None else Row(entry.version, entry.value)

    def _claim(self, owner: bytes, row: Row | None) -> Steps[None]:
        """Try once to write the claim in place of this row, which is of no use. `is_held` shows the outcome."""
        self._replaced_version = 0 if row is None else row.version
        yield from self.acquire(CLAIM + self._stamp + owner + self._label, 0)

    def _wait_for_change(self, version: int, end_ms: float) -> Steps[None]:
        left_s = (end_ms - self._clock()) / 1_000
        if left_s <= 0 or self.call.is_abandoned:
            what = f"another caller has not computed {self.name.decode()} within {self._policy.wait_s:g} s"
            raise Timeout(what, advice="try again, or give memoize a longer wait_s")
        self.call.is_waiting = True
        with suppress(Timeout, Unavailable):
            yield TimeLimited(wait_for_row(self._table, self.name, version), min(left_s, _WAIT_S_MAX))
        self.call.is_waiting = False
