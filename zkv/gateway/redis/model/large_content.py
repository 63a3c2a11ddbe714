"""What an execution needs from the cluster for large strings."""

from collections.abc import AsyncIterator, Iterable
from typing import Protocol

from zkv.core.shard.large_values.messages import LargeValue, StoredValue
from zkv.gateway.redis.model.large_strings import LargeString, Part, Span
from zkv.gateway.redis.model.row_store import RowAddress


class LargeContent(Protocol):
    """The content of large strings in the cluster. The methods raise ZkvError, which has no effect."""

    async def read(self, span: Span) -> bytes:
        """The bytes of a span. Raises ValueReplaced."""

    def content(self, string: LargeString) -> AsyncIterator[bytes]:
        """Iterate over the bytes of a string. Raises ValueReplaced."""

    async def digest(self, string: LargeString) -> bytes:
        """See WorkingSet.digest. Raises ValueReplaced."""

    async def upload(self, address: RowAddress, header: bytes, parts: AsyncIterator[bytes]) -> StoredValue:
        """Upload the row of a string, which no key has before a commit names it."""

    async def row(self, address: RowAddress, header: bytes, string: LargeString) -> StoredValue:
        """The row of a key with this string. The content is copied, unless the key has its pieces already."""

    async def discard(self, address: RowAddress, row: LargeValue) -> None:
        """Let the cluster delete an upload that no commit has named."""

    async def discard_parts(self, parts: Iterable[Part]) -> None:
        """Let the cluster delete the uploads of a string that no commit has named."""
