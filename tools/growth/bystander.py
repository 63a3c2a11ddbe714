"""Another client, whose gets must go on beside a large write."""

from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

import zkv
from tools.harness import Bench
from tools.harness.loads import Probe
from tools.harness.usage import node_statuses
from zkv.core.client.admin import change_settings
from zkv.testing import Cluster

_PAUSE_S = 0.002
_TIMEOUT_S = 60
_P99_MS_MAX = 100


@contextmanager
def beside_gets(bench: Bench, cluster: Cluster, table: str, key: bytes) -> Iterator[None]:
    """Read a row in another process during the block, which may neither delay these gets nor cause an election."""
    client = bench.client(cluster)
    client.put(key, b"small", table=table)
    client.ask(change_settings(balance=False)).result()  # a transfer of leadership would count as an election
    cluster.wait_until_whole()
    with bench.scope():
        probe = bench.process(Probe, cluster.addresses(), [partial(_get, table, key)], _PAUSE_S, _TIMEOUT_S)
        probe.call(Probe.take)
        before = _terms(client)
        yield
        gets, after = probe.call(Probe.take), _terms(client)
    bench.record("other gets", gets)
    bench.at_most("99th percentile of the other gets in ms", gets["p99_ms"], _P99_MS_MAX)
    bench.at_most("other gets that have failed", gets["errors"], 0)
    bench.at_most("elections", sum(after.get(shard, term) - term for shard, term in before.items()), 0)


def _get(table: str, key: bytes, client: zkv.Client, _: int) -> object:
    return client.get(key, table=table)


def _terms(client: zkv.Client) -> dict[str, int]:
    """Return the highest Raft term of each shard."""
    found: dict[str, int] = {}
    for status in node_statuses(client):
        for shard, replica in status["shards"].items():
            found[shard] = max(found.get(shard, 0), replica.get("term", 0))
    return found
