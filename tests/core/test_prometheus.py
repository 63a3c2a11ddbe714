"""Metrics in the text format of Prometheus."""

import re
from collections import Counter

from tests.core.node_statistics import node
from zkv.core.latency_histogram import LatencyHistogram
from zkv.core.prometheus import Metrics, add_requests, add_statuses

SAMPLE = re.compile(r'(\w+?)(?:_bucket|_sum|_count)?(?:{((?:\w+="(?:[^"\\]|\\.)*",?)+)})? (\S+)')


COORDINATOR = {
    "role": "coordinator",
    "leading": True,
    "nodes": [{"node": "node1", "state": "up"}, {"node": "node2", "state": "down"}],
    "tables": 1,
    "shards": {
        "1": {"leader": "node1", "rows": 5},
        "2": {"leader": "node2", "rows": -1},
        "3": {"leader": None, "rows": 2},
    },
    "below_replicas": [2],
    "operators": [],
}


def text() -> str:
    metrics = Metrics()
    add_statuses(metrics, {"node1": node(), "node2": None, "coordinator": COORDINATOR})
    counts = Counter({("GET", "200"): 2, ('"\\\n', "404"): 1})
    add_requests(metrics, "http", 3, counts, LatencyHistogram())
    return metrics.text()


def test_samples_of_a_metric_follow_its_description() -> None:
    described: list[str] = []
    for line in text().splitlines():
        if line.startswith("# HELP "):
            described.append(line.split()[2])
        elif not line.startswith("#"):
            sample = SAMPLE.fullmatch(line)
            assert sample is not None, line
            assert sample[1] == described[-1]
            float(sample[3])
    assert len(set(described)) == len(described)


def test_a_histogram_counts_up_to_its_last_bucket() -> None:
    name = "zkv_read_duration_seconds"
    buckets = re.findall(rf'^{name}_bucket{{process="node1",le="(.+)"}} (\d+)$', text(), re.MULTILINE)
    bounds, counts = zip(*[(float(bound), int(count)) for bound, count in buckets], strict=True)
    assert list(bounds) == sorted(bounds)
    assert list(counts) == sorted(counts)
    assert (counts[0], counts[-2], counts[-1]) == (0, 3, 4)
    assert f'{name}_sum{{process="node1"}} 1000.003\n' in text()
    assert f'{name}_count{{process="node1"}} 4\n' in text()


def test_the_leading_coordinator_shows_the_state_of_the_cluster() -> None:
    lines = text().splitlines()
    for line in (
        'zkv_up{process="node2"} 0',
        'zkv_nodes{state="down"} 1',
        "zkv_shards 3",
        "zkv_shards_without_leader 2",  # the node of one leader is down
        "zkv_shards_below_replicas 1",
        "zkv_rows 7",
        'zkv_replicas{process="node1",role="leader"} 1',
    ):
        assert line in lines


def test_labels_are_escaped() -> None:
    assert 'zkv_gateway_requests_total{protocol="http",command="\\"\\\\\\n",outcome="404"} 1\n' in text()
