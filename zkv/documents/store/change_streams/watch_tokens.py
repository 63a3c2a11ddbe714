"""The token of a watcher: where it continues, as a short text for a URL.

A token is not signed, so anyone can make one. That is safe because it has only positions. The catalogue says which keys
a watcher reads, and the token's hash of their prefix is only compared. The checksum tells a damaged token, or that of
another collection or tenant. A token has no key of another collection.

A border inside a bucket has an id or indexed values. A place with such a border is encrypted.
"""

from base64 import urlsafe_b64decode, urlsafe_b64encode
from hashlib import blake2b
from itertools import pairwise
from typing import Annotated, Final, NamedTuple

import msgspec
from msgspec import Meta

from zkv.core.client.changefeeds.cursor import RangePosition, decode_cursor, encode_cursor
from zkv.core.shard.changefeed.records import position_of
from zkv.core.shard.key_layout import VERSION_BYTES
from zkv.core.shardmap.partitioner import after_prefix
from zkv.documents.errors import InvalidWatchToken
from zkv.documents.store.change_streams.resume_tokens import ResumeToken, end_of_bucket
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.keys import SLASH
from zkv.documents.store.layout.token_cipher import decrypted, encrypted

_HASH_BYTES: Final = 6
_TEXT_MAX: Final = 256 * 1024  # characters; a collection needs about 30 for each of its shards
_FUTURE_IDS: Final = (b"0", b"g")  # after the prefix of its site, an id has hexadecimal digits
_PURPOSE: Final = b"watch"
_Number = Annotated[int, Meta(ge=0, le=2**63 - 1)]


class _Range(NamedTuple):
    start: bytes
    version: _Number
    key: Annotated[bytes, Meta(max_length=4)]


class Place(NamedTuple):
    """The content of a token. `subject` is the hash of the prefix, which all keys in `ranges` leave out.

    While the collection does not exist, `loss` is the version of the row about the last one with its name, or 0. The
    prefix is then that of its site: what the id of a new collection begins with.
    """

    subject: bytes
    loss: _Number | None
    table: _Number
    time: _Number
    passed: _Number
    ranges: Annotated[tuple[_Range, ...], Meta(min_length=1)]

    def is_of(self, prefix: bytes) -> bool:
        """Whether this is a place in the changes with this prefix."""
        return self.subject == _hash(prefix)

    @property
    def secret_borders(self) -> set[bytes]:
        """The borders inside buckets."""
        return {one.start for one in self.ranges if one.start.partition(SLASH)[2]}

    def cursor(self, prefix: bytes) -> str:
        """Return the cursor for the keys with this prefix."""
        starts = [b"", *[prefix + one.start for one in self.ranges[1:]]]
        positions = [position_of(one.version, one.key and prefix + one.key) for one in self.ranges]
        return encode_cursor(self.table, map(RangePosition, starts, [*starts[1:], b""], positions))


_PLACES: Final = msgspec.msgpack.Decoder(Place)
_CONTENTS: Final[msgspec.msgpack.Decoder[Place | bytes]] = msgspec.msgpack.Decoder(Place | bytes)


def place_of(token: ResumeToken, loss: int | None = None) -> Place:
    """Reduce the token of a merge by time to what concerns the keys with its prefix."""
    prefix, (table, ranges) = token.prefix, decode_cursor(token.cursor)
    low, high = (prefix, after_prefix(prefix)) if loss is None else [prefix + one for one in _FUTURE_IDS]
    own: dict[bytes, _Range] = {}
    for one in ranges:
        if one.start < high and (not one.end or low < one.end):
            start = one.start.removeprefix(prefix) if own else b""
            if loss is not None:  # a border inside another collection does not divide a future one
                start = start.partition(SLASH)[0]
            own[start] = _Range(start, *_own_position(one.position, prefix))
    return Place(_hash(prefix), loss, table, token.time, token.passed, tuple(own.values()))


def _own_position(position: bytes, prefix: bytes) -> tuple[int, bytes]:
    version, key = int.from_bytes(position[:VERSION_BYTES]), end_of_bucket(position)[VERSION_BYTES:]
    if key.startswith(prefix):
        return version, key.removeprefix(prefix)
    return version + (key > prefix), b""


def write_token(namespace: Namespace, place: Place, uuid: bytes) -> str:
    """Return the token for this place in the changes of the collection with this `uuid`; b"" if it is absent."""
    content = msgspec.msgpack.encode(place)
    if place.secret_borders:
        assert uuid
        content = msgspec.msgpack.encode(encrypted(content, uuid, _PURPOSE))
    return _text(namespace, content)


def read_token(namespace: Namespace, token: object) -> Place | bytes:
    """Return the place that `write_token` was given, or the bytes for `decrypted_place`. Raises InvalidWatchToken."""
    if not isinstance(token, str):
        raise InvalidWatchToken(f"the token of a watcher must be a str or None, not {type(token).__name__}")
    try:
        content = urlsafe_b64decode(token[:_TEXT_MAX] + "==")[_HASH_BYTES:]
        place = _CONTENTS.decode(content) if _text(namespace, content) == token else None
    except ValueError:
        place = None
    ranges = place.ranges if isinstance(place, Place) else ()
    if place is None or any(one.start >= other.start for one, other in pairwise(ranges)):
        raise InvalidWatchToken("the token is damaged, or belongs to another collection or tenant")
    return place


def decrypted_place(content: bytes, uuid: bytes) -> Place | None:
    """Return the place in the bytes from `read_token`, or None unless the collection with this `uuid` has it."""
    try:
        return _PLACES.decode(decrypted(content, uuid, _PURPOSE))
    except ValueError:
        return None


def _text(namespace: Namespace, content: bytes) -> str:
    checksum = _hash(repr(tuple(namespace)).encode() + content)
    return urlsafe_b64encode(checksum + content).decode().rstrip("=")


def _hash(content: bytes) -> bytes:
    return blake2b(content, digest_size=_HASH_BYTES).digest()
