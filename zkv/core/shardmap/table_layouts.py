"""What quotas must know of the tables of gateways, documents and queues. Tests compare it with their key layouts."""

import re
from typing import Final, NamedTuple

import msgspec

from zkv.core.staged_names import final_name

_REDIS_DATABASE: Final = re.compile(r"redis-(\d|1[0-5])")
_NEVER_EVICTED: Final = {
    "documents": "documents and their index entries",
    "http-requests": "the outcomes of requests with an Idempotency-Key",
    "redis-16": "Redis's scripts and functions",
    "redis-channels": "the addresses of gateways",
}
_GATEWAY_ROWS: Final[dict[str, tuple[bytes, ...]]] = {
    "documents": (b"gateways/",),
    "gateway-settings": (b"cluster/", b"sentinel/", b"status/", b"sweeper/", b"used/"),
    "redis-16": (b"flushes/",),
}
_REDIS_KIND_AT: Final = 5  # in a key, after the hash slot
_REDIS_KEY_OR_PAGE: Final = re.compile(rb"[0-3][0-9a-f]{3}/[hp]")
_REDIS_COLLECTIONS: Final = b"lhezx"  # the first byte of the metadata row
REDIS_HEADER_BYTES: Final = 9  # of a metadata row: the type and the time of expiry
_REDIS_GENERATION_AT: Final = 12  # in the metadata row of a collection, after its length
_REDIS_GENERATION_BYTES: Final = 8  # the slot of the pages follows if it is not that of the metadata row
_REDIS_WITH_PAGES: Final = (b"\xc4\x08", b"\xc4\x0d")  # these two lengths in msgpack
_NIL: Final = b"\xc0"  # in msgpack
_REDIS_LISTS_MAX: Final = 4  # of a collection
_REDIS_ROOT_BYTES: Final = 64  # more than a list needs beside its items when they return to the metadata row
_PAGE_BYTES_MAX: Final = 2**42  # so that no row makes a sum too large for a message
_DOCUMENT_DATA: Final = re.compile(rb"[0-9a-f]{16,17}/(?:[diu]|o(?!\xff{3}))")  # not the pieces of sessions
_DOCUMENT_SESSION: Final = re.compile(rb"[0-9a-f]{16}!?[0-9a-f]?/s")

_COLLECTION_NAMES: Final = b"catalogue/n"
_COLLECTION_BYTES: Final = 1_024  # about the size of the rows of an empty collection
_QUEUE_BOOKKEEPING: Final = re.compile(rb"[^/]+/(?:clock|version|waiters|waiter/\d+|held/[0-9a-f]{24}/lease)")
_QUEUE_COUNTER_BYTES: Final = 20  # the longest value of these rows
_QUEUE_RECORD_KEY: Final = re.compile(rb"[^/]+/(?:ready|timed|held|dead)/")
_QUEUE_RECORD: Final = re.compile(rb"[\x91-\x94]\xb8[0-9a-f]{24}")  # in msgpack, it begins with the id of the job
_QUEUE_RECORD_BYTES: Final = 8_192  # more than any record has with its key
_decode_redis_metadata = msgspec.msgpack.Decoder(tuple[bytes, list[list[msgspec.Raw]], msgspec.Raw]).decode
_decode_redis_directory = msgspec.msgpack.Decoder(list[tuple[msgspec.Raw, msgspec.Raw, int, msgspec.Raw]]).decode
_decode_redis_root = msgspec.msgpack.Decoder(tuple[msgspec.Raw, msgspec.Raw, list[int], msgspec.Raw]).decode


class Weight(NamedTuple):
    """What a row counts for in a full table, where `data` must not grow, and `bookkeeping` only up to a limit."""

    data: int = 0
    bookkeeping: int = 0


class Layout:
    """Tells quotas what the rows of a table mean. In this base class, each row is data and stands alone.

    The subclasses know the tables of the Redis gateway, of documents and of queues. There, some rows are dependents,
    which are part of another row's value. Others are bookkeeping, which even a full table must accept.

    `has_queues`: workers move rows or elements before they delete them. `gateway_rows`: see `is_of_gateway`.
    """

    def __init__(
        self, gateway_rows: tuple[bytes, ...] = (), *, has_dependents: bool = False, has_queues: bool = False
    ) -> None:
        self.has_dependents = has_dependents
        self.has_queues = has_queues
        self._gateway_rows = gateway_rows

    def is_of_gateway(self, key: bytes) -> bool:
        """Whether a gateway must write the row in order to serve, or to drop tables. Such rows are few."""
        return key.startswith(self._gateway_rows)

    def is_dependent(self, key: bytes) -> bool:
        """Whether the row is a part of another one's value. It counts in that row, and is evicted only after it."""
        return False

    def dependents(self, key: bytes, value: bytes) -> bytes:
        """Return the key prefix of the rows that hold parts of this row's value, or b"" if there are none.

        No later value has the same prefix. Of a large value, `value` has only the first bytes. If a row has the prefix
        as its key, the dependents have been renamed, and its value is the key of the row that has got them.
        """
        return b""

    def is_owner(self, key: bytes) -> bool:
        """Whether the key is that of an owner row: it equals the prefix of renamed dependents (see `dependents`)."""
        return False

    def dependent_bytes(self, key: bytes, value: bytes) -> int:
        """The size of this row's dependents, as the row records it. They can be in other shards."""
        return 0

    def is_bookkeeping(self, key: bytes, value: bytes) -> bool:
        """Whether reads or deletions need to write this row, so that a full table accepts it."""
        return False

    def is_large_bookkeeping(self, key: bytes) -> bool:
        """Whether a large value with this key is bookkeeping, which weighs nothing."""
        return False

    def precedes_deletion(self, key: bytes, value: bytes) -> bool:
        """Whether the row is bookkeeping that a deletion must store before its own batch."""
        return False

    def is_marker(self, key: bytes, value: bytes) -> bool:
        """Whether the row only stands for an absent one, until a gateway deletes it. It is not evicted."""
        return False

    def is_record(self, key: bytes, value: bytes) -> bool:
        """Whether the row is the state of a job, which workers must move until they can delete the job."""
        return False

    def weight(self, key: bytes, value: bytes) -> Weight:
        """Return the bytes that a row counts as data and as bookkeeping in a full table. Not for large values."""
        return Weight() if self.is_of_gateway(key) else Weight(len(key) + len(value))

    def is_temporary(self, key: bytes) -> bool:
        """Whether pieces uploaded for this key are a temporary copy that a deletion needs.

        A full table does not count them unless a row names them.
        """
        return False


class _RedisLayout(Layout):
    def is_dependent(self, key: bytes) -> bool:
        return key.startswith(b"p", _REDIS_KIND_AT)

    def dependents(self, key: bytes, value: bytes) -> bytes:
        if not _is_redis_collection(key, value):
            return b""
        generation = value[_REDIS_GENERATION_AT : _REDIS_GENERATION_AT + value[_REDIS_GENERATION_AT - 1]]
        slot = generation[_REDIS_GENERATION_BYTES:] or key[:_REDIS_KIND_AT]
        return slot + b"p" + generation[:_REDIS_GENERATION_BYTES]

    def is_owner(self, key: bytes) -> bool:
        return key == redis_pages_of(key)

    def dependent_bytes(self, key: bytes, value: bytes) -> int:
        return sum([paged for _, paged in _redis_lists(key, value)])

    def is_bookkeeping(self, key: bytes, value: bytes) -> bool:
        return key.startswith(b"v", _REDIS_KIND_AT) or self.is_marker(key, value)  # the first: keyspace events

    def is_marker(self, key: bytes, value: bytes) -> bool:
        return len(value) == REDIS_HEADER_BYTES and value[:1] == b"w" and key.startswith(b"h", _REDIS_KIND_AT)

    def weight(self, key: bytes, value: bytes) -> Weight:
        """Weigh a Redis row. Keyspace events weigh nothing, because each commit replaces those of its slot.

        Of a stream, only the entries are data: consumers must write the rest in order to read it. The root
        of a paged list has a fixed weight, because the removal of an item can enlarge it.
        """
        if self.is_marker(key, value):
            return Weight(bookkeeping=len(key) + len(value))
        if self.is_dependent(key) or self.is_bookkeeping(key, value):
            return Weight()
        lists = _redis_lists(key, value)
        size = len(key) + len(value) + sum([paged for _, paged in lists])
        bookkeeping = 0
        if lists and value[:1] == b"x":
            bookkeeping, lists = size - len(key) - sum(lists[0]), lists[:1]
        roots = sum([root - _REDIS_ROOT_BYTES for root, paged in lists if paged])
        return Weight(size - bookkeeping - roots, bookkeeping)

    def is_temporary(self, key: bytes) -> bool:
        return key[_REDIS_KIND_AT:] == b"r"  # the copy of a popped element


def _is_redis_collection(key: bytes, value: bytes) -> bool:
    is_metadata = key.startswith(b"h", _REDIS_KIND_AT) and value[:1] in _REDIS_COLLECTIONS
    return is_metadata and value.startswith(_REDIS_WITH_PAGES, _REDIS_GENERATION_AT - 2)


def _redis_lists(key: bytes, value: bytes) -> list[tuple[int, int]]:
    """Return, for each paged list of a Redis collection, its bytes in the metadata row and those in pages.

    The result is empty if the row is no valid metadata row of a collection.
    """
    if not _is_redis_collection(key, value):
        return []
    try:
        lists = _decode_redis_metadata(memoryview(value)[REDIS_HEADER_BYTES:])[1][:_REDIS_LISTS_MAX]
        return [(sum(map(len, fields)), min(max(_redis_page_bytes(fields), 0), _PAGE_BYTES_MAX)) for fields in lists]
    except (msgspec.DecodeError, RecursionError):  # no gateway has written the row
        return []


def _redis_page_bytes(fields: list[msgspec.Raw]) -> int:
    """Return the bytes in the pages of one paged list, from its fields in the metadata row.

    The fields have the root of a tree, a directory of pages, or the items themselves, which gives 0.
    """
    if len(fields) == 5:
        return sum(_decode_redis_root(fields[4])[2])
    return sum([size for _, _, size, _ in _decode_redis_directory(fields[2])]) if len(fields) == 3 else 0


class _DocumentLayout(Layout):
    def is_bookkeeping(self, key: bytes, value: bytes) -> bool:
        return _DOCUMENT_DATA.match(key) is None

    def is_large_bookkeeping(self, key: bytes) -> bool:
        return _DOCUMENT_SESSION.match(key) is not None

    def precedes_deletion(self, key: bytes, value: bytes) -> bool:
        """Whether the row is the placeholder of a session whose commit only deletes documents. It is empty then."""
        return not value and _DOCUMENT_SESSION.match(key) is not None

    def weight(self, key: bytes, value: bytes) -> Weight:
        """Weigh a document row. Of the bookkeeping, only the names of collections count.

        The other bookkeeping rows need no limit: they expire, or each collection has only a few.
        """
        if key.startswith(_COLLECTION_NAMES):
            return Weight(bookkeeping=_COLLECTION_BYTES)
        return Weight() if self.is_bookkeeping(key, value) else super().weight(key, value)


class _QueueLayout(Layout):
    def is_bookkeeping(self, key: bytes, value: bytes) -> bool:
        return len(value) <= _QUEUE_COUNTER_BYTES and _QUEUE_BOOKKEEPING.fullmatch(key) is not None

    def is_record(self, key: bytes, value: bytes) -> bool:
        is_small = len(key) + len(value) <= _QUEUE_RECORD_BYTES
        return is_small and _QUEUE_RECORD.match(value) is not None and _QUEUE_RECORD_KEY.match(key) is not None

    def weight(self, key: bytes, value: bytes) -> Weight:
        """Weigh a queue row.

        All job records weigh the same, so in a full table jobs can change state but not be added.
        """
        if self.is_record(key, value):
            return Weight(_QUEUE_RECORD_BYTES)
        size = len(key) + len(value)
        return Weight(bookkeeping=size) if self.is_bookkeeping(key, value) else Weight(size)


def layout_of(table: str, delimiter: bytes = b"") -> Layout:
    """Return the layout that tells quotas what the table's rows mean.

    Redis databases and documents are known by the table's name, and queues by the delimiter "/". All other tables get
    the base class.
    """
    if is_redis_database(table):
        return _RedisLayout(has_dependents=True, has_queues=True)
    if table == "documents":
        return _DocumentLayout(_GATEWAY_ROWS[table])
    if table in _GATEWAY_ROWS:
        return Layout(_GATEWAY_ROWS[table])
    return _QueueLayout(has_queues=True) if delimiter == b"/" else Layout()


def is_redis_key(key: bytes, first: bytes) -> bool:
    """Whether a row of a Redis database is the metadata row of a Redis key, and not a marker for an absent one.

    `first` is the first byte of the row's value.
    """
    return key.startswith(b"h", _REDIS_KIND_AT) and first != b"w"


def is_redis_key_or_page(key: bytes) -> bool:
    """Whether the key of a row in any table has the form of a Redis metadata row or page."""
    return _REDIS_KEY_OR_PAGE.match(key) is not None


def is_redis_string(key: bytes, first: bytes) -> bool:
    """Whether a row of a Redis database is the metadata row of a string. `first` is the first byte of its value."""
    return key.startswith(b"h", _REDIS_KIND_AT) and first == b"s"


def can_leave_redis_garbage(key: bytes, value: bytes) -> bool:
    """Whether this is the metadata row of a Redis collection with pages, or of a hash with TTLs of fields."""
    lists = _redis_lists(key, value)
    if lists and value[:1] == b"h" and bytes(_decode_redis_metadata(value[REDIS_HEADER_BYTES:])[2]) != _NIL:
        return True
    return any(paged for _, paged in lists)


def redis_pages_of(key: bytes) -> bytes:
    """If this row of a Redis database is a page, return the key prefix of all pages of its value. Otherwise b""."""
    size = _REDIS_KIND_AT + 1 + _REDIS_GENERATION_BYTES
    return key[:size] if key.startswith(b"p", _REDIS_KIND_AT) else b""


def after_redis_pages(key: bytes) -> bytes:
    """The lowest key above all pages of the hash slot of a page; b"": the row is no page."""
    return key[:_REDIS_KIND_AT] + b"q" if key.startswith(b"p", _REDIS_KIND_AT) else b""


def is_same_redis_slot(key: bytes, other: bytes) -> bool:
    """Whether two rows of a Redis database are in the same hash slot."""
    return key[:_REDIS_KIND_AT] == other[:_REDIS_KIND_AT]


def is_redis_database(table: str) -> bool:
    """Whether the table is a Redis database. Gateways create and drop it as needed, so its quota outlasts it."""
    return _REDIS_DATABASE.fullmatch(table) is not None


def is_of_gateways(table: str) -> bool:
    """Whether gateways or document clients keep rows of their own layout in the table with this name."""
    name = final_name(table)
    return name in _NEVER_EVICTED or name == "gateway-settings" or is_redis_database(name)


def never_evicted(table: str, delimiter: bytes = b"") -> str:
    """Return why rows of this table must not be evicted, as a phrase for an error, or "" if they may be."""
    can_have_queues = delimiter == b"/" and not is_redis_database(table)
    return _NEVER_EVICTED.get(table, 'the delimiter "/", and so can have work queues' if can_have_queues else "")
