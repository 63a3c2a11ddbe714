"""Tests that the proxy gives a real cluster distance and bandwidth."""

import os
import time
from pathlib import Path

import pytest

import zkv
from tests.cluster.proxied import proxied_cluster
from zkv.net.keys import ADMIN_FILE, make_key_files
from zkv.testing.links.host_links import HostLink
from zkv.testing.links.network import CLIENTS

pytestmark = pytest.mark.cluster


def test_proxy_delays_throttles_and_counts(tmp_path: Path) -> None:
    with proxied_cluster(tmp_path, secure=True) as (cluster, proxies), cluster.client(timeout_s=30) as client:
        assert [*client.shard_map().publishers] == [cluster.publish_address]
        proxies.shape(HostLink(100, 20), CLIENTS)
        began_s = time.monotonic()
        client.put("key", os.urandom(500_000))
        assert time.monotonic() - began_s >= 0.1 + 0.2
        assert proxies.sent_bytes(CLIENTS) > 500_000 > proxies.sent_bytes(target=CLIENTS)
        assert proxies.sent_bytes("coordinator", "node1") > 0


def test_error_of_distant_client_with_other_keys_names_them(tmp_path: Path) -> None:
    make_key_files(tmp_path)
    (data := tmp_path / "cluster").mkdir()
    with proxied_cluster(data, 1, secure=True) as (cluster, proxies):
        proxies.shape(HostLink(300, 20), CLIENTS)
        with pytest.raises(zkv.ZkvError, match="key file"):
            zkv.connect(cluster.addresses(), keys=tmp_path / ADMIN_FILE, timeout_s=2)
