"""Values as files, which hold only a few pieces in memory. `client.open` returns them."""

import io
from collections.abc import Generator
from types import TracebackType
from typing import Any, Final, Self, TypedDict

from zkv.client import guards
from zkv.client.runners import Ask, AsyncAsk, run, run_async
from zkv.client.shared_methods import twin_of
from zkv.client.transactions.plain_writes import refuse_plain_write
from zkv.core.client.durations import Duration
from zkv.core.client.large_values.files import ValueReading, ValueWriting
from zkv.core.client.operations import Level

_LINE_BYTES: Final = 8 * 1024  # `readline` looks at this many bytes at a time


class WriteOptions(TypedDict, total=False):
    """The options of `client.open(key, "wb")`."""

    table: str
    if_version: int | None
    if_absent: bool
    w: Level
    ttl_s: Duration | None
    timeout_s: Duration | None


class _Reads:
    """The methods of ValueReader and AsyncValueReader that need no request."""

    _reading: ValueReading

    @property
    def size(self) -> int:
        """The size of the value in bytes."""
        return self._reading.size

    @property
    def version(self) -> int:
        """The version of the value."""
        return self._reading.version

    def seek(self, offset: int, whence: int = io.SEEK_SET, /) -> int:
        """Set the position, as in a file, and return it. This sends no request."""
        return self._reading.seek(offset, whence)

    def tell(self) -> int:
        """Return the position."""
        return self._reading.position


class ValueReader(_Reads, io.BufferedIOBase):
    """A binary file that reads one version of a value. `client.open` returns it.

    A read raises ValueReplaced if another write has replaced or deleted the value, and its old pieces are gone.
    """

    def __init__(self, ask: Ask, reading: ValueReading, timeout_s: Duration | None) -> None:
        self._ask, self._reading, self._timeout_s = guards.in_this_process(ask), reading, timeout_s
        run(ask, reading.open(), timeout_s)

    def read(self, size: int | None = -1, /) -> bytes:
        """Return the next `size` bytes, or fewer at the end. Without a size, return all remaining ones."""
        return run(self._ask, self._reading.read(size), self._timeout_s)

    def read1(self, size: int = -1, /) -> bytes:
        """Read as `read` does. Without a size, return at most 8 KiB."""
        return self.read(_LINE_BYTES if size < 0 else size)

    def peek(self, size: int = 0, /) -> bytes:
        """Return some of the next bytes, and keep the position."""
        data = self.read(max(size, _LINE_BYTES))
        self.seek(-len(data), io.SEEK_CUR)
        return data

    def readable(self) -> bool:
        """Return True, because the file is open for reading."""
        return True

    def seekable(self) -> bool:
        """Return True, because `seek` can move to any position of the value."""
        return True

    def close(self) -> None:
        """Close the file, and drop its buffered pieces from memory. Later reads raise InvalidRequest."""
        self._reading.close()
        super().close()


class ValueWriter(io.BufferedIOBase):
    """A binary file that becomes the value when it is closed. Until then, readers get the old value.

    Nothing is stored if its `with` block raises an exception, or if it is never closed.
    """

    def __init__(self, ask: Ask, writing: ValueWriting, timeout_s: Duration | None) -> None:
        self._ask, self._writing, self._timeout_s = guards.in_this_process(ask), writing, timeout_s
        self._client_ask = ask

    @property
    def version(self) -> int | None:
        """The version of the stored value; None before `close` has succeeded."""
        return self._writing.version

    def write(self, data: Any, /) -> int:
        """Add bytes, and return their number. After an error, the value cannot be stored any more."""
        refuse_plain_write(self._client_ask)
        return run(self._ask, self._writing.write(data), self._timeout_s)

    def tell(self) -> int:
        """Return the number of bytes written."""
        return self._writing.upload.size

    def writable(self) -> bool:
        """Return True, because the file is open for writing."""
        return True

    def close(self) -> None:
        """Store the value, with the conditions and the TTL of `open`. Raises the errors of `put`."""
        refuse_plain_write(self._client_ask)
        super().close()
        run(self._ask, self._writing.store(), self._timeout_s)

    def discard(self) -> None:
        """Close the file, and store nothing."""
        super().close()
        run(self._ask, self._writing.discard(), self._timeout_s)

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if error is None:
            self.close()
        else:
            self.discard()

    def __del__(self) -> None:
        """Do nothing. Other files close themselves here, but that would store an incomplete value."""


@twin_of(ValueReader)
class AsyncValueReader(_Reads):
    """A ValueReader for asyncio: `async with client.open(key) as file`, or `file = await client.open(key)`."""

    def __init__(self, ask: AsyncAsk, reading: ValueReading, timeout_s: Duration | None) -> None:
        self._ask, self._reading, self._timeout_s = guards.in_this_process(ask), reading, timeout_s

    async def read(self, size: int | None = -1, /) -> bytes:
        return await run_async(self._ask, self._reading.read(size), self._timeout_s)

    async def close(self) -> None:
        self._reading.close()

    def __await__(self) -> Generator[Any, None, Self]:
        return self.__aenter__().__await__()

    async def __aenter__(self) -> Self:
        if not self._reading.version:
            await run_async(self._ask, self._reading.open(), self._timeout_s)
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.close()


@twin_of(ValueWriter)
class AsyncValueWriter:
    """A ValueWriter for asyncio: `async with client.open(key, "wb") as file`. One call may run at a time."""

    def __init__(self, ask: AsyncAsk, writing: ValueWriting, timeout_s: Duration | None) -> None:
        self._ask, self._writing, self._timeout_s = guards.in_this_process(ask), writing, timeout_s
        self._client_ask = ask

    @property
    def version(self) -> int | None:
        """The version of the stored value; None before `close` has succeeded."""
        return self._writing.version

    async def write(self, data: Any, /) -> int:
        refuse_plain_write(self._client_ask)
        return await run_async(self._ask, self._writing.write(data), self._timeout_s)

    def tell(self) -> int:
        return self._writing.upload.size

    async def close(self) -> None:
        refuse_plain_write(self._client_ask)
        await run_async(self._ask, self._writing.store(), self._timeout_s)

    async def discard(self) -> None:
        await run_async(self._ask, self._writing.discard(), self._timeout_s)

    def __await__(self) -> Generator[Any, None, Self]:
        return self.__aenter__().__await__()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await (self.close() if error is None else self.discard())
