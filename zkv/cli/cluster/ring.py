"""`zkv ring`: the share of each node in the hash ring."""

from zkv.cli import options as o
from zkv.cli.render import bar, show_rows
from zkv.core.placement.table_placement import ring_of
from zkv.core.shardmap.messages import NodeState
from zkv.core.shardmap.shard_map import ShardMap
from zkv.errors import Unavailable

_RING_SPARE = ("weight", "zone", "fair_percent")


def ring(
    address: o.AddressOption = o.ADDRESS, timeout: o.TimeoutOption = o.TIMEOUT_S, as_json: o.JsonOption = False
) -> None:
    """Show the share of each node on the hash ring.

    The fair share is the weight of the node over the sum of the weights of all nodes that are up. `zkv course vnodes`
    shows what the number of points changes.

    Example: zkv ring
    """
    with o.connected(address, timeout) as client:
        shard_map = ShardMap(client.shard_map())
    up = [node for _, node in sorted(shard_map.nodes.items()) if node.state == NodeState.UP]
    if not up:
        raise Unavailable("the hash ring is empty: no node is up")
    hash_ring = ring_of(up)
    shares = hash_ring.shares()
    weights = sum(node.weight for node in up)
    rows: list[dict[str, object]] = [
        {
            "node": node.node,
            "zone": node.zone,
            "weight": node.weight,
            "points": hash_ring.points_of(node.node),
            "fair_percent": round(100 * node.weight / weights, 2),
            "share_percent": round(100 * shares[node.node], 2),
        }
        for node in up
    ]
    if not as_json:
        highest = max(shares.values())
        rows = [row | {"": bar(shares[node.node], highest)} for row, node in zip(rows, up, strict=True)]
    show_rows(rows, as_json=as_json, spare=_RING_SPARE)
