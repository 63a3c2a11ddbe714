"""The rules of locks, and when locks and leases are renewed.

A lock is a row with a TTL. Its version is the fencing token. A caller that may wait first takes a place in the
lock's line, so that it overtakes no earlier caller.
"""

from collections.abc import Callable
from contextlib import suppress
from hashlib import blake2b
from math import inf
from typing import Final

from zkv.core.client import operations as ops
from zkv.core.client.durations import Duration
from zkv.core.client.places import Place
from zkv.core.client.quotas import never_evicted
from zkv.core.client.steps import Steps, result_of
from zkv.core.shard.atomic_batch import ANY_VERSION, CheckVersion
from zkv.errors import ConditionFailed, InvalidRequest, Timeout, Unavailable, ZkvError

_REQUEST_S_MAX: Final = 60.0  # the longest timeout of a request that waits for a lock or renews it; it is repeated
_FIRST_WAIT_S: Final = 1.0  # so that a caller soon learns that the shard does not answer
_RETRY_MS_MAX: Final = 500  # between a failed renewal and the next one


class Renewable:
    """The base of locks, leases and held jobs: something with a TTL that its holder renews.

    A renewal is due a third of the TTL after the last successful one began. A TTL counts from the moment at which its
    request was sent, because the shard cannot have applied it earlier.
    """

    def __init__(self, ttl_s: Duration, clock: Callable[[], int]) -> None:
        self.ttl_ms = ops.ttl_ms(ttl_s)
        self._clock = clock
        self._renewed_ms = clock()
        self._retry_ms = self._renewed_ms

    @property
    def pause_s(self) -> float:
        """The time until `keep_alive` is due."""
        return max(max(self._renewed_ms + self.ttl_ms // 3, self._retry_ms) - self._clock(), 1) / 1_000

    @property
    def renewal_timeout_s(self) -> float:
        """The timeout for the requests of `keep_alive`."""
        return min(self.ttl_ms / 1_000, _REQUEST_S_MAX)

    @property
    def is_held(self) -> bool:
        """Whether the holder has acquired it and not released it. It may have expired nevertheless."""
        raise NotImplementedError

    def renew(self) -> Steps[None]:
        """Reset the time to live of the lock, lease or job to the whole TTL."""
        raise NotImplementedError

    def release(self) -> Steps[None]:
        """Give up the lock, lease or job. Raises ConditionFailed if it was lost before."""
        raise NotImplementedError

    def leave(self, error: BaseException | None) -> Steps[None]:
        """Release the lock, lease or job at the end of its `with` block, if it is still held.

        `error` is the exception of the block, or None. An error of the release is raised only if the block had none.
        """
        try:
            if self.is_held:
                yield from self.release()
        except ZkvError:
            if error is None:
                raise

    def keep_alive(self) -> Steps[None]:
        """Renew once, on behalf of the background renewal. After an error, schedule another attempt soon.

        A loss is not raised here, because the holder's own calls report it. Raises InvalidRequest if the client is
        closed.
        """
        try:
            yield from self.renew()
        except ZkvError as error:
            if isinstance(error, InvalidRequest) and self.is_held:
                raise
            self._retry_ms = self._clock() + min(self.ttl_ms // 30, _RETRY_MS_MAX)


class Acquisition:
    """Lets a cancelled caller stop one call of `acquire` safely.

    While `is_waiting` is set, no request in flight can take the lock, so the call can simply be dropped. The caller
    sets `is_abandoned` so that the call does not wait again.
    """

    def __init__(self) -> None:
        self.is_waiting = False
        self.is_abandoned = False


class LockState(Renewable):
    """One lock, as its holder knows it. `token` is the version of its row, or None while it is not held."""

    def __init__(self, name: bytes, table: str, ttl_s: Duration, clock: Callable[[], int]) -> None:
        super().__init__(ttl_s, clock)
        self.name = name
        self.token: int | None = None
        self._table = table
        self._expires_ms = 0
        self._lost_token = 0
        self._replaced_version = 0  # that of the row which `acquire` may replace; 0: there must be no row

    @property
    def is_held(self) -> bool:
        """Whether the lock was acquired and not released. It may be lost."""
        return self.token is not None

    @property
    def left_ms(self) -> int:
        """The time until the lock can expire. 0: it is not held, was lost, or can have expired."""
        if self.token is None or self.token == self._lost_token:
            return 0
        return max(self._expires_ms - self._clock(), 0)

    def acquire(
        self, owner: bytes, wait_s: float | None, *, may_hold: bool = False, call: Acquisition | None = None
    ) -> Steps[bool]:
        """Take the lock, and return True. Returns False if it is not free within `wait_s`; None waits without a limit.

        `owner` becomes the value of the row, and no other caller may use it. `may_hold` means that an earlier call with
        the same `owner` may have taken the lock already. If `call` is abandoned, the result is False in place of
        another wait. After an error with the effect "unknown", the lock may be taken until its TTL ends.
        """
        end_ms = inf if wait_s is None else self._clock() + wait_s * 1_000
        place = Place(self._table, self.name, blake2b(owner, digest_size=16).digest())
        unanswered: ZkvError | None = None
        call = call or Acquisition()
        yield from self._wait(place, end_ms, call, owner if may_hold else None)
        while True:
            try:
                is_taken = yield from self._take(owner, may_hold=may_hold)
            except ZkvError as error:
                if unanswered is not None:
                    raise _perhaps_taken(error) from unanswered
                if error.effect != "unknown":
                    yield from place.leave()
                    raise
                unanswered, may_hold = error, True  # the next attempt finds out whether this one has taken the lock
                continue
            if is_taken or self._clock() >= end_ms or call.is_abandoned:
                yield from place.leave()
                return is_taken
            yield from self._wait(place, end_ms, call, owner if may_hold else None)

    def renew(self) -> Steps[None]:
        """Let the lock expire one whole TTL from now. Raises ConditionFailed if it was lost."""
        return self.extend(self.ttl_ms)

    def extend(self, ttl_ms: int) -> Steps[None]:
        """Let the lock expire `ttl_ms` from now, even if that is earlier than before.

        Raises ConditionFailed if the lock was lost, and InvalidRequest if this object does not hold it.
        """
        token, began_ms = self._held(), self._clock()
        if token == self._lost_token and token:
            raise lost_lock(self.name)
        self._expires_ms = min(self._expires_ms, began_ms + ttl_ms)  # it can take effect without a reply
        try:
            yield from result_of(ops.expire(self.name, ttl_ms / 1_000, table=self._table, if_version=token))
        except ConditionFailed as error:
            self._lost_token = token
            raise lost_lock(self.name, error.version) from error
        if self.token == token:
            self._renewed_ms, self._expires_ms = began_ms, began_ms + ttl_ms

    def release(self) -> Steps[None]:
        """Free the lock by deleting its row. Raises ConditionFailed if it was lost, and InvalidRequest if not held."""
        token, self.token = self._held(), None
        try:
            yield from result_of(ops.delete(self.name, table=self._table, if_version=token))
        except ConditionFailed as error:
            raise lost_lock(self.name, error.version) from error

    def owned(self) -> Steps[bool]:
        """Read the lock's row, and return whether this holder still has the lock: the row's version is `token`."""
        if self.token is None:
            return False
        entry = yield from result_of(ops.get_entry(self.name, table=self._table))
        return entry is not None and entry.version == self.token

    def _take(self, owner: bytes, *, may_hold: bool) -> Steps[bool]:
        """Try once to take the lock, and return whether that has succeeded."""
        began_ms, ttl_s = self._clock(), self.ttl_ms / 1_000
        try:
            put = ops.put(self.name, owner, table=self._table, if_version=self._replaced_version, ttl_s=ttl_s)
            token = yield from result_of(never_evicted(put))
            is_recent = self._clock() - began_ms <= self.ttl_ms // 2
        except ConditionFailed:
            token, is_recent = (yield from self._token_of(owner)) if may_hold else 0, False
            if not token:
                return False
        while not is_recent:  # the entry may have expired, and another client may hold the lock
            began_ms = self._clock()
            try:
                yield from result_of(ops.expire(self.name, ttl_s, table=self._table, if_version=token))
            except ConditionFailed:
                return False
            except ZkvError as error:
                raise _perhaps_taken(error) from None
            is_recent = self._clock() - began_ms < self.ttl_ms
        self.token, self._renewed_ms, self._expires_ms = token, began_ms, began_ms + self.ttl_ms
        return True

    def _token_of(self, owner: bytes) -> Steps[int]:
        """Return the token with which `owner` holds the lock, or 0."""
        entry = yield from result_of(ops.get_entry(self.name, table=self._table))
        return entry.version if entry is not None and entry.value == owner else 0

    def _wait(self, place: Place, end_ms: float, call: Acquisition, owner: bytes | None) -> Steps[None]:
        """Wait until the lock is free and the place is the first, until `owner` has the lock, or until `end_ms`."""
        call.is_waiting = True
        with suppress(Timeout, Unavailable):  # the next attempt shows whether the shard answers
            while not call.is_abandoned and (left_ms := end_ms - self._clock()) > 0:
                if owner is not None and (yield from self._token_of(owner)):
                    break
                timeout_s = min(left_ms / 1_000, _REQUEST_S_MAX if place.has_waited else _FIRST_WAIT_S)
                if (yield from place.wait([CheckVersion(self.name, ANY_VERSION)], timeout_s)):
                    break
        call.is_waiting = False

    def _held(self) -> int:
        if self.token is None:
            what = f"the lock {self.name.decode(errors='replace')} is not held by this object"
            raise InvalidRequest(what, advice="acquire it")
        return self.token


def lock_timeout(name: bytes, wait_s: float) -> Timeout:
    """Return the Timeout for a `with` block whose lock did not become free within `wait_s`."""
    what = f"the lock {name.decode(errors='replace')} was not free within {wait_s:g} s"
    return Timeout(what, effect="none", advice="try again, or read its entry to see which process holds it")


def lost_lock(name: bytes, version: int | None = None) -> ConditionFailed:
    """The error of a lock that was lost before its release. `version`: that of its row now."""
    what = f"the lock {name.decode(errors='replace')} was lost: it expired, or another client changed its entry"
    error = ConditionFailed(what, version=version)
    error.advice = "another client may have worked at the same time: check its work, and use a longer ttl_s"
    return error


def _perhaps_taken(error: ZkvError) -> ZkvError:
    error = error.with_effect("unknown")
    error.advice = "try again; if this call has taken the lock, it expires after its TTL"
    return error
