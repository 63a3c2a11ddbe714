"""Passes large strings through one connection in pieces: arguments to the cluster, and replies to the client."""

import asyncio
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Final

from zkv.budget import Charge
from zkv.core.shard.large_values.messages import LargeValue
from zkv.errors import ZkvError
from zkv.gateway.connections.incoming_values import Incoming, transfer_charge
from zkv.gateway.redis.commands.registry import find_command
from zkv.gateway.redis.engine.command_batch import Call
from zkv.gateway.redis.engine.error_replies import error_reply
from zkv.gateway.redis.model import rows as r
from zkv.gateway.redis.model.large_elements import loaded_bytes_max
from zkv.gateway.redis.model.large_strings import CopiedString, LargeString, Received, Span, String, stored_string
from zkv.gateway.redis.model.row_store import RowAddress
from zkv.gateway.redis.model.streamed_replies import encode_parts, large_strings_of
from zkv.gateway.redis.protocol.replies import RedisError, Reply, encode

if TYPE_CHECKING:
    from zkv.gateway.redis.server.sessions.session import Session

_SENT_BYTES: Final = 64 * 1024  # the small parts of a reply are collected up to this size before a write


def takes_value(words: Sequence[bytes], length: int) -> bool:
    """Whether the next word of an unfinished command is uploaded while it arrives, in place of being kept.

    The parser asks this only for words that are larger than a piece.
    """
    command = find_command(words[:1])[0] if words else None
    if command is None:
        return False
    return len(words) - 1 in command.values or (len(words) - 1 in command.elements and length > loaded_bytes_max())


async def receive(session: "Session", words: Sequence[bytes], length: int, incoming: Incoming) -> Received:
    """Upload the large argument that follows `words`, and return the placeholder that stands for it.

    If the client may not write it or the upload fails, the rest is discarded and the placeholder has a `refusal`.
    Raises InvalidRequest if the input breaks off.
    """
    word = Received(b"(%d bytes)" % length)
    try:
        word.string = await _upload(session, words, incoming)
    except RedisError as error:
        word.refusal = str(error)
    except ZkvError as error:
        word.refusal = str(error_reply(error))
    session.has_uploaded = True
    session.has_refused_value |= bool(word.refusal)
    async for _ in incoming.parts():  # what a refused command still sends
        pass
    return word


async def _upload(session: "Session", words: Sequence[bytes], incoming: Incoming) -> String:
    command, arguments = find_command(words)
    assert command is not None
    session.rights.require(command, session.database)
    key = arguments[len(arguments) - command.values.start if command.values else 0]
    address = RowAddress(session.database, r.metadata_key(key))
    row = await session.executor.rows.large.upload(address, r.encode_string(b""), incoming.parts())
    return stored_string(address, row) if isinstance(row, LargeValue) else row[r.HEADER_BYTES :]


async def end_uploads(session: "Session", calls: Sequence[Call]) -> None:
    """Discard the uploads of commands that have ended, unless a key has kept them.

    They would otherwise count toward a quota for ten more minutes.
    """
    for word in [word for call in calls for word in call.arguments if type(word) is Received]:
        if isinstance(word.string, LargeString):
            await session.executor.rows.large.discard_parts(word.string.parts)


async def stream(session: "Session", replies: Sequence[Reply], charge: Charge) -> list[bytes]:
    """Send replies with large strings to the client, and release their `charge` and their copies.

    Returns what is left to write of each: normally nothing. If streaming cannot begin, it returns the encoded replies,
    with an error in place of each that has a large string. A later error closes the connection.
    """
    try:
        await _send(session, replies)
    except RedisError as error:
        if session.deliveries is not None:
            session.deliveries.taken.clear()
        return [encode(error if any(large_strings_of(reply)) else reply, session.version) for reply in replies]
    finally:
        charge.set(0)
        await _end_copies(session, replies)
    return [b""] * len(replies)


async def _end_copies(session: "Session", replies: Sequence[Reply]) -> None:
    """Discard the copies from which these replies were sent. See ReplyCopies."""
    for string in large_strings_of(replies):
        if isinstance(string, CopiedString):
            await session.executor.rows.large.discard_parts(string.parts)


async def _send(session: "Session", replies: Sequence[Reply]) -> None:
    """Write replies with large strings, no faster than the client reads them.

    It raises RedisError only before the first byte. A bulk string cannot end early, so a later error closes the
    connection. Replies with copies belong to writes that have taken effect, so they are never refused for lack of
    memory.
    """
    try:
        charge = transfer_charge(is_forced=CopiedString in map(type, large_strings_of(replies)))
    except ZkvError as error:
        raise error_reply(error) from error
    wire, small = session.wire, bytearray()
    try:
        for piece in _pieces(replies, session.version):
            small += await _read(session, piece) if isinstance(piece, Span) else piece
            if len(small) >= _SENT_BYTES and not await _write(session, small):
                return
        wire.write(bytes(small))
    except RedisError, ZkvError:
        wire.close()
    finally:
        charge.set(0)


def _pieces(replies: Sequence[Reply], version: int) -> Iterator[bytes | Span]:
    for reply in replies:
        for part in encode_parts(reply, version):
            yield from part.pieces() if isinstance(part, LargeString) else (part,)


async def _read(session: "Session", span: Span) -> bytes:
    content = await session.executor.rows.large.read(span)
    session.rights.require_read(span.address.database)
    return content


async def _write(session: "Session", data: bytearray) -> bool:
    """Send and clear `data`, wait until the client can take more, and return whether the connection is open."""
    session.wire.write(bytes(data))
    data.clear()
    await asyncio.sleep(0)
    await session.wire.writable()
    return session.wire.is_open()
