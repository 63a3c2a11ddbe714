"""Keeps the snapshots of reads with `readConcern: snapshot`, which clients name by their `atClusterTime`.

That time is only the name of a snapshot at this gateway. The cluster cannot read at an arbitrary past time, so any
other `atClusterTime` is refused.
"""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from bson import Timestamp

from zkv.core.shares import Shares
from zkv.documents.store.document_snapshot import DocumentSnapshot, too_old
from zkv.documents.store.document_store import DocumentStore
from zkv.gateway.mongo import limits
from zkv.gateway.mongo.cursors import Cursors
from zkv.gateway.mongo.owners_and_user_shares import Owner, take
from zkv.net import machine


@dataclass(slots=True)
class KeptSnapshot:
    """A snapshot that the gateway keeps for further commands of its owner.

    Fields:

    - `used`: the monotonic time at which its last command ended.
    - `until`: the time from which new commands are refused.
    - `running`: a lock that the command in progress holds. `commands` counts that one and the waiting ones.
    - `cursors`: the ids of the cursors that were opened on it.
    """

    time: Timestamp
    owner: Owner
    documents: DocumentSnapshot
    used: float
    until: float
    running: asyncio.Lock = field(default_factory=asyncio.Lock)
    commands: int = 0
    cursors: list[int] = field(default_factory=list)


class Snapshots:
    """The open snapshots of all connections, by their `atClusterTime`.

    Drivers never say that they have finished with a snapshot. So it ends when it expires, or when its owner needs room
    for a new one. A snapshot is never removed while a command uses it, and only its owner can find it.
    """

    def __init__(self, cursors: Cursors[Any], clock: Callable[[], float] = lambda: machine.monotonic_s()) -> None:
        self._cursors = cursors
        self._clock = clock
        self.slots = Shares(lambda: limits.SNAPSHOTS_MAX, "open snapshots", "close the cursors of snapshots")
        self._open: dict[Timestamp, KeptSnapshot] = {}

    def make_room(self, owner: Owner) -> KeptSnapshot | None:
        """Remove a snapshot of the owner if it may open no more.

        This returns the least recently used snapshot without a command or a cursor, which the caller must close. It
        returns None if there is enough room, or no such snapshot.
        """
        if self.slots.left(owner.account) > 0:
            return None
        own = [kept for kept in self._open.values() if kept.owner.account == owner.account]
        unused = [kept for kept in own if not kept.commands and not self._has_cursor(kept)]
        oldest = min(unused, key=lambda kept: kept.used, default=None)
        if oldest is not None:
            self._remove(oldest)
        return oldest

    def begin(self, owner: Owner, store: DocumentStore, time: Timestamp) -> KeptSnapshot:
        """Register a new snapshot. The cluster takes it only at its first read. Raises DocumentError."""
        take(self.slots, owner.account, 1)
        now = self._clock()
        documents = store.begin_snapshot()
        kept = self._open[time] = KeptSnapshot(time, owner, documents, now, now + limits.SNAPSHOT_S_MAX)
        return kept

    def find(self, time: Timestamp, owner: Owner) -> KeptSnapshot:
        """Return the owner's snapshot with this `atClusterTime`. Raises DocumentError if it is unknown or too old."""
        kept = self._open.get(time)
        if kept is None or kept.owner.id != owner.id or kept.until <= self._clock():
            raise too_old(f"this gateway has none of {time}; it has expired, or is of another gateway")
        return kept

    async def enter(self, kept: KeptSnapshot) -> None:
        """Wait until no other command uses the snapshot, and lock it. Call `leave` afterwards."""
        kept.commands += 1
        try:
            await kept.running.acquire()
        except BaseException:
            kept.commands -= 1
            raise

    def leave(self, kept: KeptSnapshot) -> None:
        """Unlock the snapshot after a command, and restart its idle time."""
        kept.running.release()
        kept.commands -= 1
        kept.used = self._clock()

    def delete_idle(self) -> list[KeptSnapshot]:
        """Remove and return the unused snapshots that are idle for too long or too old. The caller closes them."""
        now, expired = self._clock(), []
        for kept in list(self._open.values()):
            idle_s = limits.CURSOR_IDLE_S if self._has_cursor(kept) else limits.SNAPSHOT_IDLE_S
            if not kept.commands and min(kept.used + idle_s, kept.until) <= now:
                self._remove(kept)
                expired.append(kept)
        return expired

    def _has_cursor(self, kept: KeptSnapshot) -> bool:
        kept.cursors = [cursor_id for cursor_id in kept.cursors if self._cursors.find(cursor_id, kept.owner)]
        return bool(kept.cursors)

    def _remove(self, kept: KeptSnapshot) -> None:
        del self._open[kept.time]
        self.slots.add(kept.owner.account, -1)
