"""Open cursors: what is left of a result, until the client asks for it."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from math import inf
from typing import Generic, TypeVar

from zkv.documents.errors import Code, DocumentError
from zkv.gateway.mongo import limits
from zkv.net import machine

C = TypeVar("C")


@dataclass(slots=True)
class OpenCursor(Generic[C]):
    """`cursor` gives the next documents. `used`: when the client last asked. `left_s`: the rest of `maxTimeMS`."""

    cursor: C
    namespace: str
    session: bytes
    never_expires: bool = False
    used: float = field(default=0.0)
    left_s: float = inf


class Cursors(Generic[C]):
    """The cursors of all connections, by id. A cursor that is idle for 10 minutes is deleted."""

    def __init__(self, clock: Callable[[], float] = lambda: machine.monotonic_s()) -> None:
        self._clock = clock
        self._open: dict[int, OpenCursor[C]] = {}  # the least recently used first

    def __len__(self) -> int:
        return len(self._open)

    def add(self, cursor: OpenCursor[C]) -> int:
        """Keep the cursor and return its id, which is never 0. Raises DocumentError above the limit."""
        self._delete_idle()
        if len(self._open) >= limits.CURSORS_MAX:
            raise DocumentError(f"the gateway has {limits.CURSORS_MAX} open cursors", Code.ExceededMemoryLimit)
        cursor_id = machine.random_id() + 1
        self.put_back(cursor_id, cursor)
        return cursor_id

    def take(self, cursor_id: int, namespace: str) -> OpenCursor[C]:
        """Remove the cursor while a batch is read, so that no other request reads it. Raises DocumentError."""
        self._delete_idle()
        found = self._open.get(cursor_id)
        if found is None:
            raise DocumentError(f"cursor id {cursor_id} not found", Code.CursorNotFound)
        if found.namespace != namespace:
            what = f"the cursor belongs to the namespace '{found.namespace}', not to '{namespace}'"
            raise DocumentError(what, Code.Unauthorized)
        return self._open.pop(cursor_id)

    def put_back(self, cursor_id: int, cursor: OpenCursor[C]) -> None:
        """Keep a cursor that has further documents."""
        cursor.used = self._clock()
        self._open[cursor_id] = cursor

    def delete(self, cursor_id: int) -> bool:
        """Returns whether there was one."""
        return self._open.pop(cursor_id, None) is not None

    def delete_of(self, sessions: Iterable[bytes]) -> None:
        """Delete the cursors of sessions that have ended."""
        ended = frozenset(sessions)
        for cursor_id in [number for number, cursor in self._open.items() if cursor.session in ended]:
            del self._open[cursor_id]

    def _delete_idle(self) -> None:
        oldest = self._clock() - limits.CURSOR_IDLE_S
        for cursor_id, cursor in list(self._open.items()):
            if cursor.used > oldest:
                return
            if not cursor.never_expires:
                del self._open[cursor_id]
