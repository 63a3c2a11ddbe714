"""Recovers the pieces of a large document from the changefeed, after a later write has deleted them.

This concerns only documents in the older form of `layout.large_values`. The shard itself keeps the pieces of a large
value.

The older pieces are ordinary rows, so the changefeed has them before their document. But they can precede the resume
token of a stream, or lie in other shards. So the reader searches backwards for them, in growing spans of versions.
"""

from typing import Final

from zkv.core.client.changefeeds.changefeed import ChangePage, ChangeWindow, page_request
from zkv.core.client.changefeeds.cursor import decode_cursor
from zkv.core.shard.changefeed.records import position_of
from zkv.core.shard.key_layout import VERSION_BYTES
from zkv.core.shardmap.partitioner import after_prefix
from zkv.documents.store.changes.feed import present_position
from zkv.documents.store.layout.keys import TABLE
from zkv.documents.store.layout.large_values import piece_keys
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.retention_times import KEEP_CHANGES_S
from zkv.errors import HistoryGone

_FIRST_SPAN: Final = 8
_KEEP_MS: Final = round(KEEP_CHANGES_S * 1_000)


def kept_content(key: bytes, header: bytes, version: int | None) -> Steps[bytes | None]:
    """Rebuild the document with this key and header, or return None if a piece is no longer in the changefeed.

    `version` is that of the document's change, where the search begins. Pass None if the pieces can be in other shards,
    whose versions are unrelated.
    """
    keys = piece_keys(key, header)
    found: dict[bytes, bytes] = {}
    for piece in keys:
        if piece not in found:
            yield from _search(piece, version or (yield from _next_version(piece)), found)
        if piece not in found:
            return None
    return b"".join([found[piece] for piece in keys]) or None


def _next_version(piece: bytes) -> Steps[int]:
    ranges = decode_cursor((yield from present_position(piece)))[1]
    position = next(one.position for one in reversed(ranges) if one.start <= piece)
    return int.from_bytes(position[:VERSION_BYTES], "big")


def _search(piece: bytes, end: int, found: dict[bytes, bytes]) -> Steps[None]:
    """Add this piece, and the later ones in its shard, from the changes before the version `end`.

    A shard does not tell which changes it has dropped, so a bisection finds the oldest one that it keeps.
    """
    dropped, span = 0, _FIRST_SPAN
    while piece not in found and dropped + 1 < end:
        start = max(end - span, (dropped + end) // 2)
        try:
            yield from _read(piece, start, end, found)
        except HistoryGone:
            dropped = start
        else:
            end, span = start, 2 * span


def _read(piece: bytes, start: int, end: int, found: dict[bytes, bytes]) -> Steps[None]:
    prefix, position = piece[:-1], position_of(start)
    while position < position_of(end):
        window = ChangeWindow(piece, after_prefix(prefix), prefix, position, _KEEP_MS, 0, is_retry=True)
        page: ChangePage = yield page_request(TABLE, window)
        found |= {key: value for key, _, value in page.changes if isinstance(value, bytes)}
        if page.position <= position:  # the table was replaced by one with lower versions
            return
        position = page.position
