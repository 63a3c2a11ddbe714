"""What quotas must know of the tables of the gateways and of documents. Tests compare it with their key layouts."""

import re
from typing import Final

import msgspec

_REDIS_DATABASE: Final = re.compile(r"redis-(\d|1[0-5])")
_NEVER_EVICTED: Final = {
    "documents": "documents and their index entries",
    "http-requests": "the outcomes of requests with an Idempotency-Key",
    "redis-16": "Redis's scripts and functions",
    "redis-channels": "the addresses of gateways",
}
_REDIS_KIND_AT: Final = 5  # in a key, after the hash slot
_REDIS_COLLECTIONS: Final = b"lhezx"  # the first byte of the head row
_REDIS_HEADER_BYTES: Final = 9  # of a head row: the type and the time of expiry
_REDIS_GENERATION_AT: Final = 12  # in the head row of a collection, after its length
_REDIS_GENERATION_BYTES: Final = 8  # the slot of the pages follows if it is not that of the head row
_REDIS_WITH_PAGES: Final = (b"\xc4\x08", b"\xc4\x0d")  # these two lengths in msgpack
_DEPENDENT_BYTES_MAX: Final = 2**42  # so that no row makes a sum too large for a message
_DOCUMENT_DATA: Final = re.compile(rb"[0-9a-f]{16,17}/(?:[diu]|o(?!\xff{3}))")  # not the pieces of sessions

_decode_redis_head = msgspec.msgpack.Decoder(tuple[bytes, list[list[msgspec.Raw]], msgspec.Raw]).decode
_decode_redis_directory = msgspec.msgpack.Decoder(list[tuple[msgspec.Raw, msgspec.Raw, int, msgspec.Raw]]).decode
_decode_redis_root = msgspec.msgpack.Decoder(tuple[msgspec.Raw, msgspec.Raw, list[int], msgspec.Raw]).decode


class Layout:
    """The rows of a table. In this class, each row stands for itself."""

    def __init__(self, *, has_dependents: bool = False) -> None:
        self.has_dependents = has_dependents

    def is_dependent(self, key: bytes) -> bool:
        """Whether the row is a part of another one's value. It counts in that row, and is evicted only after it."""
        return False

    def dependents(self, key: bytes, value: bytes) -> bytes:
        """The prefix of the keys of this row's dependents; b"": it has none. No later value has the same prefix.

        `value`: of a large value, only its first bytes. If a row has the prefix as its key, the dependents have been
        renamed, and its value is the key of the row that has got them.
        """
        return b""

    def dependent_bytes(self, key: bytes, value: bytes) -> int:
        """The size of this row's dependents, as the row records it. They can be in other shards."""
        return 0

    def is_bookkeeping(self, key: bytes, value: bytes) -> bool:
        """Whether reads or deletions need to write this row, so that a full table accepts it."""
        return False

    def is_temporary(self, key: bytes) -> bool:
        """Whether deletions need to upload pieces for this key, which no row will name."""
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

    def dependent_bytes(self, key: bytes, value: bytes) -> int:
        if not _is_redis_collection(key, value):
            return 0
        try:
            lists = _decode_redis_head(memoryview(value)[_REDIS_HEADER_BYTES:])[1]
            return min(max(sum(map(_redis_page_bytes, lists)), 0), _DEPENDENT_BYTES_MAX)
        except (msgspec.DecodeError, RecursionError):  # no gateway has written the row
            return 0

    def is_bookkeeping(self, key: bytes, value: bytes) -> bool:
        if key.startswith(b"v", _REDIS_KIND_AT):  # keyspace events
            return True
        return key.startswith(b"h", _REDIS_KIND_AT) and len(value) == 9 and value[:1] == b"w"  # of a watched key

    def is_temporary(self, key: bytes) -> bool:
        return key[_REDIS_KIND_AT:] == b"r"  # the copy of a popped element


def _is_redis_collection(key: bytes, value: bytes) -> bool:
    is_head = key.startswith(b"h", _REDIS_KIND_AT) and value[:1] in _REDIS_COLLECTIONS
    return is_head and value.startswith(_REDIS_WITH_PAGES, _REDIS_GENERATION_AT - 2)


def _redis_page_bytes(paged_list: list[msgspec.Raw]) -> int:
    """A head row has the root of a tree, a directory of pages, or the items themselves."""
    if len(paged_list) == 5:
        return sum(_decode_redis_root(paged_list[4])[2])
    return sum([size for _, _, size, _ in _decode_redis_directory(paged_list[2])]) if len(paged_list) == 3 else 0


class _DocumentLayout(Layout):
    def is_bookkeeping(self, key: bytes, value: bytes) -> bool:
        return _DOCUMENT_DATA.match(key) is None


def layout_of(table: str) -> Layout:
    """The layout of the table with this name."""
    if is_redis_database(table):
        return _RedisLayout(has_dependents=True)
    return _DocumentLayout() if table == "documents" else Layout()


def is_redis_key(key: bytes, first: bytes) -> bool:
    """Whether a row of a Redis database is that of a key. `first`: the first byte of its value."""
    return key.startswith(b"h", _REDIS_KIND_AT) and first != b"w"


def redis_pages_of(key: bytes) -> bytes:
    """The prefix of the pages to which a row of a Redis database belongs; b"": it is no dependent."""
    size = _REDIS_KIND_AT + 1 + _REDIS_GENERATION_BYTES
    return key[:size] if key.startswith(b"p", _REDIS_KIND_AT) else b""


def is_same_redis_slot(key: bytes, other: bytes) -> bool:
    """Whether two rows of a Redis database are in the same hash slot."""
    return key[:_REDIS_KIND_AT] == other[:_REDIS_KIND_AT]


def is_redis_database(table: str) -> bool:
    """Whether a gateway creates and drops the table as needed. So its quota does not depend on its existence."""
    return _REDIS_DATABASE.fullmatch(table) is not None


def is_of_gateways(table: str) -> bool:
    """Whether gateways or document clients keep rows of their own layout in the table with this name."""
    return table in _NEVER_EVICTED or table == "gateway-settings" or is_redis_database(table)


def never_evicted(table: str, delimiter: bytes = b"") -> str:
    """What the table with this delimiter has that must not be evicted, or ""."""
    can_have_queues = delimiter == b"/" and not is_redis_database(table)
    return _NEVER_EVICTED.get(table, 'the delimiter "/", and so can have work queues' if can_have_queues else "")
