"""One key in a working set, and the summaries of it that keyspace events and client tracking use."""

from typing import Any, NamedTuple, cast

from zkv.gateway.redis.model.collections import Collection, StreamValue, Value
from zkv.gateway.redis.model.event_rows import key_of
from zkv.gateway.redis.model.row_store import RowAddress


class KeyState(NamedTuple):
    """What the events of a command depend on. `assignments` and `edits` count changes of the key and of its items."""

    exists: bool
    expires_ms: int
    assignments: int
    edits: int = 0
    length: int = 0
    groups: int = 0
    consumers: int = 0


class KeyRead(NamedTuple):
    """`version`: of the metadata row; 0: none.

    `changes_ms`: when the key or one of its fields expires next; 0: never.
    """

    version: int
    changes_ms: int


class Entry:
    """A key in a working set."""

    __slots__ = ("address", "assignments", "expires_ms", "made_bytes", "stored", "value")

    def __init__(self, address: RowAddress) -> None:
        self.address = address
        self.value: Value | None = None
        self.expires_ms = 0
        self.stored: Collection | None = None  # the collection that was read, also after the key has another value
        self.assignments = 0  # of a value or an expiry time; deletions count
        self.made_bytes = 0  # of a value that the execution has made

    @property
    def key(self) -> bytes:
        """The name of the key."""
        return key_of(self.address.key)

    def state(self) -> KeyState:
        """The present state."""
        value = self.value
        if not isinstance(value, Collection):
            return KeyState(value is not None, self.expires_ms, self.assignments)
        groups = cast(Any, value.extra)["groups"].values() if isinstance(value, StreamValue) and value.extra else ()
        edits, consumers = sum([one.edits for one in value.lists]), sum([len(one[2]) for one in groups])
        counts = edits, len(value.lists[0]), len(groups), consumers
        return KeyState(not value.is_empty, self.expires_ms, self.assignments, *counts)
