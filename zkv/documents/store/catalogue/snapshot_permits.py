"""Limits the snapshots that the repeated transactions of one client take, since each pauses all writes of documents."""

from weakref import WeakSet

from zkv.documents.store.layout import limits


class SnapshotPermits:
    """A transaction that gets no turn reserves its rows instead."""

    def __init__(self) -> None:
        self._holders = WeakSet[object]()
        self._next_ms = 0

    def take(self, holder: object, now_ms: int, *, is_needed: bool) -> bool:
        """Whether the holder may take a snapshot. `is_needed`: a reservation ends too early for it."""
        is_early = now_ms < self._next_ms <= now_ms + limits.WASTED_SNAPSHOT_MS  # the clock can go back
        if len(self._holders) >= limits.REPEATED_SNAPSHOTS or (is_early and not is_needed):
            return False
        self._holders.add(holder)
        self._next_ms = self._next_ms if is_early else now_ms + limits.REPEATED_SNAPSHOT_MS
        return True

    def wasted(self, now_ms: int) -> None:
        """A snapshot has cost too much, or its transaction has written. The next ones are probably alike."""
        self._next_ms = now_ms + limits.WASTED_SNAPSHOT_MS

    def end(self, holder: object) -> None:
        """The holder has no snapshot any more."""
        self._holders.discard(holder)
