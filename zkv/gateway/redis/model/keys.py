"""The keys of one database, opened for one client. Handlers reach a working set only through this interface."""

from collections.abc import Iterable
from typing import cast

from zkv.documents.meter import tick
from zkv.gateway.redis.model.collections import Collection, Value, new
from zkv.gateway.redis.model.database_rights import DatabaseRights
from zkv.gateway.redis.model.key_entry import Entry
from zkv.gateway.redis.model.key_names import ALL_NAMES, Names
from zkv.gateway.redis.model.large_strings import LargeString, String
from zkv.gateway.redis.model.rows import SLOT_BYTES
from zkv.gateway.redis.model.scan_places import KeyPage
from zkv.gateway.redis.model.working_set import WorkingSet
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.protocol.replies import WRONG_TYPE, RedisError, above_limit


class Keys:
    """Reads and changes the keys of one database in a working set, by name and with checks of their type.

    The first use raises RedisError if the client may not read the database. With `rights` None, it may do everything.
    """

    def __init__(self, working_set: WorkingSet, database: int, rights: DatabaseRights | None) -> None:
        self._working_set = working_set
        self._rights = self._unchecked = rights
        self.database = database

    def select(self, database: int) -> None:
        """Use the keys of another database from now on."""
        self.database, self._unchecked = database, self._rights

    def _opened(self) -> WorkingSet:
        tick()
        if self._unchecked is not None:
            self._working_set.open(self.database, self._unchecked)
            self._unchecked = None
        return self._working_set

    def _entry(self, key: bytes) -> Entry:
        return self._opened().entry(self.database, key)

    def find(self, key: bytes) -> Value | None:
        """Return the value of a key, whatever its type, or None if the key does not exist."""
        return self._entry(key).value

    def string(self, key: bytes) -> bytes | None:
        """Return the bytes of a key's string, loading a large one, or None if the key does not exist.

        Raises RedisError for another type, and above COMPUTED_STRING_BYTES_MAX.
        """
        value = self.any_string(key)
        return self.content(value) if isinstance(value, LargeString) else value

    def any_string(self, key: bytes) -> String | None:
        """Return the string without loading a large one, or None. Raises RedisError for another type."""
        value = self.find(key)
        if value is not None and not isinstance(value, bytes) and not isinstance(value, LargeString):
            raise RedisError(WRONG_TYPE)
        return value

    def content(self, string: String) -> bytes:
        """Return the bytes of a string, loading a large one. Raises RedisError above COMPUTED_STRING_BYTES_MAX."""
        if len(string) > limits.COMPUTED_STRING_BYTES_MAX:
            raise above_limit("the value for this command", limits.COMPUTED_STRING_BYTES_MAX)
        return self._working_set.content(string)

    def read[C: Collection](self, key: bytes, kind: type[C]) -> C | None:
        """Return the collection of a key, or None without the key. Raises RedisError if its type is not `kind`."""
        value = self.find(key)
        if value is not None and type(value) is not kind:
            raise RedisError(WRONG_TYPE)
        return value

    def open[C: Collection](self, key: bytes, kind: type[C]) -> C:
        """Return the collection of a key; a missing key gets an empty one. Raises RedisError for another type."""
        value = self.read(key, kind)
        if value is None:
            value = new(kind)
            self._working_set.set(self._entry(key), value)
        return cast(C, value)

    def set(self, key: bytes, value: Value, expires_ms: int = 0) -> None:
        """Give a key this value and expiry time (0: none), whatever it held. A time in the past deletes the key."""
        self._working_set.set(self._opened().replaced(self.database, key), value, expires_ms)

    def update(self, key: bytes, value: String) -> None:
        """Set the string of a key, which keeps its expiry time. A missing key is created."""
        entry = self._entry(key)
        self._working_set.set(entry, value, entry.expires_ms)

    def delete(self, key: bytes) -> bool:
        """Delete the key. Returns whether it existed."""
        return self._opened().delete_key(self.database, key)

    def rename(self, key: bytes, name: bytes) -> None:
        """Move an existing key's value and expiry time to `name`, and replace any value there.

        A large collection keeps its pages, also in another slot.
        """
        entry, target = self._entry(key), self._entry(name)
        value = entry.value
        assert value is not None
        if isinstance(value, Collection) and value.origin is not None:
            is_near = entry.address.key[:SLOT_BYTES] == target.address.key[:SLOT_BYTES]
            if not (is_near or value.size > limits.RENAME_COPIED_BYTES):
                value = value.copy()
        self._working_set.set(target, value, entry.expires_ms)
        self._working_set.delete(entry)

    def expires_ms(self, key: bytes) -> int:
        """The time of expiry, in ms since the epoch; 0: there is none, or no such key."""
        return self._entry(key).expires_ms

    def names(self, wanted: Names = ALL_NAMES) -> dict[bytes, str]:
        """Return the type of each key by name, with this run's changes: all `wanted` keys, and perhaps others."""
        return self._opened().names(self.database, wanted)

    def count_keys(self) -> int:
        """Return the number of keys in the database, with this run's changes."""
        return self._opened().count_keys(self.database)

    def some_names(self) -> list[bytes]:
        """Return keys from which RANDOMKEY can pick one: a sample, or all keys if the run picks many."""
        return self._opened().some_names(self.database)

    def scan(self, cursor: int, wanted: Names, count: int) -> KeyPage:
        """Return about `count` keys from a cursor of SCAN on, with this run's changes, and the next cursor."""
        return self._opened().scan(self.database, cursor, wanted, count)

    def flush(self, databases: Iterable[int]) -> None:
        """Delete all keys of some databases."""
        for database in databases:
            Keys(self._working_set, database, self._rights)._opened().flush(database)
