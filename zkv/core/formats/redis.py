"""What nodes know of the rows of a Redis database. Tests compare it with `zkv.gateway.redis.model.rows`."""

import re
from collections.abc import Iterable, Mapping, Sequence
from operator import gt
from typing import Final

import msgspec

from zkv.core.formats.layout import Layout, Weight

_DATABASE: Final = re.compile(r"redis-(\d|1[0-5])")
REDIS_CHANNELS: Final = "redis-channels"  # the table through which gateways pass messages
REDIS_KIND_AT: Final = 5  # in a key, after the hash slot
REDIS_METADATA: Final = 104  # the kind "h"
REDIS_PAGE: Final = 112  # the kind "p"
_KEY_OR_PAGE: Final = re.compile(rb"[0-3][0-9a-f]{3}/[hp]")
_COLLECTIONS: Final = b"lhezx"  # the first byte of the metadata row
REDIS_HEADER_BYTES: Final = 9  # of a metadata row: the type and the time of expiry
_GENERATION_AT: Final = 12  # in the metadata row of a collection, after its length
_GENERATION_BYTES: Final = 8  # the slot of the pages follows if it is not that of the metadata row
_WITH_PAGES: Final = (b"\xc4\x08", b"\xc4\x0d")  # these two lengths in msgpack
_NIL: Final = b"\xc0"  # in msgpack
_LISTS_MAX: Final = 4  # of a collection
_ROOT_BYTES: Final = 64  # more than a list needs beside its items when they return to the metadata row
_PAGE_BYTES_MAX: Final = 2**42  # so that no row makes a sum too large for a message
_decode_redis_metadata = msgspec.msgpack.Decoder(tuple[bytes, list[list[msgspec.Raw]], msgspec.Raw]).decode
_decode_redis_directory = msgspec.msgpack.Decoder(list[tuple[msgspec.Raw, msgspec.Raw, int, msgspec.Raw]]).decode
_decode_redis_root = msgspec.msgpack.Decoder(tuple[msgspec.Raw, msgspec.Raw, list[int], msgspec.Raw]).decode


class RedisLayout(Layout):
    """The layout of a Redis database. The pages of a collection are dependents of its metadata row."""

    def __init__(self) -> None:
        super().__init__(has_dependents=True, has_queues=True)

    def is_dependent(self, key: bytes) -> bool:
        return key.startswith(b"p", REDIS_KIND_AT)

    def dependents(self, key: bytes, value: bytes) -> bytes:
        if not _is_redis_collection(key, value):
            return b""
        generation = value[_GENERATION_AT : _GENERATION_AT + value[_GENERATION_AT - 1]]
        slot = generation[_GENERATION_BYTES:] or key[:REDIS_KIND_AT]
        return slot + b"p" + generation[:_GENERATION_BYTES]

    def is_owner(self, key: bytes) -> bool:
        return key == redis_pages_of(key)

    def dependent_bytes(self, key: bytes, value: bytes) -> int:
        return sum([paged for _, paged in _redis_lists(key, value)])

    def is_bookkeeping(self, key: bytes, value: bytes) -> bool:
        return key.startswith(b"v", REDIS_KIND_AT) or self.is_marker(key, value)  # the first: keyspace events

    def is_marker(self, key: bytes, value: bytes) -> bool:
        return len(value) == REDIS_HEADER_BYTES and value[:1] == b"w" and key.startswith(b"h", REDIS_KIND_AT)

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
        roots = sum([root - _ROOT_BYTES for root, paged in lists if paged])
        return Weight(size - bookkeeping - roots, bookkeeping)

    def is_temporary(self, key: bytes) -> bool:
        return key[REDIS_KIND_AT:] == b"r"  # the copy of a popped element


def _is_redis_collection(key: bytes, value: bytes) -> bool:
    is_metadata = key.startswith(b"h", REDIS_KIND_AT) and value[:1] in _COLLECTIONS
    return is_metadata and value.startswith(_WITH_PAGES, _GENERATION_AT - 2)


def _redis_lists(key: bytes, value: bytes) -> list[tuple[int, int]]:
    """Return, for each paged list of a Redis collection, its bytes in the metadata row and those in pages.

    The result is empty if the row is no valid metadata row of a collection.
    """
    if not _is_redis_collection(key, value):
        return []
    try:
        lists = _decode_redis_metadata(memoryview(value)[REDIS_HEADER_BYTES:])[1][:_LISTS_MAX]
        return [(sum(map(len, fields)), min(max(_redis_page_bytes(fields), 0), _PAGE_BYTES_MAX)) for fields in lists]
    except msgspec.DecodeError, RecursionError:  # no gateway has written the row
        return []


def _redis_page_bytes(fields: list[msgspec.Raw]) -> int:
    """Return the bytes in the pages of one paged list, from its fields in the metadata row.

    The fields have the root of a tree, a directory of pages, or the items themselves, which gives 0.
    """
    if len(fields) == 5:
        return sum(_decode_redis_root(fields[4])[2])
    return sum([size for _, _, size, _ in _decode_redis_directory(fields[2])]) if len(fields) == 3 else 0


def is_redis_key(key: bytes, first: bytes) -> bool:
    """Whether a row of a Redis database is the metadata row of a Redis key, and not a marker for an absent one.

    `first` is the first byte of the row's value.
    """
    return key.startswith(b"h", REDIS_KIND_AT) and first != b"w"


def are_redis_metadata(keys: Iterable[bytes], prefix_bytes: int) -> bool:
    """Whether all these rows of a Redis database are metadata rows. Each key has a prefix of this length."""
    kind = slice(prefix_bytes + REDIS_KIND_AT, prefix_bytes + REDIS_KIND_AT + 1)
    return {key[kind] for key in keys} == {b"h"}


def is_redis_key_or_page(key: bytes) -> bool:
    """Whether the key of a row in any table has the form of a Redis metadata row or page."""
    return _KEY_OR_PAGE.match(key) is not None


def as_divisible(rows: Mapping[bytes, bytes]) -> dict[bytes, bytes]:
    """Order the rows of a commit so that `is_divisible` holds for their keys."""
    return {key: rows[key] for key in sorted(rows, reverse=True)}


def is_divisible(keys: Sequence[bytes]) -> bool:
    """Whether a gateway would write these keys of one commit in separate commits if they lay in several shards.

    The gateway says so by descending keys, which nodes of any version accept. It is only a hint for splits by load,
    because the keys of another commit can descend by chance.
    """
    return is_redis_key_or_page(keys[0]) and all(map(gt, keys, keys[1:]))


def is_redis_string(key: bytes, first: bytes) -> bool:
    """Whether a row of a Redis database is the metadata row of a string. `first` is the first byte of its value."""
    return key.startswith(b"h", REDIS_KIND_AT) and first == b"s"


def can_leave_redis_garbage(key: bytes, value: bytes) -> bool:
    """Whether this is the metadata row of a Redis collection with pages, or of a hash with TTLs of fields."""
    lists = _redis_lists(key, value)
    if lists and value[:1] == b"h" and bytes(_decode_redis_metadata(value[REDIS_HEADER_BYTES:])[2]) != _NIL:
        return True
    return any(paged for _, paged in lists)


def redis_pages_of(key: bytes) -> bytes:
    """If this row of a Redis database is a page, return the key prefix of all pages of its value. Otherwise b""."""
    size = REDIS_KIND_AT + 1 + _GENERATION_BYTES
    return key[:size] if key.startswith(b"p", REDIS_KIND_AT) else b""


def after_redis_pages(key: bytes) -> bytes:
    """The lowest key above all pages of the hash slot of a page; b"": the row is no page."""
    return key[:REDIS_KIND_AT] + b"q" if key.startswith(b"p", REDIS_KIND_AT) else b""


def is_same_redis_slot(key: bytes, other: bytes) -> bool:
    """Whether two rows of a Redis database are in the same hash slot."""
    return key[:REDIS_KIND_AT] == other[:REDIS_KIND_AT]


def is_redis_database(table: str) -> bool:
    """Whether the table is a Redis database. Gateways create and drop it as needed, so its quota outlasts it."""
    return _DATABASE.fullmatch(table) is not None
