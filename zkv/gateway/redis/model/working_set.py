"""What one run of commands has read and written. Handlers work on it as if all keys were in memory.

A key that is not loaded is taken as absent, so that one run finds most of the keys that it needs. A page that is not
loaded raises `Missing`. In both cases the caller loads the rows, and runs the commands again on a new working set. So a
handler must have no effect outside its working set. After a few repetitions, a run pauses for its loads instead.
"""

from bisect import bisect_left, insort
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from hashlib import blake2b
from itertools import islice
from typing import Any, Final, cast

from zkv.core.shard.atomic_batch import AtomicOperation
from zkv.core.shard.commands import Delete, Put
from zkv.core.shard.large_values.messages import LargeValue
from zkv.documents.meter import each
from zkv.errors import Overloaded
from zkv.gateway.redis.model import rows as r
from zkv.gateway.redis.model.collections import Collection, HashValue, StreamValue, Value
from zkv.gateway.redis.model.database_rights import DatabaseRights
from zkv.gateway.redis.model.hash_field_ttls import earliest
from zkv.gateway.redis.model.key_entry import Entry, KeyRead, KeyState
from zkv.gateway.redis.model.key_names import ALL_NAMES, ListedKey, Names
from zkv.gateway.redis.model.key_scan_cursors import cut_page, keys_needed
from zkv.gateway.redis.model.keyspace_event_rows import EventLog, key_of
from zkv.gateway.redis.model.large_elements import LeafReader, loaded_bytes_max
from zkv.gateway.redis.model.large_strings import CopiedString, LargeString, LargeWrite, Span, String, stored_string
from zkv.gateway.redis.model.missing_rows import Missing, MissingContent, MissingDigest, UnrecordedExpiry, together
from zkv.gateway.redis.model.pages import Leaf
from zkv.gateway.redis.model.row_store import (
    ANY_STRING,
    PagesOfKey,
    Placed,
    RowAddress,
    StoredRow,
    Versions,
    version_of,
)
from zkv.gateway.redis.model.scan_places import KeyPage
from zkv.gateway.redis.model.stored_pages import PageWrites, StoredPages
from zkv.gateway.redis.model.stream_consumers import page_consumers
from zkv.gateway.redis.model.tables import SYSTEM_DATABASE
from zkv.gateway.redis.model.used_rows import UsedRows
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.protocol.replies import ELEMENT_BYTES, RedisError, Reply, above_limit, reply_bytes
from zkv.limits import BATCH_OPERATIONS_MAX, SMALL_WORK_BYTES, TRANSACTION_BYTES_MAX, TRANSACTION_OPERATIONS_MAX

_ENTRY_BYTES: Final = 512  # the memory of a key in a working set, besides its value
_ITEM_BYTES: Final = 48  # the memory of an item of a page, besides its text
# The strings that are copied into the writes; no commit would take more.
_COPIED_BYTES_MAX: Final = TRANSACTION_BYTES_MAX
_SAMPLES_MAX: Final = 5  # the RANDOMKEY commands of one run that share a sample


class WorkingSet:
    """The keys of one run of commands, with their uncommitted changes. `writes` converts the changes to rows.

    Invariants:
    - `required` has the version of each metadata row and cached page that was read, for the commit to check
    - a row that is neither loaded nor cached is taken as absent, and is listed in `guessed`
    - after a limit is exceeded, `writes` raises the error again, so a half-done command is never committed

    `used` has the loaded rows. A row from `used.recent` is added to `used.assumed`. `generation` is 8 random bytes, the
    same in all attempts, from which new values get their generation.
    For `event_flags`, see EventSetting.for_writes.
    """

    _samples = 0
    _sorted_addresses: list[RowAddress] | None = None  # the entries in order, as of the last `scan`

    def __init__(self, used: UsedRows, now_ms: int, generation: bytes, *, event_flags: str = "") -> None:
        self.now_ms = now_ms
        self.events = EventLog(event_flags) if event_flags else None
        # The keys of the present command, as they were before it.
        self.watched_entries: dict[Entry, KeyState] | None = None
        self.hits = 0  # the keys that reading commands have found
        self.misses = 0
        self.guessed: dict[RowAddress, None] = {}  # metadata rows that were taken as absent
        self.required: dict[RowAddress, int] = {}  # the versions on which the result depends
        self.expired: dict[RowAddress, int] = {}  # the rows of expired keys that no write replaces
        self.flushed: list[int] = []  # databases whose stored keys the commit deletes before the writes
        self.left_pages: dict[PagesOfKey, int] = {}  # see Rows.sweep_at
        self.assigned: list[Entry] = []  # the keys of all calls of `set`; scripts count their memory by it
        self.reply_bytes = ELEMENT_BYTES  # of the replies so far, as one array
        self.large_writes: list[LargeWrite] = []  # the commit must add these to the result of `writes`
        self.is_streamed = False  # a reply has a LargeString
        self.has_large_elements = False  # replies can have a LargeElement
        self.copied: list[CopiedString] = []  # the strings of replies that must be copied before the commit
        self._deleted_strings: dict[RowAddress, int] = {}  # of which the run has seen only that they exist
        self._shown_bytes = 0  # of the large strings that were loaded for replies
        self._bytes = 0  # of the values that were read and made
        self._written_keys = 0
        self._counted = 0  # the bytes of values and replies that the budget of the process has
        self._refusal = ""  # the text of the error; an exception's traceback would keep the working set alive
        self._used = used
        self._generation = generation
        self._draws = 0
        self._entries: dict[tuple[int, bytes], Entry] = {}
        self._users: dict[int, dict[DatabaseRights, None]] = {}  # the clients that have opened each database

    def open(self, database: int, rights: DatabaseRights) -> None:
        """Check that a client may read a database, and remember it: `writes` checks its right to write."""
        rights.require_read(database)
        self._users.setdefault(database, {})[rights] = None

    @property
    def row_bytes(self) -> int:
        """The size of the rows that the execution keeps in memory."""
        rows = (*self._used.loaded.values(), *self._used.assumed.values())
        return sum([len(row.value) for row in rows if row is not None])

    @property
    def fields_ms(self) -> int:
        """The time that counts as now for the TTLs of fields. It can be that of an earlier attempt."""
        return earliest(self._used.fields_ms, self.now_ms)

    @property
    def key_count(self) -> int:
        """The number of keys that were used."""
        return len(self._entries)

    def random(self) -> float:
        """Return a number in [0, 1). Each attempt gets the same sequence, and so needs the pages that were loaded."""
        self._draws += 1
        digest = blake2b(b"%d" % self._draws, key=self._generation, digest_size=6).digest()
        return int.from_bytes(digest, "big") / 2**48

    def count_reply(self, reply: Reply) -> None:
        """Count the size of a command's reply. Raises RedisError if the run has exceeded a limit."""
        self.reply_bytes += reply_bytes(reply, limits.REPLY_BYTES_MAX - self.reply_bytes)
        if self.reply_bytes > limits.REPLY_BYTES_MAX:
            raise above_limit("the reply", limits.REPLY_BYTES_MAX)
        if self.reply_bytes > SMALL_WORK_BYTES:
            self._count(0)
        if self._refusal:
            raise RedisError(self._refusal)

    def content(self, string: String) -> bytes:
        """Return the bytes of a string.

        Raises MissingContent if pieces must be loaded, and RedisError above a limit.
        """
        if isinstance(string, bytes):
            return string
        self._count(len(string))
        pieces, loaded = [*string.pieces()], self._used.content
        if missing := [piece for piece in pieces if isinstance(piece, Span) and piece not in loaded]:
            raise MissingContent(missing)
        return b"".join([loaded[piece] if isinstance(piece, Span) else piece for piece in pieces])

    def digest(self, string: String) -> bytes:
        """Return a hash of a string, without holding a large one in memory. Raises MissingDigest."""
        if isinstance(string, bytes):
            return blake2b(string).digest()
        if (parts := tuple(string.parts)) not in self._used.digests:
            raise MissingDigest(string)
        return self._used.digests[parts]

    def shown(self, string: LargeString, *, may_stream: bool, is_copied: bool = False) -> String:
        """Return a large string for a reply: as bytes, or with `may_stream` unloaded once the replies are large.

        Bytes are safer, because another client can replace a key while its string is streamed. With `is_copied`, a
        streamed string is read from a copy, because the commit can delete the original.
        """
        if may_stream and self._shown_bytes + len(string) > limits.LOADED_STRINGS_BYTES:
            self.is_streamed = True
            self.copied += [CopiedString(string.parts)] if is_copied else []
            return self.copied[-1] if is_copied else string
        self._shown_bytes += len(string)
        if self._shown_bytes > limits.REPLY_BYTES_MAX:
            self._refusal = str(above_limit("the reply", limits.REPLY_BYTES_MAX))
        return self.content(string)

    def close(self) -> None:
        """Free the values at once.

        They refer to this working set, and would otherwise wait for a garbage collection.
        """
        for entry in self._entries.values():
            entry.value = entry.stored = None

    def _count(self, size: int) -> None:
        """Add `size` bytes to the memory of this run, and charge them to the budget of the process.

        Above a limit it raises RedisError, which `writes` raises again: a command is then half done.
        """
        self._bytes += size
        if self._bytes > limits.EXECUTION_BYTES_MAX:
            self._refusal = str(too_much_data())
        elif self._bytes + self.reply_bytes > self._counted + SMALL_WORK_BYTES and not self._refusal:
            self._counted = self._bytes + self.reply_bytes
            try:
                self._used.count(self._counted + min(self._bytes, _COPIED_BYTES_MAX))
            except Overloaded as error:
                self._refusal = f"LOADING zkv: {error.what}"
        if self._refusal:
            raise RedisError(self._refusal)

    def entry(self, database: int, key: bytes) -> Entry:
        """Return the entry of a key, whose value is None if the key is absent. Its first use decodes the stored value.

        A collection that has become empty is deleted here.
        """
        entry = self._entries.get((database, key))
        if entry is None:
            entry = self._unread(database, key)
            if database not in self.flushed:
                self._load(entry)
        if isinstance(entry.value, Collection) and entry.value.is_empty:
            self.delete(entry)
        if self.watched_entries is not None and entry not in self.watched_entries:
            self.watched_entries[entry] = entry.state()
        return entry

    def count_lookups(self, database: int, keys: Sequence[bytes]) -> None:
        """Count the hits and misses among the keys of a reading command, as far as it has used them."""
        for key in keys:
            if (entry := self._entries.get((database, key))) is not None:
                self.hits += entry.value is not None
                self.misses += entry.value is None

    def read_of(self, entry: Entry) -> KeyRead:
        """Return the version at which this run has read a key, and its next expiry time, for client tracking."""
        field_ms = entry.value.times.next_ms if type(entry.value) is HashValue else 0
        return KeyRead(self.required.get(entry.address, 0), earliest(entry.expires_ms, field_ms))

    def replaced(self, database: int, key: bytes) -> Entry:
        """Return the entry of a key that is about to be overwritten. The old value is read only if events need it."""
        has_events = self.events is not None and (self.watched_entries is not None or "x" in self.events.flags)
        return self.entry(database, key) if has_events else self._unread(database, key)

    def _unread(self, database: int, key: bytes) -> Entry:
        entry = self._entries.get((database, key))
        if entry is None:
            self._count(_ENTRY_BYTES + 2 * len(key))
            entry = self._entries[database, key] = Entry(RowAddress(database, r.metadata_key(key)))
        return entry

    def set(self, entry: Entry, value: Value, expires_ms: int = 0) -> None:
        """Give the key a value and an expiry time (0: none). A time that has passed deletes the key instead."""
        if value is not entry.value and not (isinstance(value, Collection) and value.origin):
            size = len(value) if isinstance(value, bytes) else value.size
            if size > limits.PIECE_BYTES and isinstance(value, Collection):
                size -= value.unloaded_bytes
            self._count(size - entry.made_bytes)
            entry.made_bytes = size
        self._will_write(entry)
        entry.value, entry.expires_ms = value, expires_ms
        self.assigned.append(entry)
        if expires_ms and expires_ms <= self.now_ms:
            self.delete(entry)

    def delete(self, entry: Entry) -> None:
        """Mark the key as absent for the rest of this run. The commit then deletes its row."""
        self._will_write(entry)
        entry.value, entry.expires_ms = None, 0

    def delete_key(self, database: int, key: bytes) -> bool:
        """Delete a key without reading its value. Returns whether it existed."""
        known = len(self.required)
        entry = self.entry(database, key)
        if entry.value is None:
            return False
        # No command or WATCH may have used it before. A cached string can have expired while its row is still stored.
        if type(entry.value) is bytes and len(self.required) > known and entry.address not in self._used.assumed:
            self._deleted_strings[entry.address] = ANY_STRING
        self.delete(entry)
        return True

    @property
    def deletes_many(self) -> bool:
        """Whether the run has deleted so many unread strings that the commit does not require their versions."""
        return len(self._deleted_strings) >= limits.DELETED_STRINGS_MIN

    def conditions(self) -> Versions:
        """Return what the commit requires. If it deletes many strings, other clients may have overwritten them."""
        return self.required | self._deleted_strings if self.deletes_many else self.required

    def _will_write(self, entry: Entry) -> None:
        """Count a change of a key. Raises RedisError if the commit would certainly have too many keys."""
        self._written_keys += not entry.assignments
        entry.assignments += 1
        if self._written_keys > TRANSACTION_OPERATIONS_MAX:
            what = f"the transaction changes too many keys; the maximum is {TRANSACTION_OPERATIONS_MAX}"
            self._refusal = f"ERR zkv: {what}"
            raise RedisError(self._refusal)

    def flush(self, database: int) -> None:
        """Treat all keys of a database as absent from now on, and note that the commit must delete them."""
        if database not in self.flushed:
            self.flushed.append(database)
        for (number, _), entry in self._entries.items():
            if number == database:
                entry.value, entry.expires_ms, entry.stored = None, 0, None

    def names(self, database: int, wanted: Names) -> dict[bytes, str]:
        """Return the type of each key, with this run's changes. The result has all `wanted` keys, and perhaps others.

        This method, `count_keys`, `some_names` and `scan` raise MissingNames. The commit does not check their results.
        """
        names = {} if database in self.flushed else dict(self._used.names_of(database).kinds(wanted))
        for key in self._used_keys(database):
            if kind := self._kind(database, key):
                names[key] = kind
            else:
                names.pop(key, None)
        return names

    def count_keys(self, database: int) -> int:
        """Return the number of keys in a database as it is after this run's changes.

        In a large database, it adjusts the leaders' count, and so must read the keys that the run has overwritten.
        """
        count = None if database in self.flushed else self._used.names_of(database).count()
        if count is None:
            return len(self.names(database, ALL_NAMES))
        for key in self._used_keys(database):
            row = self._metadata(self._entries[database, key].address)
            count += bool(self._kind(database, key)) - (row is not None and not r.is_marker(row.value))
        return max(count, 0)

    def some_names(self, database: int) -> list[bytes]:
        """Return keys from which RANDOMKEY can pick one: a sample, or all keys if the run picks many."""
        self._samples += 1
        if database not in self.flushed and self._samples <= _SAMPLES_MAX:
            sample, entries = self._used.names_of(database).sample(), self._entries
            if names := [name for name in sample if (database, name) not in entries or self._kind(database, name)]:
                return names
        return [*self.names(database, ALL_NAMES)]

    def scan(self, database: int, cursor: int, wanted: Names, count: int) -> KeyPage:
        """Return about `count` keys from a cursor on, as the database is after this run's changes."""
        loaded = self._used.names_of(database)
        place = loaded.place(cursor, wanted)
        start, needed = wanted.first_from(place.row_key), keys_needed(place, count)
        if start is None:
            return KeyPage(())
        kinds = {} if database in self.flushed else dict(loaded.listed(wanted, start, needed))
        last, added = max(kinds) if len(kinds) == needed else None, 0
        for row_key in self._used_row_keys(database, start):
            if added == needed or (last is not None and row_key > last):
                break
            if (kind := self._kind(database, key_of(row_key))) or row_key in kinds:
                kinds[row_key], added = kind, added + 1
        page = cut_page([ListedKey(*one) for one in sorted(kinds.items())[:needed]], place, wanted, count)
        loaded.returned(page)
        return page

    def _used_keys(self, database: int) -> list[bytes]:
        return [key for number, key in each(self._entries) if number == database]

    def _used_row_keys(self, database: int, start: bytes) -> Iterator[bytes]:
        """The row keys of the keys that the execution has used, in order from `start` on."""
        known = self._sorted_addresses = self._sorted_addresses or []
        for entry in each([*islice(reversed(self._entries.values()), len(self._entries) - len(known))]):
            insort(known, entry.address)
        first, stop = bisect_left(known, RowAddress(database, start)), bisect_left(known, RowAddress(database + 1, b""))
        return (known[at].key for at in each(range(first, stop)))

    def _kind(self, database: int, key: bytes) -> str:
        value = self.entry(database, key).value
        return "" if value is None else value.name if isinstance(value, Collection) else "string"

    def version(self, address: RowAddress) -> int:
        """Return the version of a metadata row or marker, or 0 if there is none or the key has expired.

        The commit will require that the row is unchanged. Can raise UnrecordedExpiry.
        """
        self._deleted_strings.pop(address, None)
        row = self._metadata(address)
        if row is None or address in self.expired:
            return 0
        if r.field_times(row.value).is_due(self.fields_ms):
            raise UnrecordedExpiry(())
        return row.version

    def writes(self) -> list[Placed]:
        """Return the writes of the commit, and put those that need an upload into `large_writes`. Can raise Missing.

        Raises RedisError above a limit, and if a client that has opened a changed database may not write it. The
        executor then separates the commands of different clients.
        """
        if self._refusal:
            raise RedisError(self._refusal)
        for database in self.flushed:
            self._require_write(database, b"")
        if hashes := [one for one in self._entries.values() if type(one.value) is HashValue]:
            together(self._expire_fields, each(hashes))
        writes: list[Placed] = []
        replaced: list[Collection] = []
        copied, expired = 0, [*self.expired] if self.events is not None else ()
        for (database, key), entry in each(self._entries.items()):
            value, stored = entry.value, entry.stored
            if not entry.assignments and not (isinstance(value, Collection) and value.is_changed):
                continue
            if self._users:
                self._require_write(database, key)
            if isinstance(value, Collection) and value.is_empty:  # no page can be read after `_write`
                value = entry.value = None
            if (
                type(value) is bytes
                and not _is_large(database, value)
                and (copied := copied + len(value)) > _COPIED_BYTES_MAX
            ):
                raise above_limit("the change", TRANSACTION_BYTES_MAX)
            self.expired.pop(entry.address, None)
            writes += [(database, operation) for operation in self._write(entry)]
            if stored is not None and value is not stored:
                replaced.append(stored)
        copies = [one.string for one in self.large_writes if one.string.own_row(one.address) is None]
        copies += self.copied
        if copies and sum(map(len, copies)) > limits.COPIED_STRINGS_BYTES_MAX:
            raise above_limit("the change", limits.COPIED_STRINGS_BYTES_MAX)
        if replaced:
            room = max(min(BATCH_OPERATIONS_MAX - len(self.required) - len(writes), limits.DELETED_PAGES_MAX), 0)
            writes += self._old_pages(replaced, room if self.events is None else room // 2)
        if self.events is not None:
            writes += self.events.writes([one for one in expired if one not in self.expired])
        return writes

    def _expire_fields(self, entry: Entry) -> None:
        value = cast(HashValue, entry.value)
        if len(value.lists) > 1 and (entry.assignments or value.is_changed) and not value.is_empty:
            if self.events is not None and value.times.is_due(value.now_ms):
                self.events.add(entry.address, "h", "hexpired")
            value.expire(entry.expires_ms)

    def _old_pages(self, replaced: Sequence[Collection], room: int) -> list[Placed]:
        """Return deletions for the owner rows and at most `room` pages of replaced values.

        It notes the values with pages in `left_pages`, so that the sweeper deletes the rest.
        """
        kept = {one.value.origin for one in self._entries.values() if isinstance(one.value, Collection)}
        writes: list[Placed] = []
        for value in each([one for one in replaced if one.origin not in kept]):
            assert value.origin is not None
            (database, metadata), generation = value.origin
            prefix = r.pages_prefix(metadata, generation)
            names = [(part, name) for part, one in enumerate(value.lists) for name in one.stored_pages()]
            deleted = names[: max(room - len(writes), 0)]
            writes += [(database, Delete(prefix))] if len(generation) > r.GENERATION_BYTES else []  # the owner row
            writes += [(database, Delete(r.page_key(prefix, part, *name[:2]))) for part, name in deleted]
            if names:  # there can also be pages below these, garbage rows and an owner row
                self.left_pages[value.origin] = self.now_ms
        return writes

    def _require_write(self, database: int, key: bytes) -> None:
        for rights in self._users.get(database, ()):
            rights.require_write(database, key)

    def is_known(self, address: RowAddress) -> bool:
        """Whether the row is loaded or cached. A row from the gateway's cache is added to the assumed rows."""
        return self._used.is_known(address)

    def load(self, addresses: Sequence[RowAddress], ahead: Iterable[RowAddress] = ()) -> None:
        """Pause until these rows and those `ahead` are loaded. Raises Missing if the run cannot pause."""
        if self._used.load_now is None:
            raise Missing(addresses, ahead)
        self._used.load_now([*dict.fromkeys((*addresses, *ahead))])

    def _row(self, address: RowAddress) -> StoredRow | None:
        used = self._used
        if not used.is_known(address) and not (used.load_now and used.pause_for_key(address)):
            self.guessed[address] = None
            return None
        return used.assumed[address] if address in used.assumed else used.loaded[address]

    def _metadata(self, address: RowAddress) -> StoredRow | None:
        row = self._row(address)
        self.required[address] = version_of(row)
        if row is not None and r.state_of(row.value, self.now_ms) == r.EXPIRED:
            self.expired[address] = row.version
        return row

    def _load(self, entry: Entry) -> None:
        row = self._metadata(entry.address)
        if row is None or r.is_marker(row.value):
            return
        self._count(len(row.value))
        metadata = r.decode_metadata(row.value, partial(StoredPages, self, entry.address))
        if row.large is not None:
            metadata = metadata._replace(value=stored_string(entry.address, row.large))
        if isinstance(metadata.value, Collection):
            entry.stored, metadata.value.origin = metadata.value, PagesOfKey(entry.address, metadata.generation)
        if entry.address in self.expired:
            return
        entry.value, entry.expires_ms = metadata.value, metadata.expires_ms
        if type(metadata.value) is HashValue and len(metadata.value.lists) > 1:
            metadata.value.now_ms = self.fields_ms
            if self._used.has_full_disk:
                metadata.value.count_expired()

    def page(
        self, address: RowAddress, metadata: RowAddress, decode: Callable[[bytes], Sequence[Any]]
    ) -> Sequence[Any] | None:
        """Decode a loaded or cached page and count its memory, or return None if it has no row.

        The commit will require the version of a page that can be older than the row at `metadata`.
        """
        row = self._row(address)
        if self._used.needs_check(address, metadata):
            self.required[address] = version_of(row)
        if row is None:
            return None
        items = decode(row.value) if row.large is None else self._large_page(address, row.large)
        self._count(len(row.value) + _ITEM_BYTES * len(items))
        return items

    def _large_page(self, address: RowAddress, row: LargeValue) -> list[Any]:
        whole = Span(address, row, 0, row.size)
        if row.size > loaded_bytes_max():
            self.has_large_elements = True
            return cast(list[Any], LeafReader(whole, self.content).value())
        try:
            return r.decode_page(self.content(LargeString([whole])))
        except MissingContent as missing:
            missing.spans += self._used.pages_ahead(address)
            raise

    def _write(self, entry: Entry) -> list[AtomicOperation]:
        value = entry.value
        if value is None:
            return [Delete(entry.address.key)]
        if isinstance(value, bytes) and not _is_large(entry.address.database, value):
            return [self._put(entry, r.encode_string(value, entry.expires_ms))]
        if not isinstance(value, Collection):
            string = LargeString([value]) if isinstance(value, bytes) else value
            header = r.encode_string(b"", entry.expires_ms)
            self.large_writes.append(LargeWrite(entry.address, header, string, r.ttl_ms(header, self.now_ms)))
            return []
        return self._write_collection(entry, value)

    def _write_collection(self, entry: Entry, value: Collection) -> list[AtomicOperation]:
        """Return the writes of a collection: its changed pages, an owner row after a rename, and its metadata row."""
        (database, metadata), origin = entry.address, value.origin
        expires_ms, sweep_ms = entry.expires_ms, 0
        if type(value) is HashValue and len(value.lists) > 1:
            expires_ms, sweep_ms = value.header_ms, value.times.sweep_ms
        elif type(value) is StreamValue:
            page_consumers(value)
        for one in value.lists:
            one.settle()
        leaves = [page for one in value.lists for _, page in one.changed_pages() if isinstance(page, Leaf)]
        sizes = [leaf.size for leaf in leaves]
        self._count(sum(sizes) - sum([leaf.unloaded_bytes for leaf in leaves]))  # they can repeat one large value
        is_moved = origin is not None and origin.metadata != entry.address
        is_usual = origin is not None and len(origin.generation) == r.GENERATION_BYTES and not is_moved
        if origin is None or not ((is_usual and max(sizes, default=0) <= limits.PIECE_BYTES) or value.has_stored_pages):
            generation = blake2b(metadata, key=self._generation, digest_size=r.GENERATION_BYTES).digest()
            is_moved = False
        else:
            generation = r.generation_at(r.pages_prefix(origin.metadata.key, origin.generation), metadata)
        prefix = r.pages_prefix(metadata, generation)
        pages = PageWrites(value, prefix, self._generation)
        for key, content in pages.large:
            self.large_writes.append(LargeWrite(RowAddress(database, key), b"", content, 0))
        if pages.has_garbage:
            sweep_ms = self.now_ms
        elif expires_ms and not all(one.is_inline for one in value.lists):
            sweep_ms = earliest(sweep_ms, expires_ms)
        if sweep_ms:
            self.left_pages[PagesOfKey(entry.address, generation)] = sweep_ms
        owner = [Put(prefix, metadata)] if is_moved else []
        return [*pages.operations, *owner, self._put(entry, r.encode_collection(value, expires_ms, generation))]

    def _put(self, entry: Entry, row: bytes) -> AtomicOperation:
        if len(row) > limits.VALUE_BYTES_MAX + r.HEADER_BYTES and not _is_users_string(entry):
            raise above_limit("the value", limits.VALUE_BYTES_MAX)
        return r.put_metadata(entry.address.key, row, self.now_ms)


def too_much_data() -> RedisError:
    """The error for an execution above EXECUTION_BYTES_MAX."""
    return above_limit("the data of the command or transaction", limits.EXECUTION_BYTES_MAX)


def _is_users_string(entry: Entry) -> bool:
    return isinstance(entry.value, bytes) and entry.address.database != SYSTEM_DATABASE


def _is_large(database: int, string: bytes) -> bool:
    """Whether a string is stored in pieces. Scripts and functions never are."""
    return len(string) + r.HEADER_BYTES > limits.PIECE_BYTES and database != SYSTEM_DATABASE
