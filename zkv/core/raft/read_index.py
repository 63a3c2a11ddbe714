"""How a replica knows that a read is not stale: a leader's rounds, and a follower's timestamps (rules 8 and 19).

If a majority of the voters answered round n, no other leader existed when round n was sent. That allows every read that
was requested before round n (read-index, Raft 8).
"""

from enum import Enum
from typing import NamedTuple

from zkv.core.raft.leader_lease import NEVER_MS


class ReadTicket(NamedTuple):
    """What a read waits for: a majority answers `round` of `term`, and `index` is applied."""

    term: int
    round: int
    index: int  # type: ignore[assignment]  # shadows tuple.index, which is not used


class ReadState(Enum):
    """State of a read-index request."""

    READY = 0  # the read may be served now
    WAIT = 1
    LOST = 2  # the term has ended: retry at the next leader


class StalenessBound:
    """A bound on the staleness of a follower's state, by its own clock alone (rule 19).

    Each append reply contains a timestamp of this clock. The leader returns the latest one with its commit index, while
    it holds its lease. Every write acknowledged before the timestamp is then within that commit index. Once the index
    is applied, the state is as fresh as the timestamp, however long the message was queued.
    """

    __slots__ = ("_as_of_ms", "_last_stamp_ms", "_pending", "_valid_from_ms")

    def __init__(self) -> None:
        self._last_stamp_ms = NEVER_MS
        self._valid_from_ms = 0  # earlier timestamps are invalid
        self._as_of_ms: int | None = None
        self._pending: tuple[int, int] | None = None  # (index to apply, timestamp)

    def stamp(self, now_ms: int) -> int:
        """Return `now_ms` as the timestamp for a reply, and remember it as the latest that a leader can echo."""
        self._last_stamp_ms = now_ms
        return now_ms

    def timestamp_echoed(self, commit: int, stamp_ms: int, applied: int) -> None:
        """Note a timestamp that a leader has echoed: the state is that fresh once `commit` is applied.

        It is ignored if it is invalid, such as that of an earlier process, or while another one still waits.
        """
        self._update(applied)
        if self._valid_from_ms <= stamp_ms <= self._last_stamp_ms and self._pending is None:
            # Keep the pending timestamp: under load, newer ones would replace it forever.
            self._pending = (commit, stamp_ms)

    def stepped_down(self, commit: int, term_start: int, sent_ms: int) -> None:
        """Take `sent_ms` as the time of freshness of a former leader, once its `commit` index is applied.

        A majority last answered a round sent at `sent_ms`. No later leader existed at that time, so every write
        acknowledged before is within `commit`. The other replicas may have failed for good, so no leader may ever
        return a timestamp. Nothing changes if the leader had committed no entry of its term, or if the time is invalid.
        """
        if commit >= term_start and sent_ms >= self._valid_from_ms:
            self._pending = (commit, sent_ms)

    def invalidate(self, now_ms: int) -> None:
        """Forget the bound and refuse all timestamps up to `now_ms`, because the clock went back."""
        self._as_of_ms = self._pending = None
        self._valid_from_ms = now_ms + 1

    def as_of_ms(self, applied: int) -> int | None:
        """The time, on this clock, up to which the applied state is complete, or None if unknown."""
        if self._pending is None or self._pending[0] > applied:
            return self._as_of_ms
        return max(self._pending[1], self._as_of_ms or 0)

    def _update(self, applied: int) -> None:
        if self._pending is not None and self._pending[0] <= applied:
            self._as_of_ms = max(self._pending[1], self._as_of_ms or 0)
            self._pending = None
