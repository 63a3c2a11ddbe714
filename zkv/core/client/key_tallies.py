"""Lets the nodes count, skip or select the keys of a range table, in steps: see `zkv.core.shard.key_tallies`."""

from collections.abc import Sequence
from functools import partial
from typing import NamedTuple, cast

from zkv import limits
from zkv.core.client.request import LINEARIZABLE, SCAN, KeyRequest, ReplyInfo
from zkv.core.client.scan import ScanPage, ScanRow, ScanWindow
from zkv.core.formats.redis import is_redis_key
from zkv.core.shard.commands import OPERATION_BYTES
from zkv.core.shard.large_values.messages import LargeValue, StoredValue

StoredRows = Sequence[tuple[bytes, int, StoredValue]]


class Tally(NamedTuple):
    """The outcome of one step, which shows a part of one shard at one moment.

    `passed` is the number of rows, and `newest` their highest version. `rows` has the selected ones, with at least the
    type and the time of expiry. `position` is where the next step begins, or None at the end of the range.
    """

    passed: int
    newest: int
    rows: Sequence[ScanRow]
    position: bytes | None


def tally_window(
    start: bytes, end: bytes, most: int, *, reverse: bool = False, position: bytes | None = None
) -> ScanWindow:
    """Return the arguments for a step that passes at most `most` rows."""
    most = min(most, limits.TALLY_ROWS_MAX)
    return ScanWindow(start, end, b"", min(most, limits.SCAN_PAGE_ROWS_MAX), reverse, position, passed_max=most)


def tally_request(table: str, window: ScanWindow) -> KeyRequest[Tally]:
    """Return the request for one step. Its window comes from `tally_window`."""
    size = len(window.start) + len(window.end) + OPERATION_BYTES
    request = KeyRequest[Tally](SCAN, table, LINEARIZABLE, (window,), partial(_converted, window.name_part), size)
    request.keeps_headers = True
    return request


def tally_of(rows: StoredRows, position: bytes | None, name_part: bytes | None) -> Tally:
    """Return the outcome that the rows of a reply have. An ordinary page gives the same as a shorter step."""
    if rows and not rows[-1][0]:
        _, newest, count = rows[-1]
        return Tally(int.from_bytes(cast(bytes, count), "big"), newest, cast(Sequence[ScanRow], rows[:-1]), position)
    found = [] if name_part is None else [row for row in rows if name_part in row[0] and is_redis_key(row[0], b"")]
    selected = tuple([(key, 0, value.first if isinstance(value, LargeValue) else value) for key, _, value in found])
    return Tally(len(rows), max([row[1] for row in rows], default=0), selected, position)


def _converted(name_part: bytes | None, page: ScanPage, _: ReplyInfo) -> Tally:
    return tally_of(page.rows, page.position, name_part)
