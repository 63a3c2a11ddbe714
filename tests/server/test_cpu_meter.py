"""The CPU use of a node and its machine: from the files of Linux to the report for the coordinator."""

import os
import time
from pathlib import Path

import pytest

from zkv import limits
from zkv.core.node.stats.cpu_reporter import CpuReporter, CpuTimes
from zkv.core.protocol.gathering import CpuReport
from zkv.ids import NodeId
from zkv.server.cpu_meter import CpuMeter

pytestmark = pytest.mark.skipif(not hasattr(os, "sched_getaffinity"), reason="needs Linux")
NODE = NodeId("n1")


@pytest.fixture(autouse=True)
def four_cores(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: {0, 1, 2, 3})


def write(root: Path, files: dict[str, str]) -> None:
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text + "\n")


def stat(busy_s: int) -> dict[str, str]:
    """Each of eight cores was busy for so long."""
    ticks = busy_s * os.sysconf("SC_CLK_TCK")
    return {"proc/stat": "\n".join(f"cpu{cpu} {ticks} 7 0 900 5 0 0 0 0 0" for cpu in ("", *range(8))) + "\nintr 1"}


def meter(root: Path, group: str, boot: str = "one") -> CpuMeter:
    write(root, {"proc/self/cgroup": group, "proc/sys/kernel/random/boot_id": boot, **stat(1)})
    return CpuMeter(lambda: 0.0, root)


def times(cpu: CpuMeter) -> CpuTimes:
    found = cpu.read()
    assert found is not None
    return found


def test_only_a_cpu_limit_or_another_kernel_makes_another_machine(tmp_path: Path) -> None:
    limited = {"a": "max 100000", "b": "max 100000", "pod": "150000 100000", "pod/a": "max 100000", "c": "50000 100000"}
    write(tmp_path, {f"sys/fs/cgroup/{name}/cpu.max": limit for name, limit in limited.items()})
    a, b, pod_a, pod_b, c = (times(meter(tmp_path, f"0::/{name}")) for name in ("a", "b", "pod/a", "pod/b", "c"))
    assert (a.machine, pod_a.machine) == (b.machine, pod_b.machine)
    assert len({a.machine, pod_a.machine, c.machine, times(meter(tmp_path, "0::/a", "two")).machine}) == 4
    assert (a.cores, pod_a.cores, c.cores) == (4, 1.5, 0.5)


def test_container_with_control_groups_of_version_1(tmp_path: Path) -> None:
    files = {"cpu.cfs_quota_us": "200000", "cpu.cfs_period_us": "100000", "cpuacct.usage": "0"}
    write(tmp_path, {f"sys/fs/cgroup/cpu,cpuacct/{name}": text for name, text in files.items()})
    assert times(meter(tmp_path, "4:memory:/docker/1\n2:cpu,cpuacct:/docker/1")).cores == 2


@pytest.mark.parametrize(("limit", "host_s", "busy_s"), [("max", 5, 20), ("100000", 5, 2), ("100000", 9, 6)])
def test_busy_time_is_that_of_the_group_unless_the_host_leaves_less(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, limit: str, host_s: int, busy_s: int
) -> None:
    write(tmp_path, {"sys/fs/cgroup/cpu.max": f"{limit} 100000", "sys/fs/cgroup/cpu.stat": "usage_usec 1000000"})
    monkeypatch.setattr(time, "monotonic", lambda: 100.0)
    first = times(cpu := meter(tmp_path, "0::/"))
    write(tmp_path, {"sys/fs/cgroup/cpu.stat": "usage_usec 3000000", **stat(1 + host_s)})
    monkeypatch.setattr(time, "monotonic", lambda: 110.0)
    assert times(cpu).busy_s - first.busy_s == busy_s


def test_system_without_these_files_reports_nothing(tmp_path: Path) -> None:
    assert CpuMeter(lambda: 0.0, tmp_path).read() is None


def test_node_reports_often_under_load_rarely_at_rest_and_at_once_when_it_stops() -> None:
    requests, can_lead, busy_s = 0, True, 0.0
    reporter = CpuReporter(NODE, lambda: requests, lambda: can_lead)
    reporter.read_times = lambda: CpuTimes(7, 2.0, 3 * busy_s, busy_s, busy_s / 2)
    assert reporter.due(0) == []
    requests, busy_s = 500, 0.25
    assert reporter.due(250) == []
    assert reporter.due(500) == [CpuReport(NODE, 7, 2.0, 0.5, 0.5, 0.25, 1_000)]
    end_ms = 1_000 + limits.IDLE_CPU_REPORT_MS
    assert [now_ms for now_ms in range(750, end_ms + 1, 250) if reporter.due(now_ms)] == [1_000, end_ms]
    can_lead = False
    assert [report.can_lead for report in reporter.due(end_ms + 50)] == [False]
