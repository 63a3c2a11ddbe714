"""`zkv nodes`: list the nodes, and drain, remove, replace or change one."""

import time
from typing import Annotated

import typer

import zkv
from zkv.cli import options as o
from zkv.cli.completion import node_names
from zkv.cli.progress_lines import ProgressLines
from zkv.cli.render import note
from zkv.cli.units import duration_option
from zkv.core.client import admin
from zkv.core.shardmap.messages import NodeAdminState
from zkv.errors import InvalidRequest, NotPossible, Timeout

app = typer.Typer(invoke_without_command=True)

_POLL_S = 0.2

NodeArgument = Annotated[str, typer.Argument(metavar="NODE", help="ID of the node.", autocompletion=node_names)]
WaitOption = Annotated[bool, typer.Option("--wait/--no-wait", help="Wait until the node has no replicas.")]
WithinOption = Annotated[float, duration_option("--within", least=1, help="Maximum time to wait.")]
WITHIN_S = 3_600.0


@app.callback()
def nodes(
    context: typer.Context,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
    as_json: o.JsonOption = False,
) -> None:
    """List the nodes, or change one with a subcommand.

    Example: zkv nodes --json
    """
    if context.invoked_subcommand is None:
        from zkv.cli.cluster import status  # only the list needs the monitoring

        status.nodes(address, timeout, as_json)


@app.command()
def drain(
    node: NodeArgument,
    wait: WaitOption = True,
    within: WithinOption = WITHIN_S,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
) -> None:
    """Move all replicas away from NODE.

    The node serves requests until then, and can be stopped afterwards.

    Example: zkv nodes drain node4
    """
    with o.connected(address, timeout) as client:
        client.ask(admin.change_node(node, "drain")).result()
        if wait:
            wait_until_empty(client, node, within)


@app.command()
def undrain(node: NodeArgument, address: o.AddressOption = o.ADDRESS, timeout: o.TimeoutOption = o.TIMEOUT_S) -> None:
    """Cancel the drain of NODE.

    The node keeps its remaining replicas and gets new ones.

    Example: zkv nodes undrain node4
    """
    with o.connected(address, timeout) as client:
        client.ask(admin.change_node(node, "undrain")).result()


@app.command()
def remove(
    node: NodeArgument,
    yes: o.YesOption = False,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
) -> None:
    """Remove NODE from the cluster permanently.

    Its replicas are rebuilt on other nodes. Drain a node that is up first. Prompts for confirmation; without a
    terminal, --yes is required.

    Example: zkv nodes remove node4 --yes
    """
    o.confirm(f"Remove {node} permanently? Its data directory cannot be used again.", yes=yes, effect=f"removes {node}")
    with o.connected(address, timeout) as client:
        client.ask(admin.change_node(node, "remove")).result()


@app.command()
def replace(
    old: Annotated[str, typer.Argument(metavar="OLD", help="Node to replace.", autocompletion=node_names)],
    new: Annotated[
        str,
        typer.Argument(
            metavar="NEW", help="Node that gets the replicas; it must have joined.", autocompletion=node_names
        ),
    ],
    yes: o.YesOption = False,
    wait: WaitOption = True,
    within: WithinOption = WITHIN_S,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
) -> None:
    """Move all replicas of OLD to NEW.

    If OLD is down, they are rebuilt on NEW immediately. Prompts for confirmation; without a terminal, --yes is
    required.

    Example: zkv nodes replace node2 node5 --yes
    """
    o.confirm(f"Move all replicas of {old} to {new}?", yes=yes, effect=f"moves all replicas of {old} to {new}")
    with o.connected(address, timeout) as client:
        client.ask(admin.change_node(old, "replace", heir=new)).result()
        if wait:
            wait_until_empty(client, old, within)


@app.command("set")
def set_node(
    node: NodeArgument,
    weight: Annotated[float | None, typer.Option(help="Relative share of the data.", metavar="W")] = None,
    zone: Annotated[str | None, typer.Option(help="Failure domain.", metavar="ZONE")] = None,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
) -> None:
    """Set the weight or zone of NODE.

    This overrides the options of the process.

    Example: zkv nodes set node4 --weight 2 --zone cellar
    """
    if weight is None and zone is None:
        raise InvalidRequest("nothing to set: give --weight or --zone")
    with o.connected(address, timeout) as client:
        client.ask(admin.change_node(node, "set", weight=weight, zone=zone)).result()


def wait_until_empty(client: zkv.Client, node: str, within_s: float) -> None:
    """Poll the shard map until the node has no replica, or is no longer in the map. Show the progress.

    Raises Timeout after `within_s`, NotPossible if another command cancels the drain, or Unavailable.
    """
    end, lines = time.monotonic() + within_s, ProgressLines(at_once=True)
    while True:
        shard_map = client.shard_map()
        info = next((info for info in shard_map.nodes if info.node == node), None)
        members = [m for s in shard_map.shards for m in (*s.membership.voters, *s.membership.learners)]
        left = sum(member.node == node for member in members)
        if info is None or not left:
            note(f"{node} has no replicas")
            return
        if info.admin_state == NodeAdminState.SERVING:
            raise NotPossible(f"the drain of {node} was cancelled by another command")
        if time.monotonic() > end:
            what = f"{node} still has {left} replicas after {within_s:g} s; the drain continues in the background"
            raise Timeout(what, effect="done")
        lines.show(f"replicas left on {node}: {left:,}")
        time.sleep(_POLL_S)
