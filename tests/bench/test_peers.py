"""Measurements of zkv, etcd and Redis side by side. Stores that are not installed are skipped."""

from typing import Any

import msgspec
import pytest

from zkv.lab.bench.peers import stores
from zkv.lab.bench.peers.etcd import field
from zkv.lab.bench.peers.result import PeerResult, in_rounds
from zkv.lab.bench.peers.stores import StoreName
from zkv.lab.bench.plan import Plan, Workload
from zkv.lab.bench.workloads import Stream

SHORT: dict[str, Any] = {"outstanding": 4, "seconds": 0.3, "warmup": 0.1, "keys": 50, "value_bytes": 20}


class FixedStore:
    """Returns the given rates, one for each measurement."""

    def __init__(self, name: str, rates: list[int], order: list[str]) -> None:
        self.name = name
        self._rates = iter(rates)
        self._order = order

    def measure(self, plan: Plan) -> PeerResult:
        self._order.append(self.name)
        numbers = dict.fromkeys(["p50_ms", "p99_ms", "p999_ms", "cpu_us_per_op", "load_cpu_us_per_op"], 0.0)
        given = {"store": self.name, "workload": plan.workload, "outstanding": plan.outstanding}
        rest = {"ops_per_s": next(self._rates), "errors": {}, "promises": ""}
        return msgspec.convert(given | numbers | rest, PeerResult)


def test_stores_alternate_and_median_counts() -> None:
    order: list[str] = []
    found = in_rounds(
        [FixedStore("a", [5, 900, 7], order), FixedStore("b", [3, 1, 2], order)], Plan(workload=Workload.put), 3
    )
    assert [(result.store, result.ops_per_s, result.rates) for result in found] == [
        ("a", 7, [5, 7, 900]),
        ("b", 2, [1, 2, 3]),
    ]
    assert "".join(order) == "abbaab"


def test_missing_stores_have_reason(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", "/nowhere")
    missing = stores.missing()
    assert missing[StoreName.etcd] == "etcd is not on the PATH"
    assert missing[StoreName.redis] == missing[StoreName.sharded_redis] == "redis-server is not on the PATH"
    assert StoreName.zkv not in missing


def test_etcd_request_is_protobuf() -> None:
    assert field(1, b"k") + field(2, b"v" * 200) == b"\x0a\x01k\x12\xc8\x01" + b"v" * 200


def test_other_stores_get_the_same_mix_of_operations() -> None:
    stream = Stream(Plan(workload=Workload.a, keys=50), "")
    operations = [stream.operation() for _ in range(1_000)]
    assert 400 < sum(is_read for is_read, _ in operations) < 600
    assert len({key for _, key in operations}) > 40


@pytest.mark.release
@pytest.mark.timing
@pytest.mark.parametrize("name", [StoreName.etcd, StoreName.durable_redis, StoreName.sharded_redis])
def test_store_is_measured(name: StoreName) -> None:
    if name in stores.missing():
        pytest.skip(stores.missing()[name])
    workloads = [Workload.put, Workload.get, *([Workload.transaction] if name is StoreName.etcd else [])]
    with stores.running([name], Plan(workload=Workload.put)) as (store,):
        found = [store.measure(Plan(workload=workload, **SHORT)) for workload in workloads]
    assert [(result.errors, result.ops_per_s > 0) for result in found] == [({}, True)] * len(workloads)
    assert all(result.cpu_us_per_op >= result.load_cpu_us_per_op > 0 for result in found)


@pytest.mark.release
@pytest.mark.cluster
def test_own_build_is_measured() -> None:
    plan = Plan(workload=Workload.transaction, shards=0, **SHORT)
    with stores.running([StoreName.zkv], plan) as (store,):
        result = store.measure(plan)
    assert (result.store, result.errors, result.ops_per_s > 0) == ("zkv", {}, True)
