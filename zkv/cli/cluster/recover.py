"""Commands that repair by hand what the cluster cannot repair alone: recover cluster, shard, map and drop."""

from typing import Annotated

import typer

from zkv.cli import options as o
from zkv.cli.cluster.last_resort import continue_from, finish, losses, require_no_merge, since_when
from zkv.cli.cluster.recover_cluster import recover_cluster
from zkv.cli.cluster.recover_drop import recover_drop
from zkv.cli.cluster.recover_map import recover_map
from zkv.cli.cluster.recover_parts import Loss
from zkv.cli.cluster.status import load_cluster_state
from zkv.cli.completion import node_names
from zkv.core.coordinator.operators.recovery import damage_reject_reason, recovery_reject_reason
from zkv.core.shardmap.lost_disks import lost_voters
from zkv.errors import NotPossible
from zkv.ids import NodeId, ShardId

app = typer.Typer(help="Recover data after the loss of a majority of disks.", no_args_is_help=True)
app.command("cluster")(recover_cluster)
app.command("map")(recover_map)
app.command("drop")(recover_drop)


@app.callback()
def recover() -> None:
    """Recover data after the loss of a majority of disks."""


@app.command("shard")
def recover_shard(
    shard: Annotated[int, typer.Argument(metavar="SHARD", help="Number from `zkv shards`.")],
    node: Annotated[
        str, typer.Option("--from", metavar="NODE", help="Node with the surviving copy.", autocompletion=node_names)
    ],
    accept: Annotated[
        bool, typer.Option("--accept-data-loss", help="Do it. Without this option, nothing is changed.")
    ] = False,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
) -> None:
    """Continue a shard with the copy on one node, after the other disks are lost or all copies are damaged.

    Acknowledged writes that this copy lacks are lost. The other replicas are rebuilt from it.

    Example: zkv recover shard 3 --from node1 --accept-data-loss
    """
    with o.connected(address, timeout) as client:
        state = load_cluster_state(client)
        info = state.map.shards.get(ShardId(shard))
        status = state.statuses.get(node)
        reason = recovery_reject_reason(state.map, info, NodeId(node))
        damaged = [NodeId(name) for name, one in state.statuses.items() if one and shard in one.damaged_shards]
        copies = {NodeId(name): one.shards.get(str(shard)) for name, one in state.statuses.items() if one}
        unusable = [name for name, copy in copies.items() if copy is None or not copy.applied or name in damaged]
        is_led = any(copy is not None and copy.role == "leader" for copy in copies.values())
        lacks_peers = False
        if info is not None and reason and not is_led and node in copies.keys() - unusable:
            lacks_peers = not damage_reject_reason(state.map, info, unusable)
        if node in damaged and is_led:
            reason = f"shard {shard} needs no recovery: its leader repairs the copy on {node}"
        elif info is not None and (node in damaged or lacks_peers):
            reason = damage_reject_reason(state.map, info, unusable)
        elif reason and accept and any(loss.shard == shard for _, loss in losses(client)):
            finish(client)  # an earlier run has recovered the shard
            return
        if reason or info is None:
            raise NotPossible(reason, advice="see `zkv shards` and `zkv nodes`")
        require_no_merge(state.map, state.statuses.values(), info)
        if node in damaged:
            print(f"Shard {shard} continues without its damaged rows, from the copy on {node}.")
        elif lacks_peers:
            print(f"Shard {shard} continues with the copy on {node}. The others are damaged or missing.")
        else:
            names = " and ".join(sorted(voter.node for voter in lost_voters(state.map, info)))
            print(f"Shard {shard} continues with the copy on {node}. {names} lost their disks.")
        if len(info.membership.voters) > 1:
            replica = status.shards.get(str(shard)) if status is not None else None
            since = since_when(replica.complete_ms_ago if replica is not None else -1)
            print(f"Writes that were acknowledged {since} may be missing.")
        if not accept:
            print("Nothing was changed. Add --accept-data-loss to do it.")
            return
        continue_from(client, ShardId(shard), NodeId(node), is_damaged=node in damaged, lacks_peers=lacks_peers)
        print(f"{node} has recovered shard {shard}. The other replicas are rebuilt from it.")
        could_lag = len(info.membership.voters) > 1
        finish(client, [Loss(info.table, info.start, info.end, is_outdated=True)] if could_lag else [])
