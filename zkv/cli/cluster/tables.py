"""Commands that list and change tables: tables, table create|set|drop|split|merge|show."""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Annotated, Literal, NamedTuple

import typer

import zkv
from zkv.cli import options as o
from zkv.cli.completion import table_names
from zkv.cli.render import human_bytes, print_json, show_rows
from zkv.cli.units import size_option
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shardmap.messages import Partitioner
from zkv.core.shardmap.partitioner import HASH_SLOTS, hash_slot
from zkv.core.shardmap.shard_map import ShardMap
from zkv.core.shardmap.slots import border_at, key_in_slot

if TYPE_CHECKING:  # the functions import the monitoring, which only some commands need, and no Tab
    from zkv.monitoring.cluster_state import Row

app = typer.Typer(help="Create, limit, drop, split, merge and show tables.", no_args_is_help=True)


NameArgument = Annotated[str, typer.Argument(metavar="NAME", help="Name of the table.", autocompletion=table_names)]
SlotOption = Annotated[
    int | None, typer.Option(min=0, max=HASH_SLOTS - 1, help="Slot of a hash table, in place of --at.")
]


def tables(
    address: o.AddressOption = o.ADDRESS, timeout: o.TimeoutOption = o.TIMEOUT_S, as_json: o.JsonOption = False
) -> None:
    """List the tables with replicas, shards and keys.

    Example: zkv tables
    """
    from zkv.cli.cluster.status import load_cluster_state

    with o.connected(address, timeout) as client:
        rows = load_cluster_state(client).table_rows()
    show_rows(rows if as_json else _table_cells(rows), as_json=as_json)


@app.command()
def create(
    name: Annotated[str, typer.Argument(metavar="NAME", help="Name of the table.")],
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


@app.command("set")
def set_options(
    name: NameArgument,
    max_bytes: Annotated[
        int | None, size_option(help="Quota for keys and values, such as 200MB or 2GiB; 0: none.")
    ] = None,
    when_full: Annotated[
        Literal["refuse", "evict", "evict-ttl"] | None,
        typer.Option(help="Above the quota: refuse writes (default), evict rows, or evict only rows with a TTL."),
    ] = None,
    leader_zone: Annotated[
        str | None, typer.Option(help="Zone whose nodes should lead the shards; '': none.", metavar="ZONE")
    ] = None,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
) -> None:
    """Set the quota of a table, or the zone of its leaders.

    The quota applies to one copy of the table. An option that is not given keeps its value.

    Example: zkv table set events --max-bytes 200MB --when-full evict
    """
    with o.connected(address, timeout) as client:
        if leader_zone is not None:
            client.set_leader_zone(name, leader_zone)
        if leader_zone is None or max_bytes is not None or when_full is not None:
            client.set_quota(name, max_bytes, when_full)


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
    at: Annotated[str | None, typer.Option(metavar="KEY", help="First key of the new shard.")] = None,
    slot: SlotOption = None,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
    as_json: o.JsonOption = False,
) -> None:
    """Split a shard at KEY; in a hash table, at the slot of KEY.

    The new shard starts there and has the same nodes. No data is copied, and the shard keeps serving. If a shard
    already starts there, nothing changes.

    Example: zkv table split events --at m
    """
    with o.connected(address, timeout) as client:
        border = _border(client, name, at, slot)
        client.split_table(name, border.key)
        shards, position = _shards_around(client, name, border)
    left, right = shards[position - 1].shard if position else None, shards[position].shard
    if as_json:
        print_json({"table": name, "at": border.name, "left": left, "right": right})
    else:
        print(f"{f'shard {left} ends and ' if position else ''}shard {right} starts at {border.text}")


@app.command()
def merge(
    name: NameArgument,
    at: Annotated[str | None, typer.Option(metavar="KEY", help="First key of the right shard.")] = None,
    slot: SlotOption = None,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
    as_json: o.JsonOption = False,
) -> None:
    """Merge the two shards that meet at KEY; in a hash table, at the slot of KEY.

    The left shard copies the rows of the right one, which must be small. Requests to that shard wait for some tenths of
    a second. If no shard starts there, nothing changes.

    Example: zkv table merge events --at m
    """
    with o.connected(address, timeout) as client:
        border = _border(client, name, at, slot)
        client.merge_shards(name, border.key)
        shards, position = _shards_around(client, name, border)
    if as_json:
        print_json({"table": name, "at": border.name, "shard": shards[position].shard})
    else:
        print(f"shard {shards[position].shard} has the keys on both sides of {border.text}")


class _Border(NamedTuple):
    """Where to split or merge: the key for the request, its partition key, and the key or slot for the output."""

    key: bytes
    partition_key: bytes
    name: str | int

    @property
    def text(self) -> str:
        return f"slot {self.name}" if isinstance(self.name, int) else repr(self.name)


def _border(client: zkv.Client, name: str, at: str | None, slot: int | None) -> _Border:
    from zkv.cli.cluster.status import table_named

    if (at is None) == (slot is None):
        raise typer.BadParameter("give either --at or --slot")
    key = o.argument_bytes(at or "") if slot is None else key_in_slot(slot)
    partitioner = table_named(ShardMap(client.shard_map()), name).partitioner
    if partitioner == Partitioner.HASH:
        return _Border(key, border_at(partitioner, key), hash_slot(key))
    if slot is not None:
        raise typer.BadParameter(f"table {name} is a range table and has no slots: use --at")
    return _Border(key, key, key.decode(errors="backslashreplace"))


def _shards_around(client: zkv.Client, name: str, border: _Border) -> tuple[Sequence[ShardDescriptor], int]:
    """Return the shards of the table, and the position of the one that has the border's key."""
    from zkv.cli.cluster.status import table_named

    shard_map = ShardMap(client.shard_map())
    shards = shard_map.shards_of(table_named(shard_map, name).table)
    return shards, next(position for position, info in enumerate(shards) if info.owns(border.partition_key))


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
    from zkv.cli.cluster.status import load_cluster_state, show_shards, table_named

    with o.connected(address, timeout) as client:
        state = load_cluster_state(client)
    table_named(state.map, name)
    table = next(row for row in state.table_rows() if row["table"] == name)
    if as_json:
        print_json(table | {"shards": state.shard_rows(name)})
        return
    show_rows(_table_cells([table]), as_json=False)
    print()
    show_shards(state, name)


def _table_cells(rows: list["Row"]) -> list["Row"]:
    """Return the rows for display. The columns of delimiter, zone and quota appear only if some table has one."""
    from zkv.cli.cluster.status import marked_estimate

    rows = [marked_estimate(row) for row in rows]
    headings = {"led": "with leader", "below_replicas": "under-replicated"}
    hidden = set() if any(row["delimiter"] for row in rows) else {"delimiter"}
    if any("leader_zone" in row for row in rows):
        rows = [row | {"leader zone": row.get("leader_zone")} for row in rows]
        hidden.add("leader_zone")
    if any("max_bytes" in row for row in rows):
        rows = [row | {"quota": _quota_cell(row)} for row in rows]
        hidden |= {"max_bytes", "when_full", "used_bytes"}
    return [{headings.get(name, name): value for name, value in row.items() if name not in hidden} for row in rows]


def _quota_cell(row: "Row") -> str | None:
    used, limit = row.get("used_bytes"), row.get("max_bytes")
    if not isinstance(used, int) or not isinstance(limit, int):
        return None
    return f"{human_bytes(used)} of {human_bytes(limit)}, {row['when_full']}"
