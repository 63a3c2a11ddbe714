"""Limits the snapshots that one client's repeated transactions take, since each pauses all writes of documents."""

from weakref import WeakSet

from zkv.documents.store.layout import limits


class SnapshotPermits:
    """Limits how many repeated transactions have a snapshot at once, and how often a new one is taken.

    A transaction that gets no permit reserves its rows instead.
    """

    def __init__(self) -> None:
        self._holders = WeakSet[object]()
        self._next_ms = 0

    def take(self, holder: object, now_ms: int, *, is_needed: bool) -> bool:
        """Give `holder` a permit if one is free and the pause between snapshots is over. Returns whether it got one.

        `is_needed` says that a reservation would end too early for the holder, which then need not wait for the pause.
        """
        is_early = now_ms < self._next_ms <= now_ms + limits.WASTED_SNAPSHOT_MS  # the clock can go back
        if len(self._holders) >= limits.REPEATED_SNAPSHOTS or (is_early and not is_needed):
            return False
        self._holders.add(holder)
        self._next_ms = self._next_ms if is_early else now_ms + limits.REPEATED_SNAPSHOT_MS
        return True

    def wasted(self, now_ms: int) -> None:
        """Delay further snapshots, because one has failed or its transaction has written after all."""
        self._next_ms = now_ms + limits.WASTED_SNAPSHOT_MS

    def end(self, holder: object) -> None:
        """Release the permit of `holder`, if it has one."""
        self._holders.discard(holder)
