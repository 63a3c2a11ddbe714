"""Large values and a rebuild between distant nodes with thin links, over real TCP."""

import contextlib
import logging
import os
import time

import pytest

import zkv
from tests.cluster.waits import wait_until
from tests.hosts.hosts import Hosts, Load

pytestmark = pytest.mark.release
MIB = 1024 * 1024
SERVERS = (1, 2, 3, 4)

log = logging.getLogger(__name__)


class DistantHosts(Hosts):
    """The servers start on their slow links."""

    def _deploy(self) -> None:
        for host in SERVERS:
            self.distance(host, 150, to=SERVERS)
            self.thin(host, 20)
        super()._deploy()


def test_large_puts_and_a_rebuild_at_150_ms_and_20_mbit_cause_no_election_and_no_error() -> None:
    with DistantHosts(zones="abcd") as hosts, hosts.connect() as client, hosts.connect() as other:

        def voters(table: str) -> set[str]:
            shown = client.shard_map()
            (id_,) = [info.table for info in shown.tables if info.name == table]
            return {voter.node for info in shown.shards if info.table == id_ for voter in info.membership.voters}

        def elections() -> int:
            """Leader transfers do not count."""
            return sum(figures.get("elections", 0) for figures in client.status().values())

        def sent() -> float:
            return sum(hosts[source].sent[target] for source in SERVERS for target in SERVERS)

        client.create_table("large", shards=1)
        value, elected, before, began_s = os.urandom(16 * MIB), elections(), sent(), time.monotonic()
        with Load(lambda number: other.put(f"key{number}", "value"), threads=2, pause_s=0.05) as small:
            for key in ("a", "b"):
                client.put(key, value, table="large")
            stored_s = time.monotonic()
            (spare,) = {f"n{host}" for host in SERVERS} - voters("large")
            (shard,) = hosts.shards("large")
            source = min(voters("large") - {shard["leader"]})
            with contextlib.suppress(zkv.Timeout):  # the move continues
                client.move_replica(shard["shard"], source, spare)
            wait_until(lambda: spare in voters("large"), "the new replica votes", within_s=120)
        copies = (sent() - before) / (3 * 2 * len(value))
        log.info(f"puts {stored_s - began_s:.0f} s, rebuild {time.monotonic() - stored_s:.0f} s, bytes {copies:.2f}")
        log.info(f"small writes: median {small.ms(0.5):.0f} ms, slowest {small.ms(1):.0f} ms")
        assert (elections(), small.errors) == (elected, [])
        assert copies < 1.3
