"""`zkv recover drop`: end the wait of a drop for shards that are lost for good."""

from typing import Annotated

import typer

from zkv.cli import options as o
from zkv.cli.cluster.status import load_cluster_state
from zkv.cli.completion import table_names
from zkv.core.client import admin
from zkv.errors import NotPossible, Unavailable


def recover_drop(
    name: Annotated[
        str,
        typer.Argument(metavar="TABLE", help="Table whose drop waits; see `zkv status`.", autocompletion=table_names),
    ],
    accept: Annotated[
        bool, typer.Option("--accept-data-loss", help="Do it. Without this option, nothing is changed.")
    ] = False,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
) -> None:
    """Finish a drop that waits for shards that will not return.

    A drop waits until the transactions that its table has committed are applied in the other tables. This command shows
    what the drop waits for, and gives those transactions up: their writes that are not applied yet are lost.

    Example: zkv recover drop staging --accept-data-loss
    """
    with o.connected(address, timeout) as client:
        state = load_cluster_state(client)
        if not state.has_coordinator:
            raise Unavailable("no leading coordinator has answered", advice="see `zkv coordinators`")
        table, reason = state.map.table(name), state.coordinator.waiting_drops.get(name)
        if table is None or reason is None:
            raise NotPossible(f"no drop of table {name} waits for transactions", advice="see `zkv status`")
        print(f"The drop of table {name} waits: {reason}.")
        print("If the wait is ended, these transactions lose the writes that other tables have not applied yet.")
        if not accept:
            print("Nothing was changed. Add --accept-data-loss to do it.")
            return
        client.ask(admin.force_drop(name, table.table)).result()
        print(f"These writes are given up. The replicas of table {name} are being deleted.")
