"""Replies that contain large strings, whose content a connection sends piece by piece."""

from collections.abc import Iterator

from zkv.gateway.redis.model.large_strings import LargeString
from zkv.gateway.redis.protocol.replies import Reply, encode


def encode_parts(reply: Reply, version: int) -> Iterator[bytes | LargeString]:
    """Encode a reply piece by piece. Each large string is yielded as it is, and the caller sends its content."""
    if isinstance(reply, LargeString):
        yield from (b"$%d\r\n" % len(reply), reply, b"\r\n")
    elif isinstance(reply, list | tuple | dict) and any(large_strings_of(reply)):  # no set or pairs have them
        elements = [one for pair in reply.items() for one in pair] if isinstance(reply, dict) else reply
        yield b"%%%d\r\n" % len(reply) if isinstance(reply, dict) and version == 3 else b"*%d\r\n" % len(elements)
        for one in elements:
            yield from encode_parts(one, version)
    else:
        yield encode(reply, version)


def large_strings_of(reply: Reply) -> Iterator[LargeString]:
    """Yield the large strings of a reply. No such string is empty, so `any` tells whether there is one."""
    if isinstance(reply, LargeString):
        yield reply
    elif isinstance(reply, list | tuple | dict):
        for one in reply.values() if isinstance(reply, dict) else reply:
            yield from large_strings_of(one) if type(one) is not bytes else ()
