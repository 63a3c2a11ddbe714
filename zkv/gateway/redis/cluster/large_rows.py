"""Moves the content of large strings between the gateway and the cluster, piece by piece."""

from collections.abc import AsyncIterator, Iterable
from hashlib import blake2b

from msgspec.structs import replace

from zkv.client.aio import AsyncClient
from zkv.client.runners import run_async
from zkv.core.client.large_values.reads import read_range
from zkv.core.client.large_values.uploads import PIECES_AT_ONCE, Upload, end_upload
from zkv.core.link_waits import wait_ms
from zkv.core.shard.large_values.messages import LargeValue, StoredValue
from zkv.gateway.connections.incoming_values import upload_parts
from zkv.gateway.redis.cluster.events.first_changes import FirstChanges
from zkv.gateway.redis.model.large_strings import LargeString, Part, Span
from zkv.gateway.redis.model.row_store import RowAddress
from zkv.gateway.redis.model.tables import create_table, has_table, table_name
from zkv.gateway.redis.protocol import limits


def _pieces_s() -> float:
    """The time limit of a request for pieces. It is no constant, because each simulated run sets its own limits."""
    return wait_ms(int(1_000 * limits.REQUEST_S), 0, PIECES_AT_ONCE * limits.PIECE_BYTES) / 1_000


class LargeRows:
    """Implements `LargeContent` with the uploads and range reads of a client."""

    def __init__(self, client: AsyncClient, first_changes: FirstChanges) -> None:
        self._first_changes = first_changes
        self._client = client

    async def read(self, span: Span) -> bytes:
        """Read a span of a large row from the cluster. Raises ValueReplaced if the row has another value now."""
        database, key = span.address
        steps = read_range(key, span.row, span.start, span.end, table=table_name(database))
        return await run_async(self._client.ask, steps, _pieces_s())

    async def content(self, string: LargeString) -> AsyncIterator[bytes]:
        """Yield the bytes of a string piece by piece, and read the stored pieces from the cluster."""
        for piece in string.pieces():
            yield await self.read(piece) if isinstance(piece, Span) else piece

    async def upload(self, address: RowAddress, header: bytes, parts: AsyncIterator[bytes]) -> StoredValue:
        """Upload `header` and `parts` as the value for a row, and create a missing table first.

        The upload stays invisible until a commit writes the returned value.
        """
        table = table_name(address.database)
        await self._first_changes.keep([address.database])
        if not await has_table(self._client, table):
            await create_table(self._client, table)
        upload = Upload(address.key, table=table, piece_bytes=limits.PIECE_BYTES)
        return await upload_parts(self._client.ask, upload, _after(header, parts), _pieces_s())

    async def discard(self, address: RowAddress, row: LargeValue) -> None:
        """Let the cluster delete the pieces of an upload, unless a commit has named it."""
        steps = end_upload(address.key, row.upload, table_name(address.database))
        await run_async(self._client.ask, steps, limits.REQUEST_S)

    async def discard_parts(self, parts: Iterable[Part]) -> None:
        """Let the cluster delete the upload behind each span among `parts`, unless a commit has named it."""
        for span in [one for one in parts if isinstance(one, Span)]:
            await self.discard(span.address, span.row)

    async def digest(self, string: LargeString) -> bytes:
        """Read a string piece by piece, and return the BLAKE2b hash of its content."""
        digest = blake2b()
        async for piece in self.content(string):
            digest.update(piece)
        return digest.digest()

    async def row(self, address: RowAddress, header: bytes, string: LargeString) -> StoredValue:
        """Return the value to write so that the row at `address` has this header and string.

        If the string is exactly that row's present content, only the header is replaced. Otherwise a copy is uploaded.
        """
        own = string.own_row(address)
        if own is None:
            return await self.upload(address, header, self.content(string))
        return replace(own, first=header + own.first[len(header) :])


async def _after(first: bytes, parts: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
    yield first
    async for part in parts:
        yield part
