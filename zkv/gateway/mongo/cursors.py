"""Keeps the open cursors of a gateway between the commands that read their batches."""

from collections.abc import Callable
from dataclasses import dataclass, field
from math import inf
from typing import Final

from bson import Timestamp

from zkv.budget import Charge
from zkv.core.shares import Shares
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.layout.retryable_writes import RetryId
from zkv.gateway.mongo import limits
from zkv.gateway.mongo.cursor_memory import footprint
from zkv.gateway.mongo.owners_and_user_shares import Owner, Selection, keep, take
from zkv.gateway.mongo.rights import Rights
from zkv.gateway.workers.links import Workers
from zkv.net import machine

_GROWTH_FACTOR: Final = 8  # of the bytes that a cursor reads, as objects in memory


@dataclass(slots=True)
class OpenCursor[C]:
    """A cursor of the document store, with what the gateway must remember between two batches.

    Fields:

    - `rights`: the rights that it was opened with, or None if the cluster had no users.
    - `transaction`, `snapshot`: the transaction or snapshot that all its batches belong to, if any.
    - `used`: the monotonic time of its last batch. `left_s`: the rest of `maxTimeMS`.
    - `size`: the bytes of memory that its owner is charged.
    - `growth`: the bytes that it has read or computed since `size` was measured.
    - `charge`: the part of `size` that no Hold counts yet, charged to the memory budget of the process.
    """

    cursor: C
    namespace: str
    owner: Owner
    session: bytes
    rights: Rights | None = None
    never_expires: bool = False
    transaction: RetryId | None = None
    snapshot: Timestamp | None = None
    used: float = 0.0
    left_s: float = inf
    size: int = 0
    growth: int = 0
    is_in_use: bool = False
    charge: Charge = field(default_factory=Charge)


class Cursors[C]:
    """The open cursors of all connections, by id.

    Invariants:

    - A cursor is visible only to its owner. Other users get CursorNotFound.
    - At most one command reads a cursor: from `add` or `take` until `put_back`.
    - Each cursor counts against its owner's share of cursors and of memory until it is deleted.

    A cursor that is idle for 10 minutes is deleted, unless it was opened with `noCursorTimeout`.
    """

    def __init__(
        self, memory: Shares, clock: Callable[[], float] = lambda: machine.monotonic_s(), workers: Workers | None = None
    ) -> None:
        self._workers = workers or Workers()
        self._memory = memory
        self.slots = Shares(lambda: limits.CURSORS_MAX, "open cursors", "close cursors")
        self._clock = clock
        self._open: dict[int, OpenCursor[C]] = {}  # the least recently used first

    def __len__(self) -> int:
        return len(self._open)

    def idle(self) -> list[tuple[int, OpenCursor[C]]]:
        """The cursors that no command reads, with their ids."""
        return [(cursor_id, cursor) for cursor_id, cursor in self._open.items() if not cursor.is_in_use]

    def add(self, cursor: OpenCursor[C]) -> int:
        """Register a cursor for its owner, and return its new id, which is never 0.

        It is in use until `put_back`. Raises DocumentError if the owner has used up its share of cursors.
        """
        self.delete_idle()
        take(self.slots, cursor.owner.account, 1)
        cursor_id = self._workers.own_id(machine.random_id() // self._workers.total + 1)
        cursor.used, cursor.is_in_use = self._clock(), True
        self._open[cursor_id] = cursor
        return cursor_id

    def take(self, cursor_id: int, namespace: str, owner: Owner) -> OpenCursor[C]:
        """Return the owner's cursor, and mark it as in use until `put_back`. Expired cursors are deleted first.

        Raises DocumentError if it does not exist, is already in use, or belongs to another namespace.
        """
        self.delete_idle()
        found = self.find(cursor_id, owner)
        if found is None or found.is_in_use:
            raise DocumentError(f"cursor id {cursor_id} not found", Code.CursorNotFound)
        if found.namespace != namespace:
            what = f"the cursor belongs to the namespace '{found.namespace}', not to the one of this command"
            raise DocumentError(what, Code.Unauthorized)
        found.is_in_use = True
        return found

    def find(self, cursor_id: int, owner: Owner) -> OpenCursor[C] | None:
        """Return the cursor with this id, or None if it does not exist or has another owner."""
        found = self._open.get(cursor_id)
        return found if found is not None and found.owner.id == owner.id else None

    async def put_back(self, cursor_id: int) -> None:
        """Keep a cursor for its next batch, and charge its memory. Raises DocumentError if it is too large.

        Measuring is slow, so it is repeated only when the cursor may have doubled in size. A cursor that was killed
        meanwhile stays deleted.
        """
        cursor = self._open.get(cursor_id)
        if cursor is None:
            return
        size, account = cursor.size, cursor.owner.account
        if cursor.growth * _GROWTH_FACTOR >= size:
            size, held = await footprint(cursor.cursor, size + max(self._memory.left(account), 0))
            cursor.growth = 0
            keep(cursor.charge, max(size - held, 0))
        if cursor_id in self._open:
            take(self._memory, account, size - cursor.size)
            cursor.size, cursor.used, cursor.is_in_use = size, self._clock(), False
            self._open[cursor_id] = self._open.pop(cursor_id)

    def delete(self, cursor_id: int) -> None:
        """Forget the cursor if it is still open, and give its slot and memory back to its owner's share."""
        cursor = self._open.pop(cursor_id, None)
        if cursor is not None:
            self.slots.add(cursor.owner.account, -1)
            self._memory.add(cursor.owner.account, -cursor.size)
            cursor.charge.set(0)

    def delete_of(self, is_chosen: Selection) -> None:
        """Delete the cursors whose owner and session `is_chosen` selects."""
        for cursor_id in [number for number, cursor in self._open.items() if is_chosen(cursor.owner, cursor.session)]:
            self.delete(cursor_id)

    def delete_idle(self) -> None:
        """Delete the cursors that were unused for CURSOR_IDLE_S, except those in use or with `noCursorTimeout`."""
        oldest, idle = self._clock() - limits.CURSOR_IDLE_S, []
        for cursor_id, cursor in self._open.items():
            if cursor.used > oldest:
                break
            if not cursor.never_expires and not cursor.is_in_use:
                idle.append(cursor_id)
        for cursor_id in idle:
            self.delete(cursor_id)
