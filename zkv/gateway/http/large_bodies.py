"""Receives and decodes the large body of a transaction in chunks, so that other clients are served meanwhile.

Decoding the whole body in one call would block the event loop. So this module finds the end of each condition and
operation, and decodes them one by one.
"""

import asyncio
import re
import sys
from collections.abc import Mapping
from typing import Any, Final

import msgspec

from zkv.budget import Charge
from zkv.core.client.transactions.size_limit import require_transaction_size
from zkv.errors import InvalidRequest, TooLarge
from zkv.gateway.connections.incoming_values import Incoming
from zkv.gateway.http import arguments as a
from zkv.gateway.http import limits, rows
from zkv.gateway.http.transactions import TransactionBody

CHUNK_BYTES: Final = 256 * 1024
# An item and its result need this memory beside key and value. An item also counts as this much of a chunk.
ITEM_BYTES: Final = 500
_CHARACTER_BYTES_MAX: Final = 4  # in a str
_SPACES: Final = re.compile(rb"[ \t\r\n]*+")
_IN_STRING: Final = re.compile(rb'(?:[^"\\]++|\\.)*+', re.DOTALL)
_IN_OBJECT: Final = re.compile(rb'(?:[^"{}]++|"%b")*+' % _IN_STRING.pattern, re.DOTALL)
_NAME_BYTES_MAX: Final = 32  # enough for the name `else` with each letter escaped
_name: Final = a.decoder(str)
_operation: Final[msgspec.json.Decoder[rows.Operation]] = msgspec.json.Decoder(rows.Operation)
_LISTS: Final[Mapping[str, msgspec.json.Decoder[Any]]] = {
    "if": a.decoder(rows.Condition),
    "then": _operation,
    "else": _operation,
}


async def received(incoming: Incoming, charge: Charge) -> bytearray:
    """Collect a streamed body, count its memory in `charge`, and return it.

    Raises TooLarge above TRANSACTION_BODY_BYTES_MAX, and Overloaded if the process has too little memory.
    """
    text = bytearray()
    async for part in incoming.parts():
        if len(text) + len(part) > limits.TRANSACTION_BODY_BYTES_MAX:
            raise TooLarge(f"the body has more than {limits.TRANSACTION_BODY_BYTES_MAX} bytes")
        charge.require(len(text) + len(part))
        text += part
    return text


async def decoded(text: bytes | bytearray, charge: Charge) -> TransactionBody:
    """Decode the body of a transaction. Raises ZkvError.

    `charge` counts the memory of the text, of the decoded items, and of their copies in the transaction.
    """
    charge.require(len(text))
    reader, lists = _Reader(text, charge), dict[str, list[Any]]()
    await reader.take(b"{")
    has_more = not await reader.skips(b"}")
    while has_more:
        name = await reader.name()
        await reader.take(b":")
        lists[name] = await reader.items(_LISTS[name])
        has_more = await reader.take(b",}") == b","
    if await reader.peek():
        raise reader.invalid("the end")
    return TransactionBody(*[lists.get(name, []) for name in _LISTS])


class _Reader:
    """Parses the JSON body of a transaction piece by piece, with pauses. Invalid text raises InvalidRequest."""

    def __init__(self, text: bytes | bytearray, charge: Charge) -> None:
        self._text = text
        self._charge = charge
        self._at = 0
        self._pause_at = CHUNK_BYTES

    async def peek(self) -> bytes:
        """Skip white space, and return the next byte without consuming it, or b"" at the end of the text."""
        while (found := await self._after(_SPACES)) and found in b" \t\r\n":
            pass
        return found

    async def take(self, allowed: bytes) -> bytes:
        """Consume and return the next byte after white space. Raises InvalidRequest unless it is in `allowed`."""
        found = await self.peek()
        if not found or found not in allowed:
            raise self.invalid(" or ".join([f"`{chr(one)}`" for one in allowed]))
        self._at += 1
        return found

    async def skips(self, token: bytes) -> bool:
        """Consume `token` if it is the next byte after white space, and return whether it was."""
        is_next = await self.peek() == token
        self._at += is_next
        return is_next

    async def name(self) -> str:
        """Consume and return a quoted field name, which must be `if`, `then` or `else`."""
        await self.take(b'"')
        self._pause_at -= ITEM_BYTES
        end = self._text.find(b'"', self._at, self._at + _NAME_BYTES_MAX) + 1
        name = a.from_json(bytes(self._text[self._at - 1 : end]), _name) if end else ""
        if name not in _LISTS:
            raise self.invalid("`if`, `then` or `else`")
        self._at = end
        return name

    async def items(self, decoder: msgspec.json.Decoder[Any]) -> list[Any]:
        """Consume a JSON array, and return its objects as `decoder` decodes them.

        Too many items raise TooLarge, and too little memory raises Overloaded.
        """
        await self.take(b"[")
        found: list[Any] = []
        has_more = not await self.skips(b"]")
        while has_more:
            require_transaction_size(len(found) + 1, 0)
            await self.take(b"{")
            start = self._at - 1
            await self._skip_object()
            found.append(self._item(start, decoder))
            has_more = await self.take(b",]") == b","
        return found

    def invalid(self, expected: str) -> InvalidRequest:
        """Return the error that says what was `expected` at the current byte of the body."""
        return InvalidRequest(f"the body is not the expected JSON: expected {expected} (byte {self._at})")

    def _item(self, start: int, decoder: msgspec.json.Decoder[Any]) -> object:
        """Decode one item, and count its memory first.

        One wide character can make a Python str use four bytes for every character, so such text counts fourfold until
        it is decoded.
        """
        counted = self._charge.size + ITEM_BYTES + self._at - start
        self._charge.require(counted)
        text = bytes(memoryview(self._text)[start : self._at])
        is_narrow = text.isascii() and b"\\u" not in text
        self._charge.require(counted + len(text) * (1 if is_narrow else _CHARACTER_BYTES_MAX))
        item = a.from_json(text, decoder)
        if not is_narrow:
            self._charge.set(counted + sum(map(sys.getsizeof, filter(None, msgspec.structs.astuple(item)))))
        self._pause_at -= ITEM_BYTES
        return item

    async def _skip_object(self) -> None:
        """Move past the end of a JSON object, which must contain no nested object."""
        while (found := await self._after(_IN_OBJECT)) != b"}":
            if found in (b"", b"{"):
                raise self.invalid("`}`")
            if found == b'"':
                await self._skip_string()
        self._at += 1

    async def _skip_string(self) -> None:
        self._at += 1
        while (found := await self._after(_IN_STRING)) != b'"':
            if self._at + len(found) >= len(self._text):
                raise self.invalid('`"`')
        self._at += 1

    async def _after(self, pattern: re.Pattern[bytes]) -> bytes:
        """Skip at most one chunk of text that matches. Return the next byte without consuming it, or b"" at the end."""
        if self._at >= self._pause_at:
            await asyncio.sleep(0)
            self._pause_at = self._at + CHUNK_BYTES
        match = pattern.match(self._text, self._at, self._at + CHUNK_BYTES)
        assert match is not None
        self._at = match.end()
        return bytes(self._text[self._at : self._at + 1])
