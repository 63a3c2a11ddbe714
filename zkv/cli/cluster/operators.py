"""Commands about operators: list and cancel them, and move a replica or the leadership of a shard to a named node."""

import time
from typing import Annotated

import typer

import zkv
from zkv.cli import options as o
from zkv.cli.cluster.nodes import WITHIN_S, WithinOption
from zkv.cli.cluster.status import load_cluster_state
from zkv.cli.completion import node_names
from zkv.cli.progress_lines import ProgressLines
from zkv.cli.render import note, print_json, show_rows
from zkv.core.client import admin
from zkv.errors import NotPossible, Timeout, Unavailable

app = typer.Typer(invoke_without_command=True)

_POLL_S = 0.2

ShardArgument = Annotated[int, typer.Argument(metavar="SHARD", help="Number from `zkv shards`.")]


@app.callback()
def operators(
    context: typer.Context,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
    as_json: o.JsonOption = False,
) -> None:
    """List the running operators, such as replica moves, or start one with a subcommand.

    Each operator has its next step and the progress of its snapshot.

    Example: zkv operators
    """
    if context.invoked_subcommand is not None:
        return
    with o.connected(address, timeout) as client:
        state = load_cluster_state(client)
    if not state.has_coordinator:
        raise Unavailable("the running operators are unknown: no leading coordinator has answered")
    rows = state.operator_rows()
    if as_json:
        print_json({"operators": rows})
    elif rows:
        show_rows(rows, as_json=False, spare=("of", "bytes_per_s", "bytes"))
    else:
        note("no operator is running")


@app.command()
def cancel(
    operator: Annotated[int, typer.Argument(metavar="ID", help="ID from `zkv operators`.")],
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
) -> None:
    """Cancel an operator and undo its changes.

    Its shard gets no new operator for one minute. A split or merge that the shard has already started is completed and
    stays listed until then.

    Example: zkv operators cancel 12
    """
    with o.connected(address, timeout) as client:
        client.ask(admin.cancel_operator(operator)).result()


@app.command()
def move(
    shard: ShardArgument,
    source: Annotated[
        str, typer.Option("--from", metavar="NODE", help="Node that loses its replica.", autocompletion=node_names)
    ],
    target: Annotated[
        str, typer.Option("--to", metavar="NODE", help="Node that gets the replica.", autocompletion=node_names)
    ],
    wait: Annotated[bool, typer.Option("--wait/--no-wait", help="Wait until the replica has moved.")] = True,
    within: WithinOption = WITHIN_S,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
) -> None:
    """Move one replica of SHARD to another node.

    The shard serves requests during the move. If the replica leads the shard, the new one leads it afterwards.

    Example: zkv operators move 3 --from node1 --to node4
    """
    with o.connected(address, timeout) as client:
        client.move_replica(shard, source, target)
        if wait:
            wait_until_moved(client, shard, source, target, within)


@app.command()
def lead(
    shard: ShardArgument,
    target: Annotated[
        str, typer.Option("--to", metavar="NODE", help="Node with a replica of the shard.", autocompletion=node_names)
    ],
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
) -> None:
    """Transfer the leadership of SHARD to a node that has a replica of it.

    Example: zkv operators lead 3 --to node2
    """
    with o.connected(address, timeout) as client:
        client.transfer_leadership(shard, target)


def wait_until_moved(client: zkv.Client, shard: int, source: str, target: str, within_s: float) -> None:
    """Poll the shard map until the node `target` is a voter of the shard and `source` is not.

    Raises Timeout after `within_s`, NotPossible if the move was cancelled or rolled back, or Unavailable.
    """
    end, lines = time.monotonic() + within_s, ProgressLines()
    while True:
        planned_at = _version_without_operator(client, shard)
        shard_map = client.shard_map()
        info = next((info for info in shard_map.shards if info.shard == shard), None)
        nodes = {member.node for member in (info.membership.voters if info is not None else ())}
        if target in nodes and source not in nodes:
            return
        if planned_at is not None and shard_map.version >= planned_at:
            raise NotPossible(f"the move of shard {shard} to {target} was cancelled or rolled back")
        if time.monotonic() > end:
            what = f"shard {shard} has not moved to {target} after {within_s:g} s; the move continues in the background"
            raise Timeout(what, effect="done")
        step = f"waits to leave {source}" if target in nodes else f"is being copied to {target}"
        lines.show(f"shard {shard} {step}")
        time.sleep(_POLL_S)


def _version_without_operator(client: zkv.Client, shard: int) -> int | None:
    """Return the coordinator's map version if no operator runs on the shard.

    Returns None if one does, or if no leading coordinator has answered.
    """
    for status in client.status().values():
        if status is not None and status.get("role") == "coordinator" and status.get("leading"):
            operators, version = status.get("operators"), status.get("map_version")
            is_running = isinstance(operators, list) and any(row["shard"] == shard for row in operators)
            return version if isinstance(version, int) and not is_running else None
    return None
