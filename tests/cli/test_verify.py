"""`zkv verify` on real processes."""

import json
from contextlib import closing

import pytest

from tests.cluster.waits import wait_until
from zkv.cli.main import run
from zkv.storage.open_engine import open_engine
from zkv.testing import Cluster

pytestmark = [pytest.mark.cluster, pytest.mark.slow]


def test_verify_names_a_replica_that_is_down_or_has_a_changed_row(capfd: pytest.CaptureFixture[str]) -> None:
    with Cluster() as cluster, cluster.client() as client:

        def verify(*words: str) -> tuple[int, str]:
            return run(["verify", "--address", cluster.address, *words]), capfd.readouterr().out

        client.put("key", "right")
        cluster.wait_until_whole()
        assert verify()[0] == 0
        assert verify("--table", "missing") == (1, "")
        cluster.terminate("node2")
        wait_until(lambda: any(one.state.name == "DOWN" for one in client.shard_map().nodes), "node2 is down")
        code, output = verify()
        assert (code, "the replica on node2 was not compared: node2 is down" in output) == (4, True)
        with closing(open_engine(cluster.folder_of("node2") / "rows")) as engine:
            engine.apply({key: row.replace(b"right", b"wrong") for key, row in engine.scan(b"r", b"s")})
        cluster.start("node2")
        cluster.wait_until_whole()
        code, output = verify("--table", "default")
        assert (code, output.count("the replica on node2 differs from the majority")) == (1, 1)
        report = json.loads(verify("--json")[1])
        named = [one["node"] for shard in report["shards"] for one in shard["replicas"] if one["result"] != "equal"]
        assert (report["passed"], named) == (False, ["node2"])
