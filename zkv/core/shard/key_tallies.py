"""The requests that let a node count, skip or select the keys of a range, and send only the outcome.

The reply is that of a scan. Its rows are the selected ones, and then a summary under the empty key, which no row has.
The version of the summary is the highest of the passed rows, and its value is their number.

The client must also accept an ordinary page: see `features.UNCHANGED_FORWARDS`.
"""

from typing import Annotated, Final

from msgspec import Meta

from zkv import limits
from zkv.core.shard.commands import ScanGroup
from zkv.core.shard.read_views.messages import ScanPinned

NAME_PART_BYTES_MAX: Final = 32  # so that a search costs at most so many comparisons for each byte of a key
_Most = Annotated[int, Meta(ge=1, le=limits.TALLY_ROWS_MAX)]
_NamePart = Annotated[bytes, Meta(max_length=NAME_PART_BYTES_MAX)]


class TallyKeys(ScanGroup, tag=170, frozen=True, gc=False):
    """Pass up to `most` rows of a range, or about SCAN_PAGE_BYTES_MAX, and count those that exist. `prefix` is ignored.

    With a `name_part`, the table is a Redis database. The reply then has up to `limit` metadata rows whose keys contain
    these bytes, each cut after its type and time of expiry. With `wants_stamp`, the reply is as to a StampedScan.
    """

    most: _Most
    name_part: _NamePart | None
    wants_stamp: bool


class TallyPinned(ScanPinned, tag=171, frozen=True, gc=False):
    """As TallyKeys, for the rows of a snapshot. The reply is a PinnedPage."""

    most: _Most
    name_part: _NamePart | None
