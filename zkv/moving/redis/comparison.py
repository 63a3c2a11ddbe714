"""What differs between a key or a library of the source and its copy."""

import re
from collections.abc import Mapping

from zkv.gateway.redis.model.rdb.contents import Content, Items
from zkv.gateway.redis.model.rdb.files import Record
from zkv.gateway.redis.model.rdb.values import portable

_NAME = re.compile(rb"[^\n]*?\sname=(\S+)", re.IGNORECASE)
_SHOWN_BYTES = 100


def library_name(source: bytes) -> bytes:
    """Return the `name=` in the first line of a Redis function library's source, or b"" if it has none."""
    found = _NAME.match(source)
    return found[1].strip(b"\"'") if found else b""


def shown(database: int, key: bytes) -> str:
    """Return the text that names a key in a message."""
    return f"key {repr(key[:_SHOWN_BYTES])[1:]}{'...' * (len(key) > _SHOWN_BYTES)} of database {database}"


def shown_library(name: bytes) -> str:
    """Return the text that names a library in a message."""
    return f"library {repr(name[:_SHOWN_BYTES])[1:]}"


def difference(source: Record, copy: Record, now_ms: int, inexact_ms: int = 0) -> str | None:
    """Describe how the copy of a key differs from the source, or return None if they are equal.

    `now_ms` must be a time after both were read. Expiry times may differ by `inexact_ms`.
    """
    ours, theirs = copy.at(now_ms).content, source.at(now_ms).content
    if ours is None or theirs is None:
        if ours is theirs or 0 < (source if ours is None else copy).expires_ms <= now_ms + inexact_ms:
            return None
        return "it is missing in zkv" if ours is None else "only zkv has it"
    if isinstance(ours, str) or isinstance(theirs, str):
        return "it is damaged in zkv, or was changed during the comparison"
    if ours != theirs and not _is_same_string(ours, theirs):
        return "the values differ"
    is_near = (
        bool(source.expires_ms) == bool(copy.expires_ms) and abs(source.expires_ms - copy.expires_ms) <= inexact_ms
    )
    return None if is_near else "the expiry times differ"


def _is_same_string(one: Content, other: Content) -> bool:
    return not isinstance(one, Items) and not isinstance(other, Items) and portable(one) == portable(other)


def different_libraries(source: Mapping[bytes, bytes], copies: Mapping[bytes, bytes]) -> list[bytes]:
    """Return the names of the source's libraries that zkv lacks, or has with another text."""
    return [name for name, text in source.items() if copies.get(name) != text]
