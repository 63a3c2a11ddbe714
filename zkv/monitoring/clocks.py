"""Names the processes whose time of day differs from that of the cluster."""

from collections.abc import Iterable, Sequence

from zkv.core.client.admin_calls import STATS_MS
from zkv.core.cluster_clock import Reading, largest_agreement, median_s
from zkv.monitoring.durations import human_duration
from zkv.monitoring.gateways import Gateway


def wrong_clocks(readings: Sequence[Reading], gateways: Iterable[Gateway]) -> list[str]:
    """Return a line for each process with a wrong clock. The readings are from one request for all statuses."""
    agreeing = largest_agreement(readings, STATS_MS / 1_000)
    wrong = sorted(set(readings) - set(agreeing))
    lines = [wrong_clock(one.process, one.wall_s - median_s(agreeing)) for one in wrong]
    reports = [one.report for one in gateways if one.is_up and one.report.clock_ahead_s]
    return lines + [wrong_clock(f"gateway {report.name}", report.clock_ahead_s) for report in reports]


def wrong_clock(process: str, ahead_s: float) -> str:
    """Return the line that reports the error of one clock."""
    error = f"{human_duration(round(abs(ahead_s)))} {'ahead of' if ahead_s > 0 else 'behind'}"
    return f"the clock of {process} is {error} the cluster's time; synchronize it, for example with NTP"
