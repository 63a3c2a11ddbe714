"""The reads whose replies can have the headers of large values. Clients send these in place of their base classes.

Clients without `features.HEADER_READS` send the base classes. Those get TOO_LARGE with the detail IN_PIECES if their
reply would have a header, and such a client then repeats the read with a request of this module.
"""

from typing import Final

from zkv.core.shard.changefeed.messages import ReadChanges
from zkv.core.shard.commands import EFFECT_NONE, GetWithTtl, ReadGroup, Reason, Rejected, ScanGroup
from zkv.core.shard.key_counts import CountKeys
from zkv.core.shard.large_values.messages import Place, UploadId
from zkv.core.shard.read_views.messages import SnapshotPage

# Clients compare the detail with this text, so it must not change.
IN_PIECES: Final = "a value is larger than 1 MiB, so only a client of release 0.3.0 or later can read it"


class ReadHeaders(ReadGroup, tag=26, frozen=True, gc=False):
    """As ReadGroup. A row of the reply can have the flag LARGE_HEADER."""


class ReadHeadersWithTtl(GetWithTtl, tag=21, frozen=True, gc=False):
    """As GetWithTtl. A row of the reply can have the flag LARGE_HEADER."""


class ScanHeaders(ScanGroup, tag=22, frozen=True, gc=False):
    """As ScanGroup. A value of the page can be a LargeValue."""


class ReadHeaderChanges(ReadChanges, tag=23, frozen=True, gc=False):
    """As ReadChanges. A value of the reply can be a LargeValue."""


class ReadCauses(ReadHeaderChanges, tag=41, frozen=True, gc=False):
    """As ReadHeaderChanges. If a row has expired or was evicted, the reply is CausedChanges."""


class SnapshotHeaders(SnapshotPage, tag=24, frozen=True, gc=False):
    """As SnapshotPage. A row of the reply can have the flag LARGE_HEADER."""


class ReadPiece(ReadGroup, tag=25, frozen=True, gc=False):
    """Read one piece of an upload of the first key. The reply is Values with its row, or None."""

    upload: UploadId
    place: Place


HeaderReads = ReadHeaders | ReadHeadersWithTtl | ScanHeaders | ReadHeaderChanges | ReadCauses
KnowsHeaders = HeaderReads | SnapshotHeaders | ReadPiece | CountKeys


def in_pieces(number: int) -> Rejected:
    """Return the rejection of the read with this id, which has met a large value and cannot take its header."""
    return Rejected(number, Reason.TOO_LARGE, EFFECT_NONE, IN_PIECES)
