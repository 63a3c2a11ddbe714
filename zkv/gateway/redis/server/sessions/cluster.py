"""The commands by which clients of a Redis Cluster find the nodes."""

from zkv.gateway.redis.commands.registry import COMMANDS
from zkv.gateway.redis.commands.required_rights import ANY_USER
from zkv.gateway.redis.model.rows import SLOTS, slot_of
from zkv.gateway.redis.protocol.replies import OK, RedisError, Reply, Verbatim
from zkv.gateway.redis.server.sessions.registry import Words, outside_transactions, session_command
from zkv.gateway.redis.server.sessions.session import Session
from zkv.gateway.redis.server.topology.cluster_slots import ClusterMode
from zkv.gateway.redis.server.topology.modes import Address


def _cluster(session: Session) -> ClusterMode:
    if not isinstance(session.mode, ClusterMode):
        raise RedisError("ERR This instance has cluster support disabled")
    return session.mode


@session_command("readonly", 1, "Do nothing: a Redis Cluster of gateways has no replicas", right=ANY_USER)
@session_command("readwrite", 1, "Do nothing: a Redis Cluster of gateways has no replicas", right=ANY_USER)
async def _readonly(session: Session, words: Words) -> Reply:
    return OK


@session_command("asking", 1, "Do nothing: no gateway replies ASK", right=ANY_USER)
async def _asking(session: Session, words: Words) -> Reply:
    _cluster(session)
    return OK


@session_command("cluster|info", 2, "Describe the state of the Redis Cluster", right=ANY_USER)
async def _info(session: Session, words: Words) -> Reply:
    cluster = _cluster(session)
    fields = {
        "state": "ok",
        "slots_assigned": SLOTS,
        "slots_ok": SLOTS,
        "slots_pfail": 0,
        "slots_fail": 0,
        "known_nodes": len(cluster.members),
        "size": len(cluster.members),
        "current_epoch": cluster.epoch,
        "my_epoch": cluster.epoch,
    }
    return Verbatim("".join([f"cluster_{name}:{value}\r\n" for name, value in fields.items()]))


@session_command("cluster|slots", 2, "List the ranges of slots, with their gateways", right=ANY_USER)
async def _slots(session: Session, words: Words) -> Reply:
    cluster = _cluster(session)
    return [
        [*_bounds(cluster, one), [one.host.encode(), one.port, one.node_id.encode(), {}]] for one in cluster.members
    ]


@session_command("cluster|shards", 2, "List the gateways, with their slots", right=ANY_USER)
async def _shards(session: Session, words: Words) -> Reply:
    cluster = _cluster(session)
    return [{b"slots": [*_bounds(cluster, one)], b"nodes": [_node(one)]} for one in cluster.members]


def _node(member: Address) -> Reply:
    return {
        b"id": member.node_id.encode(),
        b"port": member.port,
        b"ip": member.host.encode(),
        b"endpoint": member.host.encode(),
        b"role": b"master",
        b"replication-offset": 0,
        b"health": b"online",
    }


@session_command("cluster|nodes", 2, "List the gateways as text", right=ANY_USER)
async def _nodes(session: Session, words: Words) -> Reply:
    cluster, lines = _cluster(session), []
    for epoch, one in enumerate(cluster.members, 1):
        flags, (first, last) = "myself,master" if one == cluster.address else "master", _bounds(cluster, one)
        lines.append(f"{one.node_id} {one}@0 {flags} - 0 0 {epoch} connected {first}-{last}\n")
    return Verbatim("".join(lines))


def _bounds(cluster: ClusterMode, member: Address) -> tuple[int, int]:
    slots = cluster.slots_of(member)
    return slots[0], slots[-1]


@session_command("cluster|myid", 2, "Name this gateway", right=ANY_USER)
async def _myid(session: Session, words: Words) -> Reply:
    return _cluster(session).address.node_id.encode()


@session_command("cluster|keyslot", 3, "Compute the slot of a key", right=ANY_USER)
async def _keyslot(session: Session, words: Words) -> Reply:
    _cluster(session)
    return slot_of(words[0])


@session_command("cluster|replicas", 3, "Return an empty list: all gateways are masters", right=ANY_USER)
@session_command("cluster|slaves", 3, "Return an empty list: all gateways are masters", right=ANY_USER)
async def _replicas(session: Session, words: Words) -> Reply:
    if words[0] not in [one.node_id.encode() for one in _cluster(session).members]:
        raise RedisError(f"ERR Unknown node {words[0][:128].decode(errors='replace')}")
    return []


# Cluster clients send the next two commands to each node, but all gateways share their functions. So the error of a
# repetition becomes a success.


@outside_transactions("function|load")
async def _load_function(session: Session, words: Words) -> Reply:
    reply = await session.run(COMMANDS["function|load"], words)
    if not _is_repeated(session, reply, "already exists"):
        return reply
    listed = await session.run(COMMANDS["function|list"], [b"WITHCODE"])
    libraries = [one for one in listed if isinstance(one, dict)] if isinstance(listed, list) else []
    return next((one[b"library_name"] for one in libraries if one[b"library_code"] == words[-1]), reply)


@outside_transactions("function|delete")
async def _delete_function(session: Session, words: Words) -> Reply:
    reply = await session.run(COMMANDS["function|delete"], words)
    return OK if _is_repeated(session, reply, "not found") else reply


def _is_repeated(session: Session, reply: Reply, error: str) -> bool:
    has_others = isinstance(session.mode, ClusterMode) and len(session.mode.members) > 1
    return has_others and isinstance(reply, RedisError) and str(reply).endswith(error)
