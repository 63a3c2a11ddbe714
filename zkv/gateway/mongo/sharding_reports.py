"""Reports where collections are stored, in the terms of MongoDB's sharding, for tools such as `sh.status()`.

A node of zkv is shown as a MongoDB shard. The part of a collection in one shard of zkv is shown as a chunk, on the node
that leads that shard. The bounds of a chunk are keys of the table `documents`, not values of the shard key.
"""

from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from datetime import UTC, datetime
from typing import Any, Final, NamedTuple

from bson import Int64, MaxKey, MinKey, ObjectId, Timestamp

from zkv.core.shard.descriptor import ShardDescriptor, leader_of
from zkv.core.shardmap.messages import MapSnapshot, NodeAdminState, NodeState
from zkv.core.shardmap.partitioner import after_prefix
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.layout.bson_codec import Document, decode
from zkv.documents.store.layout.collection import Collection
from zkv.documents.store.layout.keys import TABLE
from zkv.gateway.mongo.call import Call
from zkv.gateway.mongo.command_table import VERSION
from zkv.net import machine

_SIZES: Final = ("size", "storageSize", "totalIndexSize", "totalSize")


class Placement(NamedTuple):
    """The facts from which the reports are computed.

    `cluster` is the shard map, and `shards` are the shards of the table `documents` in key order. `routers` are the
    addresses that answer as `mongos`.
    """

    cluster: MapSnapshot
    shards: list[ShardDescriptor]
    collections: list[Collection]
    routers: tuple[str, ...]

    def chunks(self, collection: Collection) -> list[ShardDescriptor]:
        """Return the shards whose key ranges overlap that of the collection, in key order."""
        start, end = collection.id, after_prefix(collection.prefixes[-1])
        return [shard for shard in self.shards if shard.start < end and not b"" < shard.end <= start]

    @property
    def sharded(self) -> list[Collection]:
        """The collections that have a shard key from `shardCollection`, or whose key range overlaps several shards."""
        return [one for one in self.collections if one.shard_key is not None or len(self.chunks(one)) > 1]


async def _placement(call: Call, database: str | None = None) -> Placement:
    collections = await call.run(call.store.collections(database))
    cluster = await call.gateway.client.shard_map()
    tables = [table.table for table in cluster.tables if table.name == TABLE]
    shards = sorted((shard for shard in cluster.shards if shard.table in tables), key=lambda shard: shard.start)
    return Placement(cluster, shards, collections, call.gateway.replica_set.topology.routers)


def nodes_as_shards(cluster: MapSnapshot) -> list[Document]:
    """Return the documents of `config.shards`, which show each node of zkv as one MongoDB shard."""
    return [
        {
            "_id": str(node.node),
            "host": node.address,
            "state": int(node.state == NodeState.UP),
            "draining": node.admin_state == NodeAdminState.DRAINING,
        }
        for node in cluster.nodes
    ]


def _version(placement: Placement) -> list[Document]:
    """Return `config.version`. It says 4, because from 5 on tools expect a history of chunk moves, which zkv lacks."""
    return [{"_id": 1, "currentVersion": 4, "clusterId": ObjectId(placement.cluster.cluster.to_bytes(12, "big"))}]


def _routers(placement: Placement) -> list[Document]:
    now = datetime.fromtimestamp(machine.wall_s(), UTC)  # the row of a gateway expires within seconds
    return [{"_id": address, "ping": now, "mongoVersion": VERSION} for address in placement.routers]


def _settings(placement: Placement) -> list[Document]:
    is_on = placement.cluster.tuning.balance
    return [{"_id": "balancer", "mode": "full" if is_on else "off", "stopped": not is_on}]


def _databases(placement: Placement) -> list[Document]:
    """Return `config.databases`. No primary shard is named, because each collection can be on another node."""
    return [{"_id": name} for name in dict.fromkeys(one.namespace.database for one in placement.collections)]


def _collections(placement: Placement) -> list[Document]:
    return [
        {
            "_id": str(one.namespace),
            "uuid": one.uuid_value,
            "timestamp": Timestamp(0, 1),  # tools then find the chunks by `uuid`
            "key": dict(one.shard_key or {"_id": 1}),
            "unique": one.is_shard_key_unique,
            "noBalance": False,
        }
        for one in placement.sharded
    ]


def _chunks(placement: Placement) -> list[Document]:
    return [chunk for collection in placement.sharded for chunk in _chunks_of(collection, placement.chunks(collection))]


def _node_of(shard: ShardDescriptor) -> str:
    """Return the node of the shard's leader, or that of its first voter while it has no leader."""
    return str(leader_of(shard) or shard.membership.voters[0].node)


def _chunks_of(collection: Collection, shards: list[ShardDescriptor]) -> Iterator[Document]:
    bounds = [MinKey(), *(shard.start.removeprefix(collection.id).hex() for shard in shards[1:]), MaxKey()]
    for place, shard in enumerate(shards):
        yield {
            "_id": f"{collection.namespace}-{shard.shard}",
            "uuid": collection.uuid_value,
            "min": {"zkvKey": bounds[place]},
            "max": {"zkvKey": bounds[place + 1]},
            "shard": _node_of(shard),
            "lastmod": Timestamp(shard.range_version % 2**32, 0),
            "zkvShard": Int64(shard.shard),
            "replicas": [str(member.node) for member in shard.membership.voters],
        }


CONFIG: Final[Mapping[str, Callable[[Placement], list[Document]]]] = {
    "version": _version,
    "shards": lambda placement: nodes_as_shards(placement.cluster),
    "mongos": _routers,
    "settings": _settings,
    "databases": _databases,
    "collections": _collections,
    "chunks": _chunks,
    "tags": lambda _: [],  # there are no zones
}


async def config_documents(name: str, call: Call) -> list[Document]:
    """Compute the documents of the collection `name` in `config`, such as `chunks`, from the shard map.

    Raises ZkvError, also if the client may not read the cluster.
    """
    call.require_cluster()
    return CONFIG[name](await _placement(call))


async def collection_stats(call: Call) -> list[Document]:
    """The documents of `$collStats`, one for each node that leads a part of the collection. Raises ZkvError."""
    namespace = call.namespace
    stage = call.array("pipeline")[0]
    cursor = await call.run(call.store.aggregate(namespace, [stage]))
    [whole] = map(decode, await call.run(cursor.next_batch(2)))
    placement = await _placement(call, namespace.database)
    collection = next((one for one in placement.collections if one.namespace == namespace), None)
    if collection is None:
        raise DocumentError(f"Collection [{namespace}] not found.", Code.NamespaceNotFound)
    counts = await _documents_by_node(call, placement, collection, whole["count"])
    stats, total = whole["storageStats"], sum(counts.values())
    return [
        whole | {"shard": node, "count": count, "storageStats": _part_of(stats, count, total)}
        for node, count in counts.items()
    ]


async def data_distribution(call: Call) -> list[Document]:
    """Return the documents of `$shardedDataDistribution`: each sharded collection's count and size by node.

    Raises ZkvError, also if the client may not read the cluster.
    """
    call.require_cluster()
    placement, found = await _placement(call), list[Document]()
    for collection in placement.sharded:
        stats = await call.run(call.store.collection_stats(collection.namespace))
        counts = await _documents_by_node(call, placement, collection, stats["count"])
        shards = [
            {"shardName": node, "numOwnedDocuments": count, "ownedSizeBytes": count * stats["avgObjSize"]}
            | {"numOrphanedDocs": 0, "orphanedSizeBytes": 0}
            for node, count in counts.items()
        ]
        found.append({"ns": str(collection.namespace), "shards": shards})
    return found


async def _documents_by_node(call: Call, placement: Placement, collection: Collection, total: int) -> dict[str, int]:
    """Return how many of the collection's documents are in the shards that each node leads.

    If one node leads all those shards, it gets the given `total`. Otherwise the documents are counted by a scan.
    """
    leaders = {_node_of(shard) for shard in placement.chunks(collection)}
    if len(leaders) == 1:
        return dict.fromkeys(leaders, total)
    counts: Counter[str] = Counter()
    for part in await call.run(call.store.distribution(collection.namespace)):
        counts[part.leader or part.nodes[0]] += part.documents
    return dict(sorted(counts.items()))


def _part_of(stats: Mapping[str, Any], count: int, total: int) -> Document:
    """Return the statistics of a collection, scaled down to `count` of its `total` documents."""
    sizes = {name: stats[name] * count // max(total, 1) for name in _SIZES}
    indexes = {name: size * count // max(total, 1) for name, size in stats["indexSizes"].items()}
    return {**stats, **sizes, "count": count, "indexSizes": indexes}
