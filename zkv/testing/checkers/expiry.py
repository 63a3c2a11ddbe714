"""Checks locks and rows with a TTL (rule 34).

All times come from one clock. A record begins before its first request is sent, and ends after the last reply.
"""

from collections.abc import Iterator, Sequence
from itertools import groupby

import msgspec

from zkv.errors import Effect
from zkv.testing.checkers.verdict import Evidence, Status

ROUNDING_NS = 5_000_000  # the clocks of shards count milliseconds


class Hold(msgspec.Struct, tag=True):
    """The record of one client that has held a lock.

    `began_ns` is the time before its request, and `acquired_ns` the time after the reply. `confirmed_ns` is the start
    of its last successful renewal or release. `lost_ns` is when a reply said that the lock was lost. `replaced` is the
    token that the holder has overwritten in the row that the lock protects. These three are 0 if that has not happened.

    With `is_abandoned`, the holder has sent no release, so the lock lasts for `ttl_ms` after the last renewal.
    """

    lock: str
    token: int
    ttl_ms: int
    began_ns: int
    acquired_ns: int
    confirmed_ns: int = 0
    lost_ns: int = 0
    replaced: int = 0
    is_abandoned: bool = False


class RowRead(msgspec.Struct, frozen=True, array_like=True):
    """A linearizable read of a row with a TTL."""

    began_ns: int
    ended_ns: int
    found: bool


class ExpiringRow(msgspec.Struct, frozen=True, tag=True):
    """A row that was written once, with a time to live, and its reads in their order."""

    key: str
    ttl_ms: int
    began_ns: int
    effect: Effect
    reads: list[RowRead]


def lock_findings(holds: Sequence[Hold]) -> Iterator[Evidence]:
    """Yield a violation for two holders at a time, a token that did not rise, or a lock that expired early.

    It is also a violation if a holder has overwritten the protected write of a later holder.
    """
    for lock, group in groupby(sorted(holds, key=lambda one: (one.lock, one.token)), lambda one: one.lock):
        tokens = set[int]()
        latest: Hold | None = None  # of the holders with lower tokens, the one that held the lock until the latest time
        for hold in group:
            if hold.token in tokens:
                yield _violation(lock, f"two holders have one token: {hold}")
            if latest is not None and hold.acquired_ns < _held_until_ns(latest):
                yield _violation(lock, f"two holders at a time, or a token that does not rise: {latest} and {hold}")
            if hold.replaced >= hold.token:
                yield _violation(lock, f"the write of a later holder was replaced: {hold}")
            if hold.lost_ns and _ended_early(hold.lost_ns, hold.confirmed_ns or hold.began_ns, hold.ttl_ms):
                yield _violation(lock, f"the lock was lost before its time: {hold}")
            tokens.add(hold.token)
            latest = hold if latest is None else max(latest, hold, key=_held_until_ns)


def _held_until_ns(hold: Hold) -> int:
    """Return a time before which no later holder can have acquired the lock."""
    renewed_ns = max(hold.began_ns, hold.confirmed_ns)
    return renewed_ns + (max(0, hold.ttl_ms * 1_000_000 - ROUNDING_NS) if hold.is_abandoned else 0)


def row_findings(rows: Sequence[ExpiringRow]) -> Iterator[Evidence]:
    """Yield a violation for each read that finds a row gone too early, back after its expiry, or never written.

    A row that merely outlives its TTL is no violation.
    """
    for row in rows:
        existed, expired = row.effect == "done", False
        for read in row.reads:
            if read.found and (expired or row.effect == "none"):
                yield _violation(row.key, f"the row exists after its expiry, or was never written: {read} of {row}")
            if not read.found and existed and _ended_early(read.ended_ns, row.began_ns, row.ttl_ms):
                yield _violation(row.key, f"the row expired before its time: {read} of {row}")
            existed = existed or read.found
            expired = existed and not read.found


def _ended_early(ended_ns: int, began_ns: int, ttl_ms: int) -> bool:
    return ended_ns < began_ns + ttl_ms * 1_000_000 - ROUNDING_NS


def _violation(key: str, what: str) -> Evidence:
    return Evidence(key, Status.VIOLATION, what)
