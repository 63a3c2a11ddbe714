"""`zkv explain`: why a shard, node or key is where it is."""

from typing import Annotated

import typer

from zkv.cli import options as o
from zkv.cli.cluster.key_owners import tenant_of_key
from zkv.cli.cluster.nodes import NodeArgument
from zkv.cli.cluster.status import load_cluster_state
from zkv.monitoring.explanations import Explanations

app = typer.Typer(help="Explain the location of a shard, node or key.", no_args_is_help=True)


@app.command("shard")
def explain_shard(
    shard: Annotated[int, typer.Argument(metavar="SHARD", help="Number from `zkv shards`.")],
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
) -> None:
    """Explain the location of a shard.

    The output has its replicas, thresholds and running operators.

    Example: zkv explain shard 3
    """
    with o.connected(address, timeout) as client:
        print("\n".join(Explanations(load_cluster_state(client)).shard(shard)))


@app.command("node")
def explain_node(
    node: NodeArgument, address: o.AddressOption = o.ADDRESS, timeout: o.TimeoutOption = o.TIMEOUT_S
) -> None:
    """Explain the replicas of a node.

    The output has its fair share and its running operators.

    Example: zkv explain node node4
    """
    with o.connected(address, timeout) as client:
        print("\n".join(Explanations(load_cluster_state(client)).node(node)))


@app.command("key")
def explain_key(
    key: Annotated[str, typer.Argument(metavar="KEY", help="Key; it does not have to exist.")],
    table: o.TableOption = o.TABLE,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
) -> None:
    """Explain the location of a key.

    Example: zkv explain key user:42
    """
    with o.connected(address, timeout) as client:
        print("\n".join(Explanations(load_cluster_state(client)).key(o.argument_bytes(key), table)))
        if (tenant := tenant_of_key(client, table, o.argument_bytes(key))) is not None:
            print(f"the key belongs to the tenant {tenant.name!r} of app {tenant.app}")
