"""One key in a working set, and the summaries of it that keyspace events and client tracking use."""

from typing import NamedTuple

from zkv.gateway.redis.model.collections import Collection, StreamValue, Value
from zkv.gateway.redis.model.keyspace_event_rows import key_of
from zkv.gateway.redis.model.row_store import RowAddress
from zkv.gateway.redis.model.stream_consumers import consumer_count, groups_of


class KeyState(NamedTuple):
    """A summary of a key. The keyspace events of a command follow from the summaries before and after it.

    `assignments` counts the changes of the key as a whole, and `edits` those of its items.
    """

    exists: bool
    expires_ms: int
    assignments: int
    edits: int = 0
    length: int = 0
    groups: int = 0
    consumers: int = 0


class KeyRead(NamedTuple):
    """What a command has read of a key, for client tracking.

    `version` is that of the metadata row, or 0 without a row. `changes_ms` is when the key or one of its fields expires
    next, or 0 for never.
    """

    version: int
    changes_ms: int


class Entry:
    """One key in a working set, as the commands so far have left it. `value` None means that it does not exist."""

    __slots__ = ("address", "assignments", "expires_ms", "made_bytes", "stored", "value")

    def __init__(self, address: RowAddress) -> None:
        self.address = address
        self.value: Value | None = None
        self.expires_ms = 0
        self.stored: Collection | None = None  # the collection that was read, also after the key has another value
        self.assignments = 0  # how often the key was given a value or an expiry time, or was deleted
        self.made_bytes = 0  # the size of a new value, as far as the working set has counted it

    @property
    def key(self) -> bytes:
        """The name of the key."""
        return key_of(self.address.key)

    def state(self) -> KeyState:
        """Return a summary of the key as it is now. Comparing two summaries shows a command's keyspace events."""
        value = self.value
        if not isinstance(value, Collection):
            return KeyState(value is not None, self.expires_ms, self.assignments)
        groups = groups_of(value).values() if isinstance(value, StreamValue) else ()
        edits, consumers = sum([one.edits for one in value.lists]), sum(map(consumer_count, groups))
        counts = edits, len(value.lists[0]), len(groups), consumers
        return KeyState(not value.is_empty, self.expires_ms, self.assignments, *counts)
