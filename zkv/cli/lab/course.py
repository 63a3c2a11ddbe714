"""`zkv course`: experiments for the course "Datos y particionamiento"."""

import re
from collections import Counter
from pathlib import Path
from typing import Annotated, Literal

import typer

from zkv.cli import options as o
from zkv.cli.cluster.status import table_named
from zkv.cli.render import bar, show_rows
from zkv.core.shard.descriptor import leader_of
from zkv.core.shardmap.shard_map import ShardMap
from zkv.errors import InvalidRequest
from zkv.lab.course.ring import RingCheck
from zkv.lab.course.shards import ShardCheck
from zkv.lab.course.steps import Outcome, run_steps
from zkv.lab.tour import placement_stats, plots
from zkv.lab.tour.ring_model import ModelRing, key_tokens, moved_by_method, node_names
from zkv.lab.tour.svg import COLOURS
from zkv.monitoring.cluster_state import Row, range_text

app = typer.Typer(help="Experiments on partitioning, for docs/start/course.md.", no_args_is_help=True)

_KEYS = 10_000
_VIRTUAL_NODES = (1, 10, 100, 1_000)
_VIRTUAL_NODES_MAX = 10_000
_BAR = 20
_PORT_MAX = 65_535

KeysOption = Annotated[int, typer.Option("--keys", metavar="N", min=1, max=1_000_000, help="Number of keys.")]


@app.command()
def keys(
    by: Annotated[
        Literal["node", "shard"],
        typer.Option(help="Count the keys that each node has a copy of, or the keys of each shard."),
    ] = "node",
    prefix: Annotated[str | None, typer.Option(metavar="TEXT", help="Count only keys with this prefix.")] = None,
    table: o.TableOption = o.TABLE,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
    as_json: o.JsonOption = False,
) -> None:
    """Show where the keys of a table are. Reads all their rows.

    Example: zkv course keys --by shard --prefix user09
    """
    with o.connected(address, timeout) as client:
        shard_map = ShardMap(client.shard_map())
        info = table_named(shard_map, table)
        found = (key for key, _ in client.scan(table=table, prefix=o.argument_bytes(prefix) if prefix else None))
        counts = Counter(shard for _, shard in placement_stats.shards_of(shard_map, table, found))
    shards = shard_map.shards_of(info.table)
    rows: list[Row]
    if by == "node":
        held = dict.fromkeys(sorted(shard_map.nodes), 0)
        for shard in shards:
            held |= {voter.node: held[voter.node] + counts[shard.shard] for voter in shard.membership.voters}
        rows, sizes = [{"node": node, "keys": count} for node, count in held.items()], list(held.values())
    else:
        sizes = [counts[shard.shard] for shard in shards]
        rows = [
            {
                "shard": shard.shard,
                "range": range_text(info.partitioner, shard),
                "leader": leader_of(shard),
                "keys": size,
            }
            for shard, size in zip(shards, sizes, strict=True)
        ]
    _show(rows, [*sizes], as_json=as_json)


@app.command()
def vnodes(
    counts: Annotated[
        list[int] | None,
        typer.Argument(
            metavar="[COUNT]...", min=1, max=_VIRTUAL_NODES_MAX, help="Virtual nodes of each node; default: 1 to 1000."
        ),
    ] = None,
    nodes: Annotated[int, typer.Option(metavar="N", min=2, max=len(COLOURS), help="Number of nodes.")] = 3,
    keys: KeysOption = _KEYS,
    picture: Annotated[Path | None, typer.Option(metavar="FILE", help="Draw the rings into this SVG file.")] = None,
    as_json: o.JsonOption = False,
) -> None:
    """Vary the virtual nodes of the course's ring, and show the keys of each node.

    `excess %` is how far the fullest node is above the mean. The command needs no cluster.

    Example: zkv course vnodes 1 5 50 --nodes 5 --picture rings.svg
    """
    if picture is not None and picture.suffix.lower() != ".svg":
        raise InvalidRequest(f"{picture} must end in .svg")
    tokens = key_tokens(keys)
    rings = {count: ModelRing(node_names(nodes), count) for count in counts or _VIRTUAL_NODES}
    if picture is not None:
        plots.draw_rings({f"vnodes = {count:,}": ring for count, ring in rings.items()}, tokens, picture)
    held = [ring.counts(tokens) for ring in rings.values()]
    excesses = [100 * (max(one.values()) * nodes / keys - 1) for one in held]
    rows: list[Row] = [
        {"vnodes": count, **one, "excess_%": round(excess)}
        for count, one, excess in zip(rings, held, excesses, strict=True)
    ]
    _show(rows, excesses, as_json=as_json)


@app.command()
def join(
    nodes: Annotated[int, typer.Option(metavar="N", min=1, max=100, help="Number of nodes before.")] = 3,
    vnodes: Annotated[
        int, typer.Option(metavar="N", min=1, max=_VIRTUAL_NODES_MAX, help="Virtual nodes of each node.")
    ] = 100,
    keys: KeysOption = _KEYS,
    as_json: o.JsonOption = False,
) -> None:
    """Add a node to the course's ring and to `hash(key) % nodes`, and show the keys that move.

    The command needs no cluster.

    Example: zkv course join --nodes 9
    """
    moves = moved_by_method(key_tokens(keys), nodes, vnodes)
    rows: list[Row] = [
        {"hashing": name, **moved._asdict(), "moved_%": round(100 * sum(moved) / keys)} for name, moved in moves.items()
    ]
    _show(rows, [sum(moved) for moved in moves.values()], as_json=as_json)


@app.command()
def check(
    program: Annotated[
        Literal["shards", "ring"],
        typer.Argument(metavar="[PROGRAM]", help="`shards` is the exercise, and `ring` is consistent hashing."),
    ] = "shards",
    nodes: Annotated[str, typer.Option(metavar="PORT,...", help="Ports of all your nodes.")] = "5001,5002,5003",
    coordinator: Annotated[
        int, typer.Option(metavar="PORT", min=1, max=_PORT_MAX, help="Port of your coordinator, for `shards`.")
    ] = 5010,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
    as_json: o.JsonOption = False,
) -> None:
    """Test your own servers of the course step by step, and explain the first failure.

    The command connects only to these ports of 127.0.0.1. It overwrites keys, moves rows, and removes and adds a node.
    docs/start/course-code.md states the routes. The exit code is 0 only if all steps pass.

    Example: zkv course check shards --nodes 5001,5002 --coordinator 5010
    """
    ports = _ports_in(nodes)
    if program == "shards" and coordinator in ports:
        raise InvalidRequest(f"port {coordinator} is in both --nodes and --coordinator; each server needs its own")
    checker = RingCheck(ports, timeout) if program == "ring" else ShardCheck(coordinator, ports, timeout)
    outcomes: list[Outcome] = []
    for outcome in run_steps(checker.steps()):
        outcomes.append(outcome)
        if not as_json:
            lines = filter(None, [outcome.step, outcome.seen, outcome.advice])
            print(f"{outcome.result:<9}" + f"\n{'':<11}".join(lines), flush=True)
    has_passed = outcomes[-1].result == "ok"
    if as_json:
        show_rows([outcome._asdict() for outcome in outcomes], as_json=True)
    else:
        print("PASSED" if has_passed else "FAILED: fix that step, restart all your servers, and check again")
    if not has_passed:
        raise typer.Exit(o.FAILED)


def _ports_in(text: str) -> list[int]:
    words = text.split(",")
    ports = [int(word) for word in words if re.fullmatch(r" *[0-9]{1,5} *", word) and 0 < int(word) <= _PORT_MAX]
    if len(set(ports)) < max(len(words), 2):
        raise InvalidRequest(f"--nodes needs two or more different ports without a host, as in 5001,5002, not {text!r}")
    return ports


def _show(rows: list[Row], sizes: list[float], *, as_json: bool) -> None:
    """Print the rows as a table in which each has a bar for its entry in `sizes`, or as JSON without bars."""
    if not as_json:
        rows = [row | {"": bar(size, max(sizes), _BAR)} for row, size in zip(rows, sizes, strict=True)]
    show_rows(rows, as_json=as_json)
