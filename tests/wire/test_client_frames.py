"""Frames of clients: what only coordinators and nodes may send is refused, whatever its form."""

import msgpack
import msgspec
import pytest

from zkv.core.message import Message
from zkv.core.protocol.access_messages import Login, UserRequest
from zkv.core.protocol.frames import PeerFrame, RequestFrame
from zkv.core.protocol.messages import Hello, MapRequest, NodeHeartbeat
from zkv.core.protocol.required_rights import MESSAGES, Sender
from zkv.ids import NodeId
from zkv.wire import codec
from zkv.wire.client_frames import admitted_frame

PEER = codec.encode(PeerFrame(1, NodeId("n1"), 1, ()))
HEARTBEAT = codec.encode(NodeHeartbeat(NodeId("n1"), 1, 1))


@pytest.mark.parametrize("must_log_in", [True, False])
@pytest.mark.parametrize(
    "frame",
    [
        PEER,
        HEARTBEAT,
        b"\xdc\x00\x09" + PEER[1:],  # the array with a longer header
        PEER[:1] + b"\xcc\x03" + PEER[2:],  # the tag in two bytes
        msgpack.packb({0: 3}),
        b"",
        b"\x91",
    ],
)
def test_a_client_cannot_send_what_servers_send(frame: bytes, must_log_in: bool) -> None:
    assert admitted_frame(frame, must_log_in=must_log_in) is None


def test_a_request_without_a_user_gets_no_token() -> None:
    request, map_request = RequestFrame(1, 1, ()), MapRequest(1)
    for message in (request, map_request):
        frame = codec.encode(message)
        assert admitted_frame(frame, must_log_in=False) == frame
        admitted = admitted_frame(frame, must_log_in=True)
        assert admitted is not None
        assert codec.decode_to_node(admitted) == UserRequest(b"", message)


def test_logins_and_requests_of_users_stay_as_they_are() -> None:
    for message in (Hello(1, 3, 0), Login(1, b"n,,"), UserRequest(b"token", MapRequest(1))):
        frame = codec.encode(message)
        assert admitted_frame(frame, must_log_in=True) == frame


@pytest.mark.parametrize("kind", MESSAGES, ids=lambda kind: kind.__name__)
def test_each_tag_is_admitted_as_its_sender_requires(kind: type[Message]) -> None:
    frame = msgspec.msgpack.encode([kind.__struct_config__.tag, 0])
    admitted = admitted_frame(frame, must_log_in=True)
    assert (admitted is None) == (MESSAGES[kind] is Sender.SERVER)
    assert (admitted == frame) == (MESSAGES[kind] is Sender.ANY)
