"""One value as a file, for both clients: its position, and the pieces that were read ahead or are not sent yet."""

from functools import partial
from typing import Final

from zkv.core.client import operations as ops
from zkv.core.client.durations import Duration
from zkv.core.client.large_values.reads import get_header, read_range
from zkv.core.client.large_values.uploads import PIECES_AT_ONCE, Upload
from zkv.core.client.operations import Bytes, Level
from zkv.core.client.steps import Steps, result_of
from zkv.core.shard.large_values.messages import LargeValue, StoredValue, size_of
from zkv.errors import ConditionFailed, InvalidRequest, ZkvError

_FROM_START, _FROM_POSITION, _FROM_END = 0, 1, 2  # `whence`, as in the module io
_CLOSED: Final = "the file is closed"


class ValueReading:
    """Reads one version of a value. `open` must have run before all other calls."""

    def __init__(self, key: Bytes, table: str, r: str) -> None:
        self.position = self.size = self.version = 0
        self._key, self._table = ops.key_bytes(key), table
        self._request = get_header(key, table=table, r=r)
        self._value: StoredValue | None = None
        self._buffer, self._buffer_start = b"", 0

    def open(self) -> Steps[None]:
        """Read the row's size and version, without loading a large value. Raises ConditionFailed without a row."""
        header = yield from result_of(self._request)
        if header is None:
            raise ConditionFailed("there is no row under the key")
        self._value, self.size, self.version = header.value, size_of(header.value), header.version

    def close(self) -> None:
        """Drop the value and the buffered pieces from memory. Later reads raise InvalidRequest."""
        self._value, self._buffer = None, b""

    def seek(self, offset: int, whence: int) -> int:
        """Move to `offset` from the start, the position or the end, as `whence` says. Returns the new position."""
        base = {_FROM_START: 0, _FROM_POSITION: self.position, _FROM_END: self.size}.get(whence)
        if base is None or type(offset) is not int or base + offset < 0:
            raise InvalidRequest(f"seek({offset!r}, {whence!r}) names no position in the value")
        self.position = base + offset
        return self.position

    def read(self, size: int | None) -> Steps[bytes]:
        """Return up to `size` bytes from the position, and move past them. Pieces are loaded as needed.

        If `size` is None or negative, this reads to the end. After an error, the position is unchanged.
        """
        if self._value is None:
            raise InvalidRequest(_CLOSED)
        end = self.size if size is None or size < 0 else min(self.size, self.position + size)
        parts, position = [], self.position
        while position < end:
            if not 0 <= position - self._buffer_start < len(self._buffer):
                yield from self._fill(self._value, position)
            parts.append(self._buffer[position - self._buffer_start : end - self._buffer_start])
            position += len(parts[-1])
        self.position = position
        return b"".join(parts)

    def _fill(self, value: StoredValue, position: int) -> Steps[None]:
        """Load the pieces at this position into the buffer. They come from the leader, as others may lack them."""
        piece_bytes = value.piece_bytes if isinstance(value, LargeValue) else len(value)
        start = position - position % piece_bytes
        self._buffer = yield from read_range(
            self._key, value, start, start + PIECES_AT_ONCE * piece_bytes, table=self._table
        )
        self._buffer_start = start


class ValueWriting:
    """Writes one value as a file. `version` is None until `store` has succeeded, and then the row's version."""

    def __init__(
        self, key: Bytes, table: str, *, if_version: int | None, if_absent: bool, w: Level, ttl_s: Duration | None
    ) -> None:
        self.version: int | None = None
        self.is_open = True
        self.upload = Upload(key, table=table, w=w)
        self._put = partial(ops.put, key, table=table, if_version=if_version, if_absent=if_absent, w=w, ttl_s=ttl_s)
        self._put(b"")  # checks the options before the upload

    def write(self, data: bytes | bytearray | memoryview) -> Steps[int]:
        """Append the bytes to the upload, which sends full pieces, and return their number. The row is unchanged."""
        if not self.is_open:
            raise InvalidRequest(_CLOSED)
        before = self.upload.size
        yield from self.upload.write(data)
        return self.upload.size - before

    def store(self) -> Steps[None]:
        """Send the last pieces, write the row, and set `version`. After `store` or `discard`, this does nothing.

        After an error that had no effect, the uploaded pieces are discarded.
        """
        if not self.is_open:
            return
        self.is_open = False
        try:
            self.version = yield self._put((yield from self.upload.finish()))
        except ZkvError as error:
            if error.effect == "none":
                yield from self.upload.discard()
            raise

    def discard(self) -> Steps[None]:
        """End the upload without changing the row."""
        if self.is_open:
            self.is_open = False
            yield from self.upload.discard()


def open_value(
    key: Bytes,
    mode: str,
    table: str,
    *,
    r: str,
    if_version: int | None,
    if_absent: bool,
    w: Level,
    ttl_s: Duration | None,
) -> ValueReading | ValueWriting:
    """Return the state of a file for `client.open`.

    Raises InvalidRequest for an unknown mode, and for an option that belongs to the other mode.
    """
    if mode == "rb" and if_version is None and not if_absent and w == "majority" and ttl_s is None:
        return ValueReading(key, table, r)
    if mode == "wb" and r == "linearizable":
        return ValueWriting(key, table, if_version=if_version, if_absent=if_absent, w=w, ttl_s=ttl_s)
    raise InvalidRequest('the mode must be "rb", with the option r, or "wb", with if_version, if_absent, w and ttl_s')
