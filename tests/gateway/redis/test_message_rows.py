"""Messages keep their kind between gateways."""

import msgspec
import pytest

from zkv.gateway.redis.cluster.pubsub_rows import MessageReader, message_rows
from zkv.gateway.redis.commands.registry import Message


@pytest.mark.parametrize("text", [b"short", b"long" * 300_000], ids=len)
def test_a_message_of_spublish_stays_one(text):
    messages, reader = [Message(b"a", text), Message(b"b", b"", is_sharded=True)], MessageReader()
    assert [reader.read(row, 0.0) for row in message_rows("sender", messages)][-1] == messages


def test_rows_are_those_of_the_earlier_release():
    (row,) = message_rows("sender", [Message(b"a", b"text", is_sharded=True)])
    assert msgspec.msgpack.decode(row, type=tuple[str, list[tuple[bytes, bytes]]])[1] == [(b"a", b"text")]
    earlier = msgspec.msgpack.encode(("sender/0", [(b"a", b"text")]))
    assert MessageReader().read(earlier, 0.0) == [Message(b"a", b"text")]
