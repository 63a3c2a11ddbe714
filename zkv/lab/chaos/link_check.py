"""The check before the faults of `zkv chaos --network`: large rows cause no election, and are sent about once."""

from collections.abc import Sequence
from itertools import permutations
from random import Random

import zkv
from zkv.lab.chaos.event_log import ChaosFailed
from zkv.testing.checkers.sent_once import Traffic, bulk_rows, excess_traffic
from zkv.testing.links.network import CLIENTS
from zkv.testing.links.proxy_network import Proxies

_TABLE = "bulk"


def check_links(client: zkv.Client, proxies: Proxies, nodes: Sequence[str]) -> None:
    """Write and read large rows in a temporary table of an idle cluster. Raises ChaosFailed or ZkvError."""

    def traffic() -> Traffic:
        between = sum(proxies.sent_bytes(source, target) for source, target in permutations(nodes, 2))
        return Traffic(proxies.sent_bytes(CLIENTS), proxies.sent_bytes(target=CLIENTS), between)

    rows = bulk_rows(Random(0))
    client.create_table(_TABLE, "hash", replicas=3, shards=3)
    elections, before = _elections(client, nodes), traffic()
    client.mput(rows, table=_TABLE, w="all")
    failures = [] if client.mget(rows, table=_TABLE) == rows else ["the large rows were not read as written"]
    failures += excess_traffic(before, traffic())
    if (later := _elections(client, nodes)) != elections:
        failures.append(f"without a fault, the nodes' counts of elections went from {elections} to {later}")
    client.drop_table(_TABLE)
    if failures:
        raise ChaosFailed("; ".join(failures))


def _elections(client: zkv.Client, nodes: Sequence[str]) -> list[object]:
    statuses = client.status()
    return [status["elections"] if (status := statuses.get(node)) else None for node in nodes]
