"""Commands that preview a change of the nodes and apply exactly that change: plan ..., apply."""

from collections.abc import Callable
from pathlib import Path
from typing import Annotated, Literal

import msgspec
import typer

import zkv
from zkv.cli import options as o
from zkv.cli.cluster.nodes import WITHIN_S, NodeArgument, WaitOption, WithinOption, wait_until_empty
from zkv.cli.cluster.status import load_cluster_state
from zkv.cli.completion import node_names
from zkv.cli.render import data_input, human_bytes, show_rows
from zkv.core.client import admin
from zkv.core.protocol.messages import PlanAnswer
from zkv.core.shardmap.messages import ClusterSettings
from zkv.errors import InvalidRequest
from zkv.monitoring.cluster_state import ClusterState
from zkv.monitoring.majorities import majority_risks

app = typer.Typer(help="Preview the replica moves of a change.", no_args_is_help=True)

_REPLICAS_PER_S = 1  # for an empty shard: adding, promoting and removing a replica take about a second


class SavedPlan(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The JSON output of `zkv plan --json` and the input of `zkv apply`."""

    action: str
    node: str
    plan: int
    version: int
    moves: list[dict[str, object]]
    replacement: str = msgspec.field(default="", name="heir")
    bytes: int | None = None
    estimated_s: float | None = None
    risks: list[str] = []


def _plan_command(action: Literal["drain", "undrain", "remove"]) -> Callable[..., None]:
    def command(
        node: NodeArgument,
        address: o.AddressOption = o.ADDRESS,
        timeout: o.TimeoutOption = o.TIMEOUT_S,
        as_json: o.JsonOption = False,
    ) -> None:
        with o.connected(address, timeout) as client:
            _show_plan(client, action, node, "", as_json=as_json)

    command.__doc__ = f"""Preview `zkv nodes {action} NODE`.

    The plan has the replica moves, their bytes, the estimated time and the risks.

    Example: zkv plan {action} node4 --json > plan.json
    """
    return command


for _action in ("drain", "undrain", "remove"):
    app.command(_action)(_plan_command(_action))


@app.command("replace")
def plan_replace(
    old: Annotated[str, typer.Argument(metavar="OLD", help="Node to replace.", autocompletion=node_names)],
    new: Annotated[
        str, typer.Argument(metavar="NEW", help="Node that would get the replicas.", autocompletion=node_names)
    ],
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
    as_json: o.JsonOption = False,
) -> None:
    """Preview `zkv nodes replace OLD NEW`.

    The plan has the replica moves, their bytes, the estimated time and the risks.

    Example: zkv plan replace node2 node5
    """
    with o.connected(address, timeout) as client:
        _show_plan(client, "replace", old, new, as_json=as_json)


def apply(
    plan: Annotated[Path, typer.Argument(metavar="FILE", help="Output of `zkv plan ... --json`; - is stdin.")],
    yes: o.YesOption = False,
    wait: WaitOption = True,
    within: WithinOption = WITHIN_S,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
) -> None:
    """Apply a plan from `zkv plan ... --json`.

    The plan is rejected if the shard map has changed since. Prompts for confirmation; without a terminal, --yes is
    required.

    Example: zkv apply plan.json --yes
    """
    text = data_input().read() if str(plan) == "-" else plan.read_bytes()
    try:
        saved = msgspec.json.decode(text, type=SavedPlan)
    except ValueError as error:  # also a UnicodeDecodeError, which is no MsgspecError
        raise InvalidRequest(f"{plan} is not a plan from `zkv plan --json`: {error}") from error
    change = f"{saved.action} {saved.node}" + (f" by {saved.replacement}" if saved.replacement else "")
    o.confirm(
        f"Apply {plan}: {change} (replica moves: {len(saved.moves)})?", yes=yes, effect=f"applies the plan: {change}"
    )
    with o.connected(address, timeout) as client:
        client.ask(admin.change_node(saved.node, saved.action, heir=saved.replacement, plan=saved.plan)).result()
        if wait and saved.action in ("drain", "replace"):
            wait_until_empty(client, saved.node, within)


def _show_plan(client: zkv.Client, action: str, node: str, replacement: str, *, as_json: bool) -> None:
    answer = client.ask(admin.plan_node(node, action, heir=replacement)).result()
    saved = _saved(answer, action, node, replacement, load_cluster_state(client))
    if as_json:
        print(msgspec.json.encode(saved).decode())
        return
    if saved.moves:
        show_rows(saved.moves, as_json=False)
    size = "unknown" if saved.bytes is None else human_bytes(saved.bytes)
    print(f"{len(saved.moves)} replicas, {size}, about {saved.estimated_s:.0f} s; at map version {saved.version}")
    for risk in saved.risks:
        print(f"risk: {risk}")


def _saved(answer: PlanAnswer, action: str, node: str, replacement: str, state: ClusterState) -> SavedPlan:
    tuning = state.map.tuning
    moves: list[dict[str, object]] = []
    sizes: list[int | None] = []
    for move in answer.moves:
        size = state.shard_bytes(move.shard)
        sizes.append(size)
        target = move.target or None
        moves.append({"shard": move.shard, "from": move.source, "to": target, "bytes": size, "why": move.why})
    known = [size for size in sizes if size is not None]
    return SavedPlan(
        action,
        node,
        answer.plan,
        answer.version,
        moves,
        replacement,
        bytes=None if len(known) < len(sizes) else sum(known),
        estimated_s=_estimated_s(len(moves), sum(known), tuning),
        risks=_risks(answer, state, action, node),
    )


def _estimated_s(moves: int, size: int, tuning: ClusterSettings) -> float:
    """Estimate the seconds that `moves` replica moves with `size` bytes in all will take.

    That is the time to send the bytes at the rate limit of one node, plus about a second for each round of moves.
    """
    copying = size / tuning.bytes_per_s if tuning.bytes_per_s else 0.0
    return round(copying + moves / (_REPLICAS_PER_S * tuning.moves_per_node), 1)


def _risks(answer: PlanAnswer, state: ClusterState, action: str, node: str) -> list[str]:
    risks = [f"shard {move.shard}: no node can take the replica" for move in answer.moves if not move.target]
    risks += majority_risks(state, [(move.shard, move.source, move.target) for move in answer.moves if move.target])
    if state.under_replicated:
        risks.append(f"shards {state.under_replicated} are already under-replicated")
    if action == "remove":
        risks.append(f"the shards of {node} have one replica fewer until they are rebuilt")
    if any(state.shard_bytes(move.shard) is None for move in answer.moves):
        risks.append("some shards are not counted yet: the real size and time are higher")
    return risks
