"""What one execution of commands has read and written. Commands work on it as if all keys were in memory.

A key that is not loaded is taken as absent, so that one execution finds most of the keys that it needs. A page that is
not loaded raises `Missing`. The caller loads the rows and executes the commands again, on a new view. So a command must
have no effect outside its view.
"""

from collections.abc import Iterable, Mapping
from hashlib import blake2b
from typing import Any, Final, NamedTuple, Protocol, TypeVar, cast

from zkv.core.shard.atomic_batch import AtomicOperation, CheckVersion, PutWithTtl
from zkv.core.shard.commands import Delete, Put
from zkv.gateway.redis import limits
from zkv.gateway.redis.data import rows as r
from zkv.gateway.redis.data.collections import Collection, Value, new
from zkv.gateway.redis.replies import WRONG_TYPE, RedisError
from zkv.limits import TTL_MS_MAX

C = TypeVar("C", bound=Collection)

VALUE_BYTES_MAX: Final = 1_000_000


class RowAddress(NamedTuple):
    """A row: the number of the database and the key of the row in its table."""

    database: int
    key: bytes


class StoredRow(NamedTuple):
    """A row as it was read."""

    value: bytes
    version: int


class Missing(Exception):
    """These rows must be loaded."""

    def __init__(self, addresses: Iterable[RowAddress]) -> None:
        super().__init__()
        self.addresses = list(addresses)


class MissingNames(Exception):
    """The names of all keys of this database must be loaded."""

    def __init__(self, database: int) -> None:
        super().__init__()
        self.database = database


class Entry:
    """A key in a view. `is_read`: the result depends on the stored value, so the commit requires its version."""

    __slots__ = ("address", "expires_ms", "generation", "is_read", "is_written", "stored", "value", "version")

    def __init__(self, address: RowAddress) -> None:
        self.address = address
        self.value: Value | None = None
        self.expires_ms = 0
        self.generation = b""
        self.stored: Collection | None = None  # the collection that was read, also after the key has another value
        self.version = 0
        self.is_read = self.is_written = False


class KnownRows(Protocol):
    """Rows that may have changed since; see RecentRows."""

    def __contains__(self, address: RowAddress) -> bool: ...

    def __getitem__(self, address: RowAddress) -> StoredRow | None: ...


class View:
    """The keys of one execution. `rows`: what was loaded; None: there is no such row. `generation`: 8 random bytes.

    Rows that were not loaded are taken from `recent`, and added to `assumed`.
    """

    def __init__(
        self,
        rows: Mapping[RowAddress, StoredRow | None],
        now_ms: int,
        generation: bytes,
        names: Mapping[int, Mapping[bytes, str]] | None = None,
        recent: KnownRows | None = None,
        assumed: dict[RowAddress, StoredRow | None] | None = None,
    ) -> None:
        self.now_ms = now_ms
        self.guessed: dict[RowAddress, None] = {}  # head rows that were taken as absent
        self._recent = recent
        self._assumed = {} if assumed is None else assumed
        self._names = names or {}
        self._rows = rows
        self._generation = generation
        self._entries: dict[tuple[int, bytes], Entry] = {}
        self._required: dict[RowAddress, int] = {}

    def entry(self, database: int, key: bytes) -> Entry:
        """The key with its stored value."""
        entry = self._entries.get((database, key))
        if entry is None:
            entry = self._entries[database, key] = self._load(database, key)
        if type(entry.value) is not bytes and entry.value is not None and cast(Collection, entry.value).is_empty:
            self.delete(entry)
        return entry

    def replaced(self, database: int, key: bytes) -> Entry:
        """The key, to be given a new value whatever the stored one is."""
        entry = self._entries.get((database, key))
        if entry is None:
            entry = self._entries[database, key] = Entry(RowAddress(database, r.head_key(key)))
        return entry

    def set(self, entry: Entry, value: Value, expires_ms: int = 0) -> None:
        """Give the key a value and a time of expiry; 0: none."""
        entry.value, entry.expires_ms, entry.is_written = value, expires_ms, True
        if expires_ms and expires_ms <= self.now_ms:
            self.delete(entry)

    def delete(self, entry: Entry) -> None:
        """Delete the key."""
        entry.value, entry.expires_ms, entry.is_written = None, 0, True

    def load_all(self, keys: Iterable[tuple[int, bytes]]) -> None:
        """Raise Missing for all of these keys that are not loaded, so that one round trip brings them."""
        addresses = [
            RowAddress(database, r.head_key(key)) for database, key in keys if (database, key) not in self._entries
        ]
        if missing := [address for address in addresses if not self._is_known(address)]:
            raise Missing(missing)

    def names(self, database: int) -> dict[bytes, str]:
        """All keys of a database with the names of their types."""
        if database not in self._names:
            raise MissingNames(database)
        names = dict(self._names[database])
        for (number, key), entry in self._entries.items():
            if number == database and entry.value is None:
                names.pop(key, None)
            elif number == database:
                names[key] = entry.value.name if isinstance(entry.value, Collection) else "string"
        return names

    def version(self, address: RowAddress) -> int:
        """The version of a head row, which the commit requires; 0: there is no row."""
        row = self._row(address)
        self._required[address] = _version(row)
        return self._required[address]

    def versions(self) -> dict[RowAddress, int]:
        """The versions of all rows that were loaded."""
        return {address: _version(row) for address, row in self._rows.items()}

    def changes(self) -> tuple[list[tuple[int, AtomicOperation]], list[tuple[int, AtomicOperation]]]:
        """(conditions, writes) with the database of each. Can raise Missing."""
        required = [
            (address.database, CheckVersion(address.key, version)) for address, version in self._required.items()
        ]
        checks: list[tuple[int, AtomicOperation]] = [*required]
        writes: list[tuple[int, AtomicOperation]] = []
        for (database, key), entry in self._entries.items():
            if entry.is_read and entry.address not in self._required:
                checks.append((database, CheckVersion(entry.address.key, entry.version)))
            if entry.is_written or (isinstance(entry.value, Collection) and entry.value.is_changed):
                writes += [(database, operation) for operation in self._write(key, entry)]
        return checks, writes

    def _is_known(self, address: RowAddress) -> bool:
        if address in self._rows or address in self._assumed:
            return True
        if self._recent is None or address not in self._recent:
            return False
        self._assumed[address] = self._recent[address]
        return True

    def _row(self, address: RowAddress) -> StoredRow | None:
        if not self._is_known(address):
            self.guessed[address] = None
            return None
        return self._assumed[address] if address in self._assumed else self._rows[address]

    def _load(self, database: int, key: bytes) -> Entry:
        address = RowAddress(database, r.head_key(key))
        row = self._row(address)
        entry = Entry(address)
        entry.is_read = True
        if row is not None:
            head = r.decode_head(row.value, lambda part, number: self._page(database, key, entry, part, number))
            entry.value, entry.expires_ms, entry.generation = head
            entry.stored = entry.value if isinstance(entry.value, Collection) else None
            entry.version = row.version
        return entry

    def _page(self, database: int, key: bytes, entry: Entry, part: int, number: int) -> list[Any]:
        address = RowAddress(database, r.page_key(key, entry.generation, part, number))
        if not self._is_known(address):
            raise Missing(self._neighbours(database, key, entry, part, number))
        row = self._row(address)
        if address in self._assumed:  # a loaded page belongs to the version of its head row
            self._required[address] = _version(row)
        if row is None:  # the key has changed since its head row was read
            raise Changed
        return r.decode_page(row.value)

    def _neighbours(self, database: int, key: bytes, entry: Entry, part: int, number: int) -> list[RowAddress]:
        """The page, and the pages after it: a command that reads one often reads more."""
        pages = [page.number for page in cast(Collection, entry.value).lists[part].pages] if entry.value else [number]
        at = pages.index(number) if number in pages else 0
        addresses = [
            RowAddress(database, r.page_key(key, entry.generation, part, one))
            for one in pages[at : at + limits.PAGES_AHEAD]
        ]
        return [address for address in addresses if not self._is_known(address)]

    def _write(self, key: bytes, entry: Entry) -> list[AtomicOperation]:
        value = entry.value
        operations: list[AtomicOperation] = []
        if entry.stored is not None and value is not entry.stored:
            operations += [Delete(row_key) for row_key in _stored_pages(key, entry.generation, entry.stored)]
        if value is None or (isinstance(value, Collection) and value.is_empty):
            return [*operations, Delete(entry.address.key)]
        if isinstance(value, bytes):
            return [*operations, self._put(entry, r.encode_string(value, entry.expires_ms))]
        generation = entry.generation
        if value is not entry.stored or not generation:
            generation = blake2b(entry.address.key, key=self._generation, digest_size=8).digest()
        for part, one in enumerate(value.lists):
            is_inline = r.is_inline(one)
            for page in one.pages:
                page_key = r.page_key(key, generation, part, page.number)
                if is_inline and page.is_stored:
                    one.items(page)
                    operations.append(Delete(page_key))
                elif not is_inline and (page.is_changed or not page.is_stored):
                    operations.append(Put(page_key, r.encode_page(one.items(page))))
            operations += [Delete(r.page_key(key, generation, part, number)) for number in one.removed]
        return [*operations, self._put(entry, r.encode_collection(value, entry.expires_ms, generation))]

    def _put(self, entry: Entry, row: bytes) -> AtomicOperation:
        if len(row) > VALUE_BYTES_MAX + r.HEADER_BYTES:
            raise RedisError(f"ERR the value is larger than {VALUE_BYTES_MAX} bytes, the maximum of zkv")
        if entry.expires_ms:
            ttl_ms = min(max(entry.expires_ms - self.now_ms, 1), TTL_MS_MAX)
            return PutWithTtl(entry.address.key, row, ttl_ms)
        return Put(entry.address.key, row)


def _stored_pages(key: bytes, generation: bytes, value: Collection) -> list[bytes]:
    """The rows of a collection that has been replaced. Rows beyond the limit are left to the sweeper."""
    rows = [
        r.page_key(key, generation, part, number)
        for part, one in enumerate(value.lists)
        for number in [*one.removed, *(page.number for page in one.pages if page.is_stored)]
    ]
    return rows[: limits.DELETED_PAGES_MAX]


def _version(row: StoredRow | None) -> int:
    return 0 if row is None else row.version


class Changed(Exception):
    """The rows that were loaded are from different moments: load them again."""


class Keys:
    """The keys of one database, as commands use them."""

    def __init__(self, view: View, database: int) -> None:
        self.view = view
        self.database = database

    def find(self, key: bytes) -> Value | None:
        """The value, whatever its type, or None."""
        return self.view.entry(self.database, key).value

    def string(self, key: bytes) -> bytes | None:
        """The string, or None. Raises RedisError for another type."""
        value = self.find(key)
        if value is not None and not isinstance(value, bytes):
            raise RedisError(WRONG_TYPE)
        return value

    def read(self, key: bytes, kind: type[C]) -> C | None:
        """The collection, or None. Raises RedisError for another type."""
        value = self.find(key)
        if value is not None and type(value) is not kind:
            raise RedisError(WRONG_TYPE)
        return value

    def open(self, key: bytes, kind: type[C]) -> C:
        """The collection, to be changed. A missing one is created."""
        value = self.read(key, kind)
        if value is None:
            value = new(kind)
            self.view.set(self.view.entry(self.database, key), value)
        return cast(C, value)

    def set(self, key: bytes, value: Value, expires_ms: int = 0) -> None:
        """Replace the key, whatever it was."""
        self.view.set(self.view.replaced(self.database, key), value, expires_ms)

    def update(self, key: bytes, value: bytes) -> None:
        """Change a string that was read. It keeps its time of expiry."""
        entry = self.view.entry(self.database, key)
        self.view.set(entry, value, entry.expires_ms)

    def constant(self, key: bytes) -> bytes | None:
        """A string that never changes under its key, or None. The commit does not require its version."""
        value = self.string(key)
        self.view.entry(self.database, key).is_read = False
        return value

    def delete(self, key: bytes) -> bool:
        """Delete the key. Returns whether it existed."""
        entry = self.view.entry(self.database, key)
        if entry.value is None:
            return False
        self.view.delete(entry)
        return True
