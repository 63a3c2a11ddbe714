"""`zkv locate`: the shard and the nodes of a key."""

from typing import Annotated

import typer

from zkv.cli import options as o
from zkv.cli.cluster.key_owners import tenant_of_key
from zkv.cli.cluster.status import load_cluster_state, table_named
from zkv.cli.render import on_one_line, print_json
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shardmap.messages import Partitioner, TableInfo
from zkv.core.shardmap.partitioner import hash_slot, partition_key
from zkv.errors import Unavailable
from zkv.files.formats import json_field
from zkv.monitoring.cluster_state import range_text


def locate(
    key: Annotated[str, typer.Argument(metavar="KEY", help="Key; it does not have to exist.")],
    table: o.TableOption = o.TABLE,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
    as_json: o.JsonOption = False,
) -> None:
    """Show the shard, the replicas and the leader of KEY.

    The output also has the hash of the key and the reasons for its location. The nodes are asked for the leader.

    Example: zkv locate user:42
    """
    name = o.argument_bytes(key)
    with o.connected(address, timeout) as client:
        state = load_cluster_state(client)
        tenant = tenant_of_key(client, table, name)
    info = table_named(state.map, table)
    shard = state.map.locate(info.table, partition_key(info.partitioner, name))
    if shard is None:
        raise Unavailable(f"the shard map has no shard for {key!r}")
    owner: dict[str, str] = {}
    if tenant is not None:
        owner = {"app": tenant.app, "tenant": tenant.name if as_json else on_one_line(tenant.name)}
    row: dict[str, object] = {
        "table": table,
        **owner,
        "partitioner": info.partitioner.name.lower(),
        "hash": hash_slot(name) if info.partitioner == Partitioner.HASH else None,
        "shard": shard.shard,
        "range": range_text(info.partitioner, shard),
        "replicas": [voter.node for voter in shard.membership.voters],
        "leader": state.live.leader(shard),
        "why": [*_reasons(name, info, shard), state.live.leader_text(shard)],
    }
    if as_json:
        print_json(json_field("key", name) | row)
        return
    row = {"key": name.decode(errors="backslashreplace")} | row
    for field, value in row.items():
        for text in value if field == "why" and isinstance(value, list) else [value]:
            print(f"{field:<12}{' '.join(text) if isinstance(text, list) else '-' if text is None else text}")


def _reasons(key: bytes, table: TableInfo, shard: ShardDescriptor) -> list[str]:
    """Return sentences that explain the location of the key."""
    text = range_text(table.partitioner, shard)
    if table.partitioner == Partitioner.HASH:
        first = f"the low 16 bits of the key's CRC-32 are {hash_slot(key)}; shard {shard.shard} owns {text}"
        second = "the replicas are on the first nodes of the hash ring after the shard's token, within zones and shares"
    else:
        first = f"table {table.name!r} is sorted by key; shard {shard.shard} owns {text}"
        second = (
            "the replicas are on the nodes that had the least data for their weight, in different zones if possible"
        )
    return [first, second]
