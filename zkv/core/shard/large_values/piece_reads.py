"""The read of a piece of a large value. All other reads return only the header of such a value."""

from zkv.core.shard.commands import ReadGroup
from zkv.core.shard.large_values.messages import Place, UploadId


class ReadPiece(ReadGroup, tag=25, frozen=True, gc=False):
    """Read one piece of an upload of the first key. The reply is Values with its row, or None."""

    upload: UploadId
    place: Place
