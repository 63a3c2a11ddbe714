"""The metrics, as processes with complete statuses would report them."""

import re
from collections.abc import Iterator
from typing import Any

from tools.reference.markdown import names, prose, table
from zkv.core import prometheus
from zkv.core.client.cache.read_cache import ReadCache
from zkv.core.latency_histogram import LatencyHistogram

_HISTOGRAM: dict[str, Any] = {"buckets": [], "sum_s": 0.0}
_NODE = {field.key: 0 for field in prometheus.FIELDS} | {
    "latencies": dict.fromkeys(prometheus._LATENCIES, _HISTOGRAM),
    "round_trips": {"node2": _HISTOGRAM},
}
_LISTS: dict[str, Any] = {"nodes": [], "shards": {}, "below_replicas": [], "operators": []}
_COORDINATOR = {"role": "coordinator", "leading": True, "tables": 0, **_LISTS}
_FAMILY = re.compile(r"^# HELP (\w+) (.*)\n# TYPE \w+ (\w+)\n(.*)", re.MULTILINE)


def paragraphs() -> Iterator[str]:
    """See `pages`."""
    processes, cluster, gateway = prometheus.Metrics(), prometheus.Metrics(), prometheus.Metrics()
    prometheus.add_statuses(processes, {"node1": _NODE})
    prometheus.add_statuses(cluster, {"coordinator": _COORDINATOR})
    prometheus.add_requests(gateway, "http", 0, {("GET", "200"): 0}, LatencyHistogram())
    prometheus.add_cache(gateway, ReadCache(0).statistics()._asdict())
    yield "Metrics"
    yield (
        "A gateway serves the metrics of all processes at `/metrics`, in the format of Prometheus. A node or "
        "coordinator with `--metrics` serves its own."
    )
    seen: set[str] = set()
    for title, metrics in {"Processes": processes, "Coordinators": cluster, "Gateways": gateway}.items():
        families = [family for family in _FAMILY.findall(metrics.text()) if family[0] not in seen]
        seen |= {family[0] for family in families}
        rows = [
            (f"`{name}`", kind, names(re.findall(r'\b(?!le=)(\w+)="', sample)), prose(meaning))
            for name, meaning, kind, sample in families
        ]
        yield f"## {title}"
        yield table(("name", "type", "labels", "meaning"), rows)
