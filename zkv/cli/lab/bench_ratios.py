"""`zkv bench ratios`: zkv's speed as a multiple of that of Redis or etcd, beside its targets."""

from importlib.util import find_spec
from typing import Annotated

import msgspec
import typer

from zkv.cli import options as o
from zkv.cli.render import note, print_json
from zkv.cli.units import duration_option
from zkv.lab.bench.peers import stores
from zkv.lab.bench.peers.ratios import markdown, measure
from zkv.lab.bench.peers.rows import ROWS, Build
from zkv.lab.bench.peers.stores import StoreName
from zkv.lab.bench.peers.zkv_builds import is_compiled


def ratios(
    row: Annotated[
        list[str] | None,
        typer.Option("--row", metavar="NAME", help=f"Measure only this row; can be repeated: {', '.join(ROWS)}."),
    ] = None,
    build: Annotated[
        list[Build] | None, typer.Option(help="Measure only this build; by default both, if zkv is compiled.")
    ] = None,
    rounds: Annotated[
        int, typer.Option("--turns", metavar="N", min=1, help="Rounds in which each row is measured.")
    ] = 5,
    seconds: Annotated[
        float,
        duration_option(
            "--seconds",
            least=0.1,
            help="Duration of one measurement. Rows with 64 outstanding requests run twice as long.",
        ),
    ] = 0.4,
    warmup: Annotated[
        float,
        duration_option(
            "--warmup", help="Run the load until the leaders have gathered on one node, for at most this time."
        ),
    ] = 10.0,
    as_json: o.JsonOption = False,
) -> None:
    """Measure zkv as a multiple of Redis and etcd, and print a Markdown table with the targets.

    All stores run on this machine and are measured in alternating rounds. A row is skipped with a message if its store
    is not installed. All rows of one build take under four minutes.

    Example: zkv bench ratios --row get --row put --turns 9
    """
    if unknown := [name for name in row or () if name not in ROWS]:
        raise typer.BadParameter(f"there is no row {unknown[0]!r}; the rows are {', '.join(ROWS)}")
    available = list(Build) if is_compiled() else [Build.interpreted]
    if Build.compiled in (build or ()) and not is_compiled():
        raise typer.BadParameter("this zkv is not compiled: run `bin/compile --hot`, and then `bin/bench-peers`")
    names = [name for name in ROWS if name in (row or ROWS) and _can_run(name)]
    builds = [one for one in available if one in (build or available)]
    results = []
    try:
        for result in measure(names, builds, rounds=rounds, seconds=seconds, warmup_s=warmup) if names else ():
            results.append(result)
            spread = f"{min(result.turns):,.1f} to {max(result.turns):,.1f} {result.unit}"
            note(f"{result.row}, {result.build}: {spread}; leaders on at most {max(result.leader_nodes)} of 3 nodes")
    finally:  # after an error, the earlier rows are still valid
        if as_json:
            print_json(msgspec.to_builtins(results))
        else:
            print(markdown(results), end="")


def _can_run(name: str) -> bool:
    store = ROWS[name].other_store
    without_client = "" if find_spec("redis") else "redis-py is not installed (pip install 'zkv[peers]')"
    reason = stores.missing().get(StoreName(store), "") if store else without_client
    if reason:
        note(f"skipping {name}: {reason}")
    return not reason
