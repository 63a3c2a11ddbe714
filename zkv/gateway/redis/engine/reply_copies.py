"""Copies the large elements that a write returns.

A pop deletes the row of its element before the client has read the reply. So the reply is streamed from a copy.
"""

from collections.abc import Sequence

from zkv.core.shard.large_values.messages import LargeValue
from zkv.gateway.redis.model import rows as r
from zkv.gateway.redis.model.large_content import LargeContent
from zkv.gateway.redis.model.large_strings import CopiedString, Part, Span, stored_string


class ReplyCopies:
    """The copies for the replies of one execution. They are uploads that no row names, and all attempts share them.

    The sender of a reply discards its copies. So each string has its own copy, also if two clients get the same
    element.
    """

    def __init__(self, large: LargeContent) -> None:
        self._large = large
        self._copies: dict[tuple[int, tuple[Part, ...]], list[Part]] = {}  # by the place and parts of the string

    async def make(self, strings: Sequence[CopiedString]) -> None:
        """Copy each string, and point it at its copy. Discard the copies that are no longer needed. Raises ZkvError."""
        wanted = {(place, tuple(one.parts)): one for place, one in enumerate(strings)}
        for name in [one for one in self._copies if one not in wanted]:
            await self._large.discard_parts(self._copies.pop(name))
        for name, string in wanted.items():
            if name not in self._copies and isinstance(span := string.parts[0], Span):
                address = span.address._replace(key=r.reply_copy_key(span.address.key))
                row = await self._large.upload(address, r.encode_string(b""), self._large.content(string))
                assert isinstance(row, LargeValue)
                self._copies[name] = stored_string(address, row).parts
            string.parts = self._copies.get(name, string.parts)
