"""Names the processes whose time of day differs from that of the cluster."""

from collections.abc import Iterable, Sequence

from zkv.core.client.admin_calls import STATS_MS
from zkv.core.cluster_clock import Reading, largest_agreement, median_s
from zkv.monitoring.durations import human_duration
from zkv.monitoring.gateways import Gateway


def wrong_clocks(readings: Sequence[Reading], gateways: Iterable[Gateway]) -> list[str]:
    """Return a line for each process with a wrong clock. The readings are from one request for all statuses.

    The findings of the gateways go first, because they also count the gateways' own clocks.
    """
    reports = [one.report for one in gateways if one.is_up]
    errors = {name: error for report in reports for name, error in report.other_clocks_ahead_s.items()}
    if not errors:
        agreeing = largest_agreement(readings, STATS_MS / 1_000)
        errors = {one.process: one.wall_s - median_s(agreeing) for one in set(readings) - set(agreeing)}
    errors |= {f"gateway {report.name}": report.clock_ahead_s for report in reports if report.clock_ahead_s}
    return [wrong_clock(process, error) for process, error in sorted(errors.items())]


def wrong_clock(process: str, ahead_s: float) -> str:
    """Return the line that reports the error of one clock."""
    error = f"{human_duration(round(abs(ahead_s)))} {'ahead of' if ahead_s > 0 else 'behind'}"
    return f"the clock of {process} is {error} the cluster's time; synchronize it, for example with NTP"
