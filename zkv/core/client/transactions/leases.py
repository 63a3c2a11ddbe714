"""The keys of one lease: rows that expire together, unless their client renews them.

Each key is a row with a TTL. The nodes know no leases, so a lease has nothing to split, merge or move.
"""

from collections.abc import Callable
from typing import Final, NamedTuple

from zkv.core.client import operations as ops
from zkv.core.client.durations import Duration
from zkv.core.client.lock_rules import Renewable
from zkv.core.client.operations import Bytes, Value, VersionedValue, key_bytes
from zkv.core.client.quotas import never_evicted
from zkv.core.client.request import KeyRequest
from zkv.core.client.steps import Steps, Together, result_of
from zkv.core.client.transactions.reservation import RowKey
from zkv.core.client.transactions.transaction import commit_request
from zkv.errors import ConditionFailed, Conflict, TooLarge, ZkvError

KEYS_MAX: Final = 1_000  # one transaction deletes all of them
_ATTEMPTS: Final = 3  # to delete all keys in one transaction


class LeasedRow(NamedTuple):
    """The version with which the lease has written a row, and the row's earliest expiry by the client's clock."""

    version: int
    expires_ms: int


class LeaseKeys(Renewable):
    """The state of one lease. `rows` has the keys that it has written, with their versions.

    Each renewal and deletion requires that version. So a key leaves the lease if another client deletes it or writes it
    again.
    """

    def __init__(self, ttl_s: Duration, clock: Callable[[], int]) -> None:
        super().__init__(ttl_s, clock)
        self._expires_ms = self._renewed_ms + self.ttl_ms  # by the last renewal that has begun
        self._adding = 0  # puts of new keys in progress
        self._is_lost = False
        self.is_revoked = False
        self.rows: dict[RowKey, LeasedRow] = {}

    @property
    def is_held(self) -> bool:
        """Whether the lease was not revoked. It may have expired."""
        return not self.is_revoked

    @property
    def left_ms(self) -> int:
        """The remaining time; 0: the lease has ended."""
        if self._is_lost or self.is_revoked:
            return 0
        expires_ms = min([self._renewed_ms + self.ttl_ms, *[row.expires_ms for row in list(self.rows.values())]])
        return max(0, expires_ms - self._clock())

    def put(self, key: Bytes, value: Value, table: str, if_version: int | None, *, if_absent: bool) -> Steps[int]:
        """Write a row that expires with the lease, add its key to the lease, and return its version.

        If the lease is revoked during the call, the row is deleted again. Raises ConditionFailed if the lease has ended
        or a condition does not hold, and TooLarge above KEYS_MAX keys.
        """
        self._check()
        expires_ms = self._expires_ms
        ttl_s = max(expires_ms - self._clock(), 1) / 1_000
        request = ops.put(key, value, table=table, if_version=if_version, if_absent=if_absent, ttl_s=ttl_s)
        place = (table, key_bytes(key))
        before = self.rows.get(place)
        if before is None and len(self.rows) + self._adding >= KEYS_MAX:
            raise TooLarge(f"the lease has {KEYS_MAX} keys, which is the maximum", advice="use several leases")
        self._adding += before is None
        try:
            version = yield from result_of(never_evicted(request))
        finally:
            self._adding -= before is None
        if self.is_revoked:
            yield Together([_deletion(*place, {place: version})])
            return version
        known = self.rows.get(place)
        if known is None or known == before or known.version < version:  # else a later put has replied first
            self.rows[place] = LeasedRow(version, expires_ms)
            if self._expires_ms > expires_ms:  # a renewal has begun meanwhile, without this version
                yield from self._extend({place: self.rows[place]})
        return version

    def renew(self) -> Steps[None]:
        """Reset the TTL of each key that the lease has written. Raises ConditionFailed if the lease has ended."""
        self._check()
        began_ms = self._clock()
        self._expires_ms = began_ms + self.ttl_ms
        errors = yield from self._extend(dict(self.rows))
        if errors:
            raise errors[0]
        self._check()
        self._renewed_ms = max(self._renewed_ms, began_ms)

    def release(self) -> Steps[None]:
        """End the lease and delete its rows, in one transaction if possible. Raises ConditionFailed if it had ended."""
        had_ended, self.is_revoked = not self.left_ms, True
        rows = {place: row.version for place, row in self.rows.items()}
        for _ in range(_ATTEMPTS if rows else 0):
            deletions = [(table, ops.operation_of(_deletion(table, key, rows))) for table, key in rows]
            (result,) = yield Together([commit_request([], deletions)])
            if not isinstance(result, ZkvError):
                rows = {}
            if not isinstance(result, ConditionFailed | Conflict):
                break
            entries = yield Together([ops.get_entry(key, table=table) for table, key in rows])
            for place, entry in zip(list(rows), entries, strict=True):
                if not isinstance(entry, ZkvError) and _version(entry) != rows[place]:
                    del rows[place]
        results = yield Together([_deletion(table, key, rows) for table, key in rows])
        self.rows.clear()
        for result in results:
            if isinstance(result, ZkvError) and not isinstance(result, ConditionFailed):
                raise result
        if had_ended:
            raise _ended()

    def _extend(self, rows: dict[RowKey, LeasedRow]) -> Steps[list[ZkvError]]:
        """Reset the TTL of these rows of the lease, and return the errors of those that need another attempt.

        A row that another client has changed leaves the lease. If it may have expired instead, the lease is lost.
        """
        expires_ms, ttl_s = self._clock() + self.ttl_ms, self.ttl_ms / 1_000
        results = yield Together(
            [ops.expire(key, ttl_s, table=table, if_version=row.version) for (table, key), row in rows.items()]
        )
        now_ms, errors = self._clock(), list[ZkvError]()
        for (place, row), result in zip(rows.items(), results, strict=True):
            known = self.rows.get(place)
            if known is None or known.version != row.version:
                continue  # the lease has written it again meanwhile
            if not isinstance(result, ZkvError):
                self.rows[place] = LeasedRow(row.version, max(known.expires_ms, expires_ms))
            elif not isinstance(result, ConditionFailed):
                errors.append(result)
            elif now_ms < known.expires_ms:
                del self.rows[place]  # the row cannot have expired, so it was written or deleted
            else:
                self._is_lost = True
        return errors

    def _check(self) -> None:
        """Raise ConditionFailed if the lease has ended, and mark it as lost so that no late renewal revives it."""
        if not self.left_ms:
            self._is_lost = True
            raise _ended()


def _deletion(table: str, key: bytes, versions: dict[RowKey, int]) -> KeyRequest[bool]:
    return ops.delete(key, table=table, if_version=versions[table, key])


def _version(entry: object) -> int:
    return entry.version if isinstance(entry, VersionedValue) else 0


def _ended() -> ConditionFailed:
    error = ConditionFailed("the lease has ended: it was revoked, or not renewed in time")
    error.advice = "create a new lease and write its keys again; use a longer ttl_s if it was not renewed in time"
    return error
