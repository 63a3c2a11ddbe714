"""The check before the faults of `zkv chaos --network`: large rows cause no election, and are sent about once."""

from collections.abc import Sequence
from itertools import permutations
from random import Random

import zkv
from zkv.core.client import admin
from zkv.lab.chaos.event_log import ChaosFailed
from zkv.lab.chaos.network import CLIENTS
from zkv.lab.chaos.proxy_network import Proxies
from zkv.lab.checkers.sent_once import Traffic, bulk_rows, excess_traffic

_TABLE = "bulk"


def check_links(client: zkv.Client, proxies: Proxies, nodes: Sequence[str]) -> None:
    """Write and read large rows in a temporary table of an idle cluster. Raises ChaosFailed or ZkvError."""

    def traffic() -> Traffic:
        between = sum(proxies.sent_bytes(source, target) for source, target in permutations(nodes, 2))
        return Traffic(proxies.sent_bytes(CLIENTS), proxies.sent_bytes(target=CLIENTS), between)

    rows = bulk_rows(Random(0))
    client.ask(admin.change_settings(balance=False)).result()  # a transfer of leadership also raises the term
    try:
        client.create_table(_TABLE, "hash", replicas=3, shards=3)
        client.mget(rows, table=_TABLE)  # waits for the first leaders
        terms, before = _terms(client), traffic()
        client.mput(rows, table=_TABLE, w="all")
        failures = [] if client.mget(rows, table=_TABLE) == rows else ["the large rows were not read as written"]
        failures += excess_traffic(before, traffic())
        failures += [] if _terms(client) == terms else ["without a fault, a shard has had an election"]
        client.drop_table(_TABLE)
    finally:
        client.ask(admin.change_settings(balance=True)).result()
    if failures:
        raise ChaosFailed("; ".join(failures))


def _terms(client: zkv.Client) -> dict[str, int]:
    """Return the highest term of each shard of the table."""
    shard_map = client.shard_map()
    table = next(info.table for info in shard_map.tables if info.name == _TABLE)
    statuses = client.status()
    of_nodes = [(statuses.get(node.node) or {}).get("shards") for node in shard_map.nodes]
    reports = [shards for shards in of_nodes if isinstance(shards, dict)]
    return {
        shard: max((report[shard]["term"] for report in reports if shard in report), default=0)
        for shard in [str(info.shard) for info in shard_map.shards if info.table == table]
    }
