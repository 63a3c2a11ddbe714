"""Decides whether a reply has the header of a large value where the caller needs the whole value.

`whole_reads` then completes the read.
"""

from functools import partial
from operator import and_, itemgetter
from typing import Any, Final

from zkv.core.client.changefeeds.changefeed import ChangeWindow
from zkv.core.client.request import ONLY_KEYS, PIECE, STAMPED, KeyRequest
from zkv.core.client.scan import ScanWindow
from zkv.core.shard.changefeed.messages import Changes
from zkv.core.shard.commands import Page, Values
from zkv.core.shard.key_layout import FLAGS_AT, LARGE_HEADER
from zkv.core.shard.large_values.messages import LargeValue

_flags_of: Final = itemgetter(FLAGS_AT)
_header_flag: Final = partial(and_, LARGE_HEADER)
_value_of: Final = itemgetter(2)


def has_headers(reply: object) -> bool:
    """Whether a reply has a header. For speed, this runs no Python code for each row."""
    if isinstance(reply, Values):
        return any(map(_header_flag, map(_flags_of, filter(None, reply.rows))))
    if isinstance(reply, Page):
        return LargeValue in map(type, map(_value_of, reply.rows))
    return isinstance(reply, Changes) and LargeValue in map(type, map(_value_of, reply.changes))


def takes_headers(request: KeyRequest[Any]) -> bool:
    """Whether the result of a read may have headers. Beside `keeps_headers`, zkv's own kinds of reads imply that."""
    if request.keeps_headers or request.kind == PIECE:
        return True
    item = request.items[0]
    if isinstance(item, ChangeWindow):
        return item.wants_times or item.wants_causes
    if isinstance(item, ScanWindow) and (item.only_keys or item.task_tag or item.garbage_at_ms):
        return True
    return request.level == ONLY_KEYS or request.level & STAMPED > 0
