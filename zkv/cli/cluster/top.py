"""`zkv top`: who causes the load of a cluster."""

from enum import StrEnum
from typing import Annotated, Any

import typer

from zkv.cli import options as o
from zkv.cli.render import note, print_json, show_table
from zkv.client.runners import run
from zkv.monitoring.load import read_load


class Field(StrEnum):
    """What the load is summed by."""

    USER = "user"
    HOST = "host"
    PROGRAM = "program"
    TABLE = "table"
    PROTOCOL = "protocol"


class Order(StrEnum):
    """What the lines are sorted by."""

    REQUESTS = "requests"
    BYTES = "bytes"
    TIME = "time"


def top(
    by: Annotated[list[Field] | None, typer.Option(help="Sum the load by this field only; repeatable.")] = None,
    sort: Annotated[Order, typer.Option(help="The measure for the order and the share.")] = Order.REQUESTS,
    limit: Annotated[int, typer.Option(min=1, metavar="N", help="Show at most this many lines.")] = 20,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
    as_json: o.JsonOption = False,
) -> None:
    """Show which users, hosts and programs cause the load.

    The rates cover about the last 10 s, at all nodes and gateways. A user needs the right to read all tables.

    Example: zkv top --by user --sort bytes
    """
    fields = [field.value for field in dict.fromkeys(by or Field)]
    with o.connected(address, timeout) as client:
        load = run(client.ask, read_load(client.shard_map().cluster))
    rows = load.rows(fields, sort)
    omitted = len(rows[limit:])
    if as_json:
        print_json({"load": rows[:limit], "omitted": omitted, "missing": load.missing})
        return
    columns = [*fields, "share %", "requests/s", "bytes/s", "busy", "delayed"]
    show_table(columns, [_cells(row, fields) for row in rows[:limit]], spare=("protocol", "busy"))
    if omitted:
        note(f"{omitted} more: see --limit and --by")
    if load.missing:
        note(f"not counted, because silent: {', '.join(load.missing)}")


def _cells(row: dict[str, Any], fields: list[str]) -> list[object]:
    rates = [row["requests_per_s"], round(row["bytes_per_s"]), row["busy_s_per_s"], row["delayed_s_per_s"]]
    return [*[row[field] or None for field in fields], round(100 * row["share"]), *rates]
