"""Recognizes frames without new content, such as heartbeats. A process can handle them without a turn."""

from zkv.core.protocol.frames import PeerFrame
from zkv.core.protocol.messages import HeartbeatAck
from zkv.core.shardmap.messages import CoordinatorAddresses, MapDelta, MapVersion
from zkv.core.shardmap.shard_map import ShardMap
from zkv.lab.sim.environment.network import ReceivedFrame
from zkv.wire import codec


def idle_frame(
    frame: ReceivedFrame, current: ShardMap | None
) -> PeerFrame | HeartbeatAck | MapVersion | CoordinatorAddresses | None:
    """Return the frame's message if it has no news, or None if the node needs a turn for it.

    No news is an empty frame of a peer, a coordinator's usual reply to a heartbeat, or a broadcast of the version that
    the map `current` has.
    """
    match frame.channel:
        case "router":
            message = codec.decode_to_node(frame.body)
            return message if isinstance(message, PeerFrame) and not message.messages else None
        case "replies":
            ack = codec.decode_from_coordinator(frame.body)
            return ack if isinstance(ack, HeartbeatAck) and ack.known else None
        case "broadcast":
            return known_version(frame, current)
        case _:
            return None


def known_version(frame: ReceivedFrame, current: ShardMap | None) -> MapVersion | CoordinatorAddresses | None:
    """Return the broadcast if it only announces the version and coordinators of the map `current`, else None."""
    broadcast = codec.decode_broadcast(frame.body)
    if (
        current is None
        or isinstance(broadcast, MapDelta)
        or (broadcast.incarnation, broadcast.version) != (current.incarnation, current.version)
    ):
        return None
    if isinstance(broadcast, CoordinatorAddresses) and (broadcast.coordinators, broadcast.publishers) != (
        current.coordinators,
        current.publishers,
    ):
        return None
    return broadcast
