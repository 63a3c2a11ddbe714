"""A restored cluster must not send drivers to the gateways of the saved one."""

from pathlib import Path

import pytest

from zkv.cli.main import run
from zkv.documents.store.layout.keys import GATEWAY_MEMBERS, GATEWAY_ROUTERS, GATEWAYS, TABLE
from zkv.gateway.redis.server.topology.cluster_slots import ClusterMode
from zkv.gateway.redis.server.topology.sentinel_mode import SentinelMode
from zkv.gateway.service import SETTINGS_TABLE
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster
MEMBERS = {
    TABLE: [GATEWAY_MEMBERS + b"a", GATEWAY_ROUTERS + b"a", GATEWAYS + b"primary"],
    SETTINGS_TABLE: [f"{mode.name}/127.0.0.1:1".encode() for mode in (ClusterMode, SentinelMode)],
}


def test_restore_leaves_out_the_addresses_of_gateways(tmp_path: Path) -> None:
    path = str(tmp_path / "saved.zkvb")
    with Cluster(nodes=1) as source, source.client(timeout_s=30) as client:
        for table, keys in MEMBERS.items():
            client.create_table(table, "range", delimiter=b"/")
            for key in (*keys, b"other"):
                client.put(key, "127.0.0.1:1", table=table, ttl_s=600)
        assert run(["backup", path, "--address", source.address]) == 0
    with Cluster(nodes=1) as target, target.client(timeout_s=30) as client:
        assert run(["restore", path, "--address", target.address]) == 0
        assert [key for table in MEMBERS for key, _ in client.scan(table=table)] == [b"other", b"other"]
