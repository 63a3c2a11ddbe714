"""Commands that repair by hand what the cluster cannot repair alone: recover shard, recover map, recover drop."""

import time
from contextlib import suppress
from typing import Annotated, Final

import typer

import zkv
from zkv.cli import options as o
from zkv.cli.cluster.recover_drop import recover_drop
from zkv.cli.cluster.recover_map import recover_map
from zkv.cli.cluster.status import load_cluster_state
from zkv.core.client import admin
from zkv.core.coordinator.operators.recovery import is_only_copy, lost_voters, recovery_reject_reason
from zkv.core.shard.recovery import RECOVERY_STEP
from zkv.core.shardmap.shard_map import ShardMap
from zkv.errors import NotPossible, Timeout
from zkv.ids import NodeId, ShardId

app = typer.Typer(help="Recover data after the loss of a majority of disks.", no_args_is_help=True)
app.command("map")(recover_map)
app.command("drop")(recover_drop)
_POLL_S: Final = 0.2
_WAIT_S: Final = 30.0


@app.callback()
def recover() -> None:
    """Recover data after the loss of a majority of disks."""


@app.command("shard")
def recover_shard(
    shard: Annotated[int, typer.Argument(metavar="SHARD", help="Number from `zkv shards`.")],
    node: Annotated[str, typer.Option("--from", metavar="NODE", help="Node with the surviving copy.")],
    accept: Annotated[
        bool, typer.Option("--accept-data-loss", help="Do it. Without this option, nothing is changed.")
    ] = False,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
) -> None:
    """Continue a shard with the copy on one node, after the other disks are lost.

    Acknowledged writes that this copy lacks are lost. The other replicas are rebuilt from it.

    Example: zkv recover shard 3 --from node1 --accept-data-loss
    """
    with o.connected(address, timeout) as client:
        state = load_cluster_state(client)
        info = state.map.shards.get(ShardId(shard))
        status = state.statuses.get(node)
        reason = recovery_reject_reason(state.map, info, NodeId(node))
        if info is not None and status is not None and shard in status.damaged_shards:
            if not is_only_copy(info, NodeId(node)):
                raise NotPossible(f"the copy on {node} is damaged", advice="see docs/operate/damage.md")
            print(f"Shard {shard} continues without its damaged rows. The log of {node} names their keys.")
        elif reason or info is None:
            raise NotPossible(reason, advice="see `zkv shards` and `zkv nodes`")
        else:
            names = " and ".join(sorted(voter.node for voter in lost_voters(state.map, info)))
            replica = status.shards.get(str(shard)) if status is not None else None
            since = _since(replica.leader_seen_ms_ago if replica is not None else -1)
            print(f"Shard {shard} continues with the copy on {node}. {names} lost their disks.")
            print(f"Writes that were acknowledged {since} may be missing.")
        if not accept:
            print("Nothing was changed. Add --accept-data-loss to do it.")
            return
        _promote(client, ShardId(shard), NodeId(node), info.membership.version + RECOVERY_STEP)
        print(f"{node} has recovered shard {shard}. The other replicas are rebuilt from it.")


def _since(leader_seen_ms_ago: int) -> str:
    if leader_seen_ms_ago < 0:
        return "since some time before the last start of this node"
    at_s = time.time() - leader_seen_ms_ago / 1_000
    return f"since {time.strftime('%Y-%m-%dT%H:%M:%SZ', time.gmtime(at_s))}"


def _promote(client: zkv.Client, shard: ShardId, node: NodeId, version: int) -> None:
    """Ask the coordinator to recover the shard from the copy on `node`, until its membership has this version.

    Raises Timeout after _WAIT_S.
    """
    end = time.monotonic() + _WAIT_S
    while time.monotonic() < end:
        shard_map = ShardMap(client.shard_map())
        info = shard_map.shards[shard]
        if info.membership.version >= version:
            return
        with suppress(NotPossible):  # done meanwhile; otherwise the map shows that the shard still needs it
            client.ask(admin.recover_shard(shard, node)).result()
        time.sleep(_POLL_S)
    raise Timeout(
        f"{node} does not lead shard {shard} after {_WAIT_S:g} s", effect="unknown", advice="see its log, and try again"
    )
