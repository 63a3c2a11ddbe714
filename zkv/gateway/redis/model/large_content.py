"""What an execution needs from the cluster for large strings."""

from collections.abc import AsyncIterator, Iterable
from typing import Protocol

from zkv.core.shard.large_values.messages import LargeValue, StoredValue
from zkv.gateway.redis.model.large_strings import LargeString, Part, Span
from zkv.gateway.redis.model.row_addresses import RowAddress


class LargeContent(Protocol):
    """Reads and uploads the content of large strings. The methods raise ZkvError, and then have had no effect."""

    async def read(self, span: Span) -> bytes:
        """Read a span of a large row from the cluster. Raises ValueReplaced if the row has another value now."""

    def content(self, string: LargeString) -> AsyncIterator[bytes]:
        """Iterate over the bytes of a string. Raises ValueReplaced."""

    async def digest(self, string: LargeString) -> bytes:
        """Read a string piece by piece, and return the hash that `WorkingSet.digest` needs. Raises ValueReplaced."""

    async def upload(self, address: RowAddress, header: bytes, parts: AsyncIterator[bytes]) -> StoredValue:
        """Upload a string for a row. The upload stays invisible until a commit writes the returned value."""

    async def row(self, address: RowAddress, header: bytes, string: LargeString) -> StoredValue:
        """Return the value to write so that the row at `address` has this header and string.

        If the string is exactly that row's present content, only the header is replaced. Otherwise a copy is uploaded.
        """

    async def discard(self, address: RowAddress, row: LargeValue) -> None:
        """Let the cluster delete an upload that no commit has named."""

    async def discard_parts(self, parts: Iterable[Part]) -> None:
        """Let the cluster delete the uploads of a string that no commit has named."""
