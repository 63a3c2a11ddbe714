"""Real nodes on shared cores gather their leaders under load, and survive the loss of their home."""

import os
from collections.abc import Callable
from itertools import count

import pytest

from tests.cluster.waits import wait_until
from zkv.cli.main import run
from zkv.core.shard.descriptor import leader_of
from zkv.testing import Cluster
from zkv.testing.cluster import Place


@pytest.mark.slow
@pytest.mark.skipif(not hasattr(os, "sched_getaffinity"), reason="needs Linux")
def test_leaders_gather_under_load_and_spread_when_that_is_turned_off(capsys: pytest.CaptureFixture[str]) -> None:
    two_cores = Place(within=("taskset", "-c", ",".join(map(str, sorted(os.sched_getaffinity(0))[:2]))))
    places = dict.fromkeys(("node1", "node2", "node3"), two_cores)
    with Cluster(3, places=places) as cluster, cluster.client(timeout_s=30) as client:
        numbers, rows = count(), dict[bytes, bytes]()

        def leaders() -> set[str]:
            return {leader_of(info) for info in client.shard_map().shards}

        def write_until(condition: Callable[[], bool], what: str) -> None:
            def writes() -> bool:
                for _ in range(10):
                    rows.update({b"key%d" % key: b"%d" % next(numbers) for key in range(100)})
                    client.mput(rows)
                return condition()

            wait_until(writes, what, within_s=60)

        def is_gathered() -> bool:
            """One node can also lead all shards by chance, as after the start."""
            only, *others = leaders()
            if others or not only:
                return False
            assert run(["explain", "node", only, "--address", cluster.address]) == 0
            return f"gather on {only}, because" in " ".join(capsys.readouterr().out.split())

        write_until(is_gathered, "one node leads all shards, and `zkv explain` says why")
        (home,) = leaders()
        cluster.kill(home)
        assert client.mget(list(rows)) == rows
        write_until(lambda: home not in leaders(), "the other nodes lead")
        cluster.start(home)
        write_until(lambda: len(leaders()) == 1, "the leaders have gathered again")
        assert run(["tune", "--gather", "off", "--address", cluster.address]) == 0
        write_until(lambda: len(leaders()) == 3, "each node leads")
