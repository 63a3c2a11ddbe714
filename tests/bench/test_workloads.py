"""The keys of each workload and their frequency."""

from collections import Counter
from random import Random

import pytest

from zkv.core.client.operations import Put
from zkv.core.client.operations import key_of as key_in
from zkv.core.client.request import KeyRequest
from zkv.core.client.scan import ScanWindow
from zkv.errors import InvalidRequest
from zkv.lab.bench.plan import BATCH, Plan, Shell, Workload, key_of
from zkv.lab.bench.workloads import Stream, zipfian


def requests(workload: Workload, count: int, keys: int = 1_000, part: int = 0) -> list[KeyRequest[object]]:
    make = Stream(Plan(workload=workload, keys=keys, value_bytes=5), "t", part).requests()
    created = [make() for _ in range(count)]
    return [request for request in created if isinstance(request, KeyRequest)]


def test_zipfian_frequency_follows_rank() -> None:
    drawn = Counter(zipfian(1_000, 200_000, Random(3)))
    counts = [count for _, count in drawn.most_common()]
    weights = [1 / rank**0.99 for rank in range(1, 1_001)]
    for rank in (0, 1, 9, 99):
        assert counts[rank] / 200_000 == pytest.approx(weights[rank] / sum(weights), rel=0.2)


@pytest.mark.parametrize(("workload", "reads"), [(Workload.a, 0.5), (Workload.b, 0.95), (Workload.c, 1.0)])
def test_ycsb_workload_has_its_read_share(workload: Workload, reads: float) -> None:
    created = requests(workload, 20_000)
    share = sum(not isinstance(request.items[0], Put) for request in created) / len(created)
    assert share == pytest.approx(reads, abs=0.02)


@pytest.mark.parametrize("workload", [Workload.put, Workload.get])
def test_keys_repeat_only_after_full_cycle(workload: Workload) -> None:
    keys = [key_in(request.items[0]) for request in requests(workload, 1_000)]
    assert sorted(keys) == [key_of(number) for number in range(1_000)]


@pytest.mark.parametrize("workload", [Workload.mput, Workload.mget])
def test_batch_has_distinct_keys_at_wraparound(workload: Workload) -> None:
    for request in requests(workload, 8, keys=150):
        assert len({key_in(item) for item in request.items}) == BATCH


def test_scan_starts_with_full_batch_left() -> None:
    for request in requests(Workload.scan, 300, keys=150):
        window = request.items[0]
        assert isinstance(window, ScanWindow)
        assert (window.limit, window.end) == (BATCH, b"")
        assert key_of(0) <= window.start <= key_of(50)


def test_processes_start_at_different_keys() -> None:
    firsts = {key_in(requests(Workload.put, 1, part=part)[0].items[0]) for part in range(4)}
    assert len(firsts) == 4


@pytest.mark.parametrize(
    ("plan", "message"),
    [
        (Plan(workload=Workload.mput, keys=BATCH - 1), f"mput needs at least {BATCH} keys"),
        (Plan(workload=Workload.get, r="nothing"), 'r must be "linearizable" or "any"'),
        (Plan(workload=Workload.put, w="none"), 'w must be "majority"'),
        (Plan(workload=Workload.put, clients=1, processes=2), "2 processes need at least as many clients"),
        (Plan(workload=Workload.put, rate=5.0, shell=Shell.sync), "an open loop"),
        (Plan(workload=Workload.put, rate=5.0, clients=2), "an open loop"),
    ],
)
def test_invalid_plan_is_rejected(plan: Plan, message: str) -> None:
    with pytest.raises(InvalidRequest, match=message):
        plan.check()
