"""Hello messages of incompatible versions are decoded as far as the version, whatever their other fields are."""

from collections.abc import Callable

import msgpack
import pytest

from zkv.core.message import Message
from zkv.core.protocol import messages as m
from zkv.core.protocol.coordinator_group import CoordinatorHello, CoordinatorInfo
from zkv.core.protocol.frames import PeerFrame
from zkv.core.protocol.versions import PROTOCOL_VERSION
from zkv.errors import BadFrame
from zkv.ids import NodeId, ReplicaId
from zkv.wire import codec

Decode = Callable[[bytes], Message]
UNKNOWN = CoordinatorInfo(NodeId("c1"), "", "")
FAR = PROTOCOL_VERSION + 2
NEW_FIELD = {"what": ["later", "versions", {"may": "add"}]}


def frame(*fields: object) -> bytes:
    packed: bytes = msgpack.packb(list(fields))
    return packed


HELLO = frame(40, 5, FAR, 77, NEW_FIELD)
WELCOME = frame(41, 5, FAR, 77, "n1", "node", 9, NEW_FIELD)
REGISTER = frame(60, "n1", 11, 77, {"ip": 11}, None, "heavy", FAR, NEW_FIELD, NEW_FIELD)
COORDINATOR_HELLO = frame(80, "c1", 11, FAR, NEW_FIELD)
PEER_FRAME = frame(3, 77, "n1", 11, [[99, NEW_FIELD], 4], "lane", 9.5, [1, 2, 3], FAR, NEW_FIELD)


@pytest.mark.parametrize(
    ("decode", "incompatible", "expected"),
    [
        (codec.decode_to_node, HELLO, m.Hello(5, FAR, 0)),
        (codec.decode_to_coordinator, HELLO, m.Hello(5, FAR, 0)),
        (codec.decode_to_client, WELCOME, m.Welcome(5, FAR, 77, "n1", "node", 0)),
        (codec.decode_to_coordinator, REGISTER, m.Register(NodeId("n1"), 11, 77, "", "", 1.0, FAR, ())),
        (codec.decode_to_node, PEER_FRAME, PeerFrame(77, NodeId("n1"), 11, (), protocol=FAR)),
        (codec.decode_to_coordinator, PEER_FRAME, PeerFrame(77, NodeId("n1"), 11, (), protocol=FAR)),
        (
            codec.decode_to_coordinator,
            COORDINATOR_HELLO,
            CoordinatorHello(NodeId("c1"), 11, FAR, UNKNOWN, ReplicaId(0), ()),
        ),
    ],
    ids=["hello to a node", "hello", "welcome", "register", "peer frame", "peer frame to a coordinator", "coordinator"],
)
def test_hello_of_incompatible_version_is_decoded(decode: Decode, incompatible: bytes, expected: Message) -> None:
    assert decode(incompatible) == expected


@pytest.mark.parametrize("protocol", [PROTOCOL_VERSION - 1, PROTOCOL_VERSION, PROTOCOL_VERSION + 1])
def test_invalid_frame_of_compatible_version_is_rejected(protocol: int) -> None:
    with pytest.raises(BadFrame):
        codec.decode_to_node(frame(40, 5, protocol, 77, NEW_FIELD))


@pytest.mark.parametrize(
    ("decode", "incompatible"),
    [
        (codec.decode_to_node, WELCOME),
        (codec.decode_to_node, REGISTER),
        (codec.decode_to_client, HELLO),
        (codec.decode_to_client, PEER_FRAME),
        (codec.decode_to_node, HELLO[:-1]),
        (codec.decode_to_node, HELLO + b"\0"),
        (codec.decode_to_node, frame(40, 5, "three", 77)),
        (codec.decode_from_coordinator, REGISTER),
    ],
    ids=[
        "welcome to a node",
        "register to a node",
        "hello to a client",
        "peers to a client",
        "cut",
        "long",
        "type",
        "at",
    ],
)
def test_misplaced_or_damaged_hello_is_rejected(decode: Decode, incompatible: bytes) -> None:
    with pytest.raises(BadFrame):
        decode(incompatible)
