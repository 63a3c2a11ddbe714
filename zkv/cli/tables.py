"""Commands that list and change tables: tables, table create|drop|split|merge|show."""

from typing import Annotated, Literal

import typer

from zkv.cli import options as o
from zkv.cli.render import print_json, show_rows
from zkv.cli.status import load_cluster_view, show_shards, table_named
from zkv.monitoring.cluster_view import Row

app = typer.Typer(help="Create, drop, split, merge and show tables.", no_args_is_help=True)

NameArgument = Annotated[str, typer.Argument(metavar="NAME", help="Name of the table.")]


def tables(
    address: o.AddressOption = o.ADDRESS, timeout: o.TimeoutOption = o.TIMEOUT_S, as_json: o.JsonOption = False
) -> None:
    """List the tables with replicas, shards and keys.

    Example: zkv tables
    """
    with o.connected(address, timeout) as client:
        rows = load_cluster_view(client).table_rows()
    show_rows(rows if as_json else _table_cells(rows), as_json=as_json)


@app.command()
def create(
    name: NameArgument,
    partitioner: Annotated[
        Literal["hash", "range"], typer.Option(help="hash spreads keys evenly; range keeps key order.")
    ] = "hash",
    replicas: Annotated[
        int | None,
        typer.Option(help="Replicas of each shard; default: one on each node, up to 3.", metavar="N", min=1, max=7),
    ] = None,
    shards: Annotated[int | None, typer.Option(help="Initial number of shards.", metavar="N", min=1)] = None,
    split: Annotated[
        list[str] | None, typer.Option(help="Initial split key (range tables); can be repeated.", metavar="KEY")
    ] = None,
    delimiter: Annotated[
        str | None,
        typer.Option(help="Keep keys that are equal up to the first CHAR in one shard (range tables).", metavar="CHAR"),
    ] = None,
    if_not_exists: Annotated[
        bool, typer.Option("--if-not-exists", help="Succeed without a change if a table has the name.")
    ] = False,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
) -> None:
    """Create a table.

    Example: zkv table create events --partitioner range --split g --split p
    Example: zkv table create shop --partitioner range --delimiter /
    """
    split_keys = tuple(o.argument_bytes(text) for text in split or ())
    with o.connected(address, timeout) as client:
        client.create_table(
            name,
            partitioner=partitioner,
            replicas=replicas,
            shards=shards,
            splits=split_keys,
            delimiter=o.argument_bytes(delimiter) if delimiter is not None else None,
            if_not_exists=if_not_exists,
        )


@app.command()
def drop(
    name: NameArgument,
    yes: o.YesOption = False,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
) -> None:
    """Drop a table and all its rows.

    Prompts for confirmation; without a terminal, --yes is required.

    Example: zkv table drop events --yes
    """
    o.confirm(f"Drop table {name} and all its rows?", yes=yes, effect=f"drops table {name}")
    with o.connected(address, timeout) as client:
        client.drop_table(name)


@app.command()
def split(
    name: NameArgument,
    at: Annotated[str, typer.Option(metavar="KEY", help="First key of the new shard.")],
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
    as_json: o.JsonOption = False,
) -> None:
    """Split a shard of a range table at KEY.

    The new shard starts at KEY and has the same nodes. No data is copied, and the shard keeps serving. If a shard
    already starts at KEY, nothing changes.

    Example: zkv table split events --at m
    """
    key = o.argument_bytes(at)
    with o.connected(address, timeout) as client:
        client.split_table(name, key)
        view = load_cluster_view(client)
    shards = view.map.shards_of(table_named(view.map, name).table)
    position = next(number for number, info in enumerate(shards) if info.owns(key))
    text = key.decode(errors="backslashreplace")
    row: dict[str, object] = {
        "table": name,
        "at": text,
        "left": shards[position - 1].shard,
        "right": shards[position].shard,
    }
    if as_json:
        print_json(row)
    else:
        print(f"shard {row['left']} ends and shard {row['right']} starts at {text!r}")


@app.command()
def merge(
    name: NameArgument,
    at: Annotated[str, typer.Option(metavar="KEY", help="First key of the right shard.")],
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
    as_json: o.JsonOption = False,
) -> None:
    """Merge the two shards of a range table at KEY.

    The shard that ends at KEY copies the rows of the shard that starts at KEY, which must be small. Requests to that
    shard wait for some tenths of a second. If no shard starts at KEY, nothing changes.

    Example: zkv table merge events --at m
    """
    key = o.argument_bytes(at)
    with o.connected(address, timeout) as client:
        client.merge_shards(name, key)
        view = load_cluster_view(client)
    info = next(info for info in view.map.shards_of(table_named(view.map, name).table) if info.owns(key))
    text = key.decode(errors="backslashreplace")
    if as_json:
        print_json({"table": name, "at": text, "shard": info.shard})
    else:
        print(f"shard {info.shard} has the keys on both sides of {text!r}")


@app.command()
def show(
    name: NameArgument,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
    as_json: o.JsonOption = False,
) -> None:
    """Show a table and its shards.

    Example: zkv table show default --json
    """
    with o.connected(address, timeout) as client:
        view = load_cluster_view(client)
    table_named(view.map, name)
    table = next(row for row in view.table_rows() if row["table"] == name)
    if as_json:
        print_json(table | {"shards": view.shard_rows(name)})
        return
    show_rows(_table_cells([table]), as_json=False)
    print()
    show_shards(view, name)


def _table_cells(rows: list[Row]) -> list[Row]:
    """The column `delimiter` is shown if a table has one."""
    headings = {"led": "with leader", "below_replicas": "under-replicated"}
    hidden = set() if any(row["delimiter"] for row in rows) else {"delimiter"}
    return [{headings.get(name, name): value for name, value in row.items() if name not in hidden} for row in rows]
