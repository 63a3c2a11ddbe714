"""Hello messages of processes with an incompatible protocol version.

Their other fields may have any form. Only the positions of the fields up to the version are fixed, because new fields
are added at the end. With these, the receiver can refuse the process with a reason.
"""

import msgspec

from zkv.core.protocol import messages as m
from zkv.core.protocol.coordinator_group import CoordinatorHello, CoordinatorInfo
from zkv.core.protocol.frames import PeerFrame
from zkv.core.protocol.versions import is_compatible
from zkv.ids import NodeId, ReplicaId


class _Hello(msgspec.Struct, frozen=True, array_like=True, tag=40):
    id: int
    protocol: int


class _Welcome(msgspec.Struct, frozen=True, array_like=True, tag=41):
    id: int
    protocol: int
    cluster: int
    node: str
    role: str


class _Register(msgspec.Struct, frozen=True, array_like=True, tag=60):
    node: str
    incarnation: int
    cluster: int
    address: msgspec.Raw
    zone: msgspec.Raw
    weight: msgspec.Raw
    protocol: int


class _PeerFrame(msgspec.Struct, frozen=True, array_like=True, tag=3):
    cluster: int
    sender: str
    incarnation: int
    messages: msgspec.Raw
    lane: msgspec.Raw
    sent_ms: msgspec.Raw
    heard_ms: msgspec.Raw
    protocol: int


class _CoordinatorHello(msgspec.Struct, frozen=True, array_like=True, tag=80):
    name: str
    incarnation: int
    protocol: int


AnyHello = m.Hello | m.Welcome | m.Register | PeerFrame | CoordinatorHello

_decoder: msgspec.msgpack.Decoder[_Hello | _Welcome | _Register | _PeerFrame | _CoordinatorHello] = (
    msgspec.msgpack.Decoder(_Hello | _Welcome | _Register | _PeerFrame | _CoordinatorHello)
)


def decode_incompatible_hello(frame: bytes) -> AnyHello | None:
    """Return the hello message of an undecodable frame that states an incompatible version, or None.

    Only the version and the fields that identify the sender and its request are real. The others are placeholders.
    """
    try:
        stated = _decoder.decode(frame)
    except ValueError, RecursionError:
        return None
    if is_compatible(stated.protocol):
        return None
    match stated:
        case _Hello():
            return m.Hello(stated.id, stated.protocol, 0)
        case _Welcome():
            return m.Welcome(stated.id, stated.protocol, stated.cluster, stated.node, stated.role, 0)
        case _Register():
            node = NodeId(stated.node)
            return m.Register(node, stated.incarnation, stated.cluster, "", "", 1.0, stated.protocol, ())
        case _PeerFrame():
            return PeerFrame(stated.cluster, NodeId(stated.sender), stated.incarnation, (), protocol=stated.protocol)
        case _CoordinatorHello():
            name = NodeId(stated.name)
            unknown = CoordinatorInfo(name, "", "")
            return CoordinatorHello(name, stated.incarnation, stated.protocol, unknown, ReplicaId(0), ())
