"""Knows which large values are being read, so that a client on a slow link can finish one that is replaced."""

from collections.abc import Hashable

from zkv import limits
from zkv.core.shard.large_values.uploads import UploadKey, UploadRecord
from zkv.core.shares import Overflow


class Downloads:
    """The clients that have read a piece of a value, but not its last one, within DOWNLOAD_IDLE_MS."""

    def __init__(self) -> None:
        self._reads: dict[tuple[bytes, UploadKey], tuple[int, int]] = {}  # pieces left, and end of the wait
        self._overflow = Overflow(self._holdings)

    def note(self, client: bytes, record: UploadRecord, place: int, now_ms: int) -> None:
        """Record that a client has read the piece at `place`. It asks for the last two in any order."""
        download, left = (client, (record.key, record.upload)), len(record.lengths) - place - 1
        known = self._reads.pop(download, None)
        if left == 1 and known is not None and known[0] == 0:
            return
        if known is not None or self._overflow.admits(client, 1, len(self._reads), limits.DOWNLOADS_MAX, now_ms):
            self._reads[download] = left, now_ms + limits.DOWNLOAD_IDLE_MS

    def uploads(self, now_ms: int) -> set[UploadKey]:
        """Forget the idle clients, and return the uploads that the others still read."""
        self._reads = {download: read for download, read in self._reads.items() if read[1] > now_ms}
        return {upload for (_, upload), (left, _) in self._reads.items() if left > 0}

    def _holdings(self) -> list[tuple[Hashable, int]]:
        return [(client, 1) for client, _ in self._reads]
