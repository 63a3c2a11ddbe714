"""Commands about the cluster: its nodes, and the replica set that drivers see."""

from datetime import UTC, datetime
from typing import Any, Final

from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.layout.collection import Namespace
from zkv.gateway.mongo.call import Call, Reply
from zkv.gateway.mongo.command_fields import DOCUMENT, FLAG, INTEGER, TEXT, Fields
from zkv.gateway.mongo.command_table import Needs
from zkv.gateway.mongo.handlers import command
from zkv.gateway.mongo.replica_set import NAME
from zkv.gateway.mongo.sharding_reports import nodes_as_shards
from zkv.net import machine

_PRIMARY: Final = 1
_SECONDARY: Final = 2
_DOWN: Final = 8
_SHARD_FIELDS: Final[Fields] = {"key": DOCUMENT, "unique": FLAG, "collation": DOCUMENT, "numInitialChunks": INTEGER}


@command("listShards", right=Needs.READ_CLUSTER, is_for_admin=True)
async def list_shards(call: Call) -> Reply:
    """The nodes of the cluster. Each has replicas of many shards."""
    return {"shards": nodes_as_shards(await call.gateway.client.shard_map()), "ok": 1.0}


@command("balancerStatus", right=Needs.READ_CLUSTER, is_for_admin=True)
async def balancer_status(call: Call) -> Reply:
    """Whether the coordinator balances the nodes, and whether a replica is being copied to another node."""
    cluster = await call.gateway.client.shard_map()
    is_moving = any(shard.membership.learners for shard in cluster.shards)
    return {"mode": "full" if cluster.tuning.balance else "off", "inBalancerRound": is_moving, "ok": 1.0}


@command(
    "replSetGetStatus", right=Needs.READ_CLUSTER, fields={"initialSync": FLAG, "forShell": FLAG}, is_for_admin=True
)
async def replica_set_status(call: Call) -> Reply:
    """The gateways as members of the replica set that `hello` describes."""
    if call.peer.is_mongos:
        what = "replSetGetStatus is not supported through mongos"
        raise DocumentError(what, Code.CommandNotFound, details={"info": "mongos"})
    topology = call.gateway.replica_set.topology
    members = [
        _member(number, host, call, is_primary=host == topology.primary) for number, host in enumerate(topology.hosts)
    ]
    return {
        "set": NAME,
        "date": datetime.fromtimestamp(machine.wall_s(), UTC),
        "myState": _PRIMARY if call.peer.address == topology.primary else _SECONDARY,
        "term": topology.election,
        "heartbeatIntervalMillis": 2_000,
        "majorityVoteCount": len(members) // 2 + 1,
        "members": members,
        "ok": 1.0,
    }


def _member(number: int, host: str, call: Call, *, is_primary: bool) -> dict[str, Any]:
    state, name = (_PRIMARY, "PRIMARY") if is_primary else (_SECONDARY, "SECONDARY")
    member = {"_id": number, "name": host, "health": 1.0, "state": state, "stateStr": name}
    if host in call.gateway.replica_set.topology.down:
        member |= {"health": 0.0, "state": _DOWN, "stateStr": "(not reachable/healthy)"}
    return member | ({"self": True} if host == call.peer.address else {})


@command("isdbgrid", right=Needs.NOTHING)
async def is_mongos(call: Call) -> Reply:
    """Succeed only at an address of `--mongos`."""
    if not call.peer.is_mongos:
        raise DocumentError("no such command: 'isdbgrid'", Code.CommandNotFound)
    return {"isdbgrid": 1, "hostname": call.peer.address, "ok": 1.0}


@command("shardCollection", right=Needs.ADMIN, value=TEXT, fields=_SHARD_FIELDS, is_for_admin=True)
async def shard_collection(call: Call) -> Reply:
    """Spread a collection over the nodes at once. If it is empty, the key places its documents."""
    name = call.text(call.name)
    database, _, collection = name.partition(".")
    key, collation = call.document("key"), call.document("collation") or None
    is_unique = bool(call.command.get("unique"))
    namespace = Namespace(database, collection)
    await call.run(call.store.shard_collection(namespace, key, is_unique=is_unique, collation=collation))
    return {"collectionsharded": name, "ok": 1.0}


@command("enableSharding", right=Needs.LOGIN, value=TEXT, is_for_admin=True)
async def enable_sharding(call: Call) -> Reply:
    """Nothing is needed: each collection of each database can be sharded."""
    call.text(call.name)
    return {"ok": 1.0}
