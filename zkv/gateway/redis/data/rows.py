"""How keys lie in a zkv table, and the encoding of their rows.

A key's head row has its type, its time of expiry and, if it is small, its whole value. Larger collections have a row
for each page. All rows of a key begin with the hash slot of its name, as in Redis Cluster, and the delimiter of the
table. So they are in one shard, together with the rows of all keys that have the same hash tag.

A string above the size of a row is a large value of zkv. Its type and time of expiry are read from the first bytes,
which its header has. A new time of expiry changes only these. A page with a large element is a large value too.

A watched key that does not exist has a marker in place of its head row. Each write of the key replaces or deletes the
marker, so its version shows that the key has not existed since. The marker's time of expiry is for the sweeper only.
"""

from binascii import crc_hqx
from functools import lru_cache
from typing import Any, Final, NamedTuple

import msgspec

from zkv.core.shard.atomic_batch import PutWithTtl
from zkv.core.shard.commands import Put
from zkv.gateway.redis import limits
from zkv.gateway.redis.data.collections import KINDS, Collection, Fetch, Value
from zkv.gateway.redis.data.large_strings import HEADER_BYTES as HEADER_BYTES
from zkv.gateway.redis.data.paged_list import Page, PagedList, item_bytes
from zkv.gateway.redis.replies import RedisError
from zkv.limits import KEY_BYTES_MAX as ROW_KEY_BYTES_MAX
from zkv.limits import TTL_MS_MAX
from zkv.net import machine

SLOTS: Final = 16_384
SLOT_BYTES: Final = 5  # four hexadecimal digits and the delimiter
KEY_BYTES_MAX: Final = ROW_KEY_BYTES_MAX - SLOT_BYTES - 1  # of a key; a command with a longer one is refused
_RECENT_KEYS: Final = 2_000  # whose row keys are not computed again; at most 16 MiB
_STRING: Final = ord("s")
_MARKER: Final = ord("w")
_TYPES: Final = dict(zip(b"lhezx", KINDS, strict=True))
_TYPE_BYTES: Final = {kind: byte for byte, kind in _TYPES.items()}
_LONG_STRING: Final = b"\xc6"  # in msgpack, before a length of 4 bytes
_COPIED_BYTES_MAX: Final = 2**16 - 1  # longer strings have that form
_pack = msgspec.msgpack.Encoder().encode
_unpack = msgspec.msgpack.Decoder().decode


class Head(NamedTuple):
    """A decoded head row. `generation` names the rows of the pages; empty: there are none."""

    value: Value
    expires_ms: int
    generation: bytes


def slot_of(key: bytes) -> int:
    """Return the hash slot of a key: that of its hash tag, the text in the first pair of braces, if it has one."""
    start = key.find(b"{")
    end = key.find(b"}", start + 1) if start >= 0 else -1
    return crc_hqx(key[start + 1 : end] if end > start + 1 else key, 0) % SLOTS


@lru_cache(_RECENT_KEYS)
def head_key(key: bytes) -> bytes:
    """Return the row key of the head of a key. Raises RedisError if the key is too long."""
    if len(key) > KEY_BYTES_MAX:
        raise RedisError(f"ERR the key is larger than {KEY_BYTES_MAX} bytes, the maximum of zkv")
    return b"%04x/h%b" % (slot_of(key), key)


def page_key(key: bytes, generation: bytes, part: int, number: int) -> bytes:
    """Return the row key of a page. `part`: which of the paged lists of the value."""
    return b"%04x/p%b%c%b" % (slot_of(key), generation, part, number.to_bytes(8 if number >> 32 else 4, "big"))


def large_page_number(secret: bytes, place: int) -> int:
    """Return the number of a large page, which is above all counted ones. `secret`: 8 random bytes."""
    return 1 << 62 | (int.from_bytes(secret, "big") + place) % (1 << 62)


def heads_prefix(slot: bytes) -> bytes:
    """Return the prefix of the head rows of a slot. `slot`: the first SLOT_BYTES of a row key."""
    return slot + b"h"


def pages_prefix(slot: bytes, generation: bytes) -> bytes:
    """Return the prefix of the pages of one value."""
    return b"%bp%b" % (slot, generation)


def is_head(row_key: bytes) -> bool:
    """Whether this is the row key of a head row or a marker."""
    return row_key.startswith(b"h", SLOT_BYTES)


def generation_of_page(row_key: bytes) -> bytes | None:
    """Return the generation in the row key of a page; None for a head row."""
    return row_key[SLOT_BYTES + 1 : SLOT_BYTES + 9] if row_key[SLOT_BYTES : SLOT_BYTES + 1] == b"p" else None


def generation_of(row: bytes) -> bytes:
    """Return the generation of the pages that a head row names; empty for a string or a marker."""
    generation: bytes = b"" if row[0] not in _TYPES else _unpack(row[HEADER_BYTES:])[0]
    return generation


def name_of(row_key: bytes, row: bytes, at_ms: int) -> tuple[bytes, str] | None:
    """Return the key and the name of its type, if this is the head row of a key that exists at that time."""
    if not is_head(row_key) or is_marker(row) or has_expired(row, at_ms):
        return None
    return row_key[SLOT_BYTES + 1 :], "string" if row[0] == _STRING else _TYPES[row[0]].name


def now_ms() -> int:
    """Return the time that times of expiry are compared with: in ms since the epoch."""
    return int(machine.wall_s() * 1_000)


def has_expired(row: bytes, at_ms: int) -> bool:
    """Whether a head row has expired. The cluster deletes it later, and much later after an outage or a restore."""
    return 0 < expiry_of(row) <= at_ms


def expiry_of(row: bytes) -> int:
    """Return the expiry time of a head row, in ms since the epoch; 0: it has none."""
    return int.from_bytes(row[1:HEADER_BYTES], "big")


def encode_marker(expires_ms: int) -> bytes:
    """Return the marker of a watched key that does not exist."""
    return b"w" + expires_ms.to_bytes(8, "big")


def is_marker(row: bytes) -> bool:
    """Whether a head row is a marker."""
    return row[0] == _MARKER


def encode_string(value: bytes, expires_ms: int = 0) -> bytes:
    """Return the head row of a string. `expires_ms`: since the epoch; 0: never."""
    return b"s" + expires_ms.to_bytes(8, "big") + value


def put_head(row_key: bytes, row: bytes, at_ms: int) -> Put | PutWithTtl:
    """Return the write of a head row at this time. The cluster deletes the row after its key has expired."""
    left_ms = ttl_ms(row, at_ms)
    return PutWithTtl(row_key, row, left_ms) if left_ms else Put(row_key, row)


def ttl_ms(row: bytes, at_ms: int) -> int:
    """Return the TTL of a head row that is written at this time; 0: none."""
    expires_ms = expiry_of(row)
    return expires_ms and min(max(expires_ms - at_ms, 1), TTL_MS_MAX)


def is_string(row: bytes) -> bool:
    """Whether a head row is that of a string. Its value follows after HEADER_BYTES."""
    return row[0] == _STRING


def decode_head(row: bytes, fetch: Fetch) -> Head:
    """Decode a head row that is no marker. `fetch` returns the items of a page that has a row of its own."""
    expires_ms = expiry_of(row)
    if row[0] == _STRING:
        return Head(row[HEADER_BYTES:], expires_ms, b"")
    kind = _TYPES[row[0]]
    generation, lists, extra = _unpack(row[HEADER_BYTES:])
    decoded = [_decode_list(one, part, fetch, kind.keys[part]) for part, one in enumerate(lists)]
    return Head(kind(decoded, extra), expires_ms, generation)


def encode_collection(value: Collection, expires_ms: int, generation: bytes) -> bytes:
    """Return the head row of a collection."""
    lists = [_encode_list(one) for one in value.lists]
    return (
        _TYPE_BYTES[type(value)].to_bytes(1, "big")
        + expires_ms.to_bytes(8, "big")
        + _pack((generation, lists, value.extra))
    )


def is_inline(value: PagedList[Any]) -> bool:
    """Whether the head row has all items: there is at most one page, and it is small."""
    return not value.pages or (len(value.pages) == 1 and value.pages[0].size <= limits.PAGE_BYTES)


def encode_page(items: list[Any]) -> bytes:
    """Return the row of a page."""
    return _pack(items)


def encode_in_parts(value: object) -> list[bytes]:
    """As `encode_page`, but each large string is a part of its own, and is not copied."""
    if isinstance(value, bytes) and len(value) > _COPIED_BYTES_MAX:
        return [_LONG_STRING + len(value).to_bytes(4, "big"), value]
    if not isinstance(value, list | tuple) or item_bytes(value) <= _COPIED_BYTES_MAX:
        return [_pack(value)]
    head = _pack([None] * len(value))[: -len(value)]
    return [head, *[part for one in value for part in encode_in_parts(one)]]


def decode_page(row: bytes) -> list[Any]:
    """Decode the row of a page."""
    items: list[Any] = _unpack(row)
    return [tuple(item) if isinstance(item, list) else item for item in items]


def _encode_list(value: PagedList[Any]) -> tuple[object, ...]:
    if is_inline(value):
        return value.next_number, value.items(value.pages[0]) if value.pages else []
    return value.next_number, None, [(page.number, page.count, page.size, page.first) for page in value.pages]


def _decode_list(stored: list[Any], part: int, fetch: Fetch, key: Any) -> PagedList[Any]:
    next_number, inline, *directory = stored
    if inline is None:
        pages: list[Page[Any]] = [  # calling `Page[Any]` would take three times as long
            Page(number, None, count, size, tuple(first) if isinstance(first, list) else first)
            for number, count, size, first in directory[0]
        ]
        return PagedList(pages, next_number, lambda number: fetch(part, number), key)
    result: PagedList[Any] = PagedList([], next_number, lambda number: fetch(part, number), key)
    if inline:
        result.begin_with([tuple(item) if isinstance(item, list) else item for item in inline])
    return result
