"""The payload of DUMP and RESTORE: a value in the format of Redis's own snapshots, a version and a checksum."""

from collections.abc import Iterator
from contextlib import contextmanager
from math import inf
from typing import Final

from zkv.gateway.redis.model.collections import Collection, Value
from zkv.gateway.redis.model.rdb import values as v
from zkv.gateway.redis.model.rdb.contents import collection_of, items_of, without_expired
from zkv.gateway.redis.model.rdb.strings import Damaged, Reader, TooMuch, Unsupported, checksum, encode_string
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.protocol.replies import RedisError, above_limit
from zkv.limits import BATCH_BYTES_MAX

_FOOTER_BYTES: Final = 10
_BAD: Final = "ERR Bad data format"
_BATCHES: Final = 1.25  # a payload can be so much larger than the rows of its value


def dump_value(value: bytes | Collection) -> bytes:
    """Return the payload of DUMP for a value. Raises RedisError if an element is too large to be loaded."""
    content = value if isinstance(value, bytes) else items_of(value)
    if isinstance(value, Collection) and value.unloaded_bytes:
        raise above_limit("an element for this command", limits.MEMBER_BYTES_MAX)
    return _payload(b"".join([v.type_of(content), *v.encode_value(content)]), v.first_version(content))


def load_value(payload: bytes, now_ms: int) -> Value | None:
    """Decode a payload of RESTORE. Returns None for a hash whose fields have all expired at `now_ms`.

    Raises RedisError if the payload is damaged, or if zkv cannot hold its value.
    """
    with _opened(payload) as (reader, version):
        content = v.read_value(reader, reader.byte(), version)
    if content is None:
        raise RedisError(_BAD)
    if isinstance(content, bytes):
        return content
    live = without_expired(content, now_ms)
    return live and collection_of(live)


def load_functions(payload: bytes) -> list[bytes]:
    """Return the source texts of the function libraries in a payload of FUNCTION DUMP."""
    sources = []
    with _opened(payload) as (reader, _):
        while not reader.is_at_end:
            if reader.byte() != v.FUNCTION:
                raise RedisError("ERR given type is not a function")
            sources.append(reader.string())
    return sources


def dump_functions(sources: list[bytes]) -> bytes:
    """Return a payload with the source texts of function libraries."""
    return _payload(b"".join([bytes([v.FUNCTION]) + encode_string(source) for source in sources]), v.PLAIN_VERSION)


def open_payload(payload: bytes, room: float = inf) -> tuple[Reader, int]:
    """Return a reader of the payload's body, and its RDB version.

    Raises Damaged if the payload is too short or its checksum is wrong; a checksum of 0 is not checked. `room` limits
    the bytes to which compressed strings may expand.
    """
    version, crc = int.from_bytes(payload[-10:-8], "little"), int.from_bytes(payload[-8:], "little")
    if len(payload) < _FOOTER_BYTES or (crc and crc != checksum(payload[:-8])):
        raise Damaged("the checksum is wrong")
    return Reader(payload, 0, len(payload) - _FOOTER_BYTES, room), version


def _payload(body: bytes, version: int) -> bytes:
    body += version.to_bytes(2, "little")
    return body + checksum(body).to_bytes(8, "little")


@contextmanager
def _opened(payload: bytes) -> Iterator[tuple[Reader, int]]:
    """Yield a reader of a DUMP payload, and its RDB version. Raises RedisError if it is invalid or too large.

    Damaged, TooMuch and Unsupported from the `with` block also become RedisError.
    """
    if len(payload) > _BATCHES * BATCH_BYTES_MAX:
        raise above_limit("the value", BATCH_BYTES_MAX)
    try:
        reader, version = open_payload(payload, BATCH_BYTES_MAX)
    except Damaged:
        reader, version = None, 0
    if reader is None or (version and version not in v.READ_VERSIONS):
        raise RedisError("ERR DUMP payload version or checksum are wrong")
    try:
        yield reader, version
    except Damaged:
        raise RedisError(_BAD) from None
    except TooMuch:
        raise above_limit("the value", BATCH_BYTES_MAX) from None
    except Unsupported as reason:
        raise RedisError(f"ERR zkv does not support {reason}") from None
