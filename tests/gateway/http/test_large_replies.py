"""Clients that ask a gateway process for huge replies, beside a second client."""

import json
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.gateway.http.requests import ask
from tests.gateway.second_client import MEMORY_CAP_BYTES, SecondClient, cap_memory, peak_bytes
from zkv.testing import Cluster

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.release,
    pytest.mark.skipif(sys.platform != "linux", reason="reads /proc"),
]

GET = b"GET /v1/tables/default/keys/small HTTP/1.1\r\nHost: localhost\r\n\r\n"


def test_second_client_is_served_beside_requests_for_gigabytes() -> None:
    """Each byte of the values takes six in JSON."""
    reads = [{"op": "get", "key": f"large{number % 12}"} for number in range(1_000)]
    requests = [
        ("POST", "/v1/batch", json.dumps({"operations": reads})),
        ("POST", "/v1/transactions", json.dumps({"then": reads})),
        ("GET", "/v1/tables/default/keys?limit=1000", ""),
    ]
    with Cluster(nodes=1, gateways=1) as cluster, cluster.client(timeout_s=30) as client:
        for number in range(12):
            client.put(f"large{number}", b"\x01" * 1_000_000)
        client.put("small", "value")
        pid, port = cluster.pid("gateway1"), cluster.gateway().http_port
        cap_memory(pid)
        with SecondClient(pid, port, GET, b"value") as second, ThreadPoolExecutor(12) as pool:
            statuses = set(pool.map(lambda request: ask(f"127.0.0.1:{port}", *request)[0], requests * 4))
        assert second.error is None
        assert statuses <= {200, 413, 429, 504}
        assert peak_bytes(pid) < MEMORY_CAP_BYTES * 3 // 4
