"""The one list of a cluster's problems, for `zkv health`, `zkv status`, the console and the metric `zkv_problems`.

The list is computed from a ClusterState alone, so it reads no rows.
"""

from collections.abc import Iterator
from typing import Final

from zkv.monitoring.cluster_state import ClusterState
from zkv.monitoring.durations import human_duration
from zkv.monitoring.majorities import majority_problems
from zkv.monitoring.problem_kinds import Kind, Problem
from zkv.monitoring.process_problems import process_problems
from zkv.monitoring.process_status import CoordinatorStatus
from zkv.monitoring.shard_problems import shard_problems
from zkv.monitoring.standby import role_problems
from zkv.monitoring.task_problems import task_problems
from zkv.monitoring.ttl_problems import ttl_problems
from zkv.monitoring.upgrade_release_checks import mixed_for_s

# The rules in alerts.yml have the same thresholds.
_QUOTA_SHARE: Final = 0.9
_BACKUP_S: Final = 26 * 3_600
_POINT_S: Final = 900
_POINT_FORGOTTEN_S: Final = 7 * 86_400  # the record stays after a continuous backup was ended on purpose
_MIXED_S: Final = 6 * 3_600
_ORDER: Final = {kind: place for place, kind in enumerate(Kind)}


def find_problems(state: ClusterState) -> list[Problem]:
    """Return all problems, in the order of their kinds."""
    sources = (shard_problems, majority_problems, process_problems, _quotas, _backups, _releases, ttl_problems)
    found = [problem for source in sources for problem in source(state)]
    found += [*task_problems(state.tasks), *role_problems(state)]
    return sorted(found, key=lambda problem: _ORDER[problem.kind])


def problems(state: ClusterState) -> list[str]:
    """Return the line of each problem."""
    return [problem.line for problem in find_problems(state)]


def all_missing(state: ClusterState) -> list[str]:
    """Return the line of each problem that makes `zkv health` fail."""
    return [problem.line for problem in find_problems(state) if problem.kind.fails]


def warnings(state: ClusterState) -> list[str]:
    """Return the line of each problem that `zkv health` only warns of."""
    return [problem.line for problem in find_problems(state) if not problem.kind.fails]


def _quotas(state: ClusterState) -> Iterator[Problem]:
    for table, quota in sorted(state.coordinator.quotas.items()):
        if quota["when_full"] == "refuse" and int(quota["used_bytes"]) > _QUOTA_SHARE * int(quota["max_bytes"]):
            yield Problem(Kind.QUOTA_LOW, f"table {table} has used over {_QUOTA_SHARE:.0%} of its quota")


def _backups(state: ClusterState) -> Iterator[Problem]:
    """Name failing or old backups. A cluster without any has time for its first, counted from its oldest process."""
    if not state.has_coordinator or state.wall_s is None or state.map.role.is_standby:
        return
    ages_s = {kind: state.wall_s - saved_s for kind, saved_s in state.coordinator.backups.items() if kind != "partial"}
    if not ages_s:
        if any((status.uptime_s or 0) > _BACKUP_S for status in state.answers.values()):
            yield Problem(Kind.BACKUP_OVERDUE, "the cluster has no record of a backup of all tables")
    elif (age_s := min(ages_s.values())) > _BACKUP_S:
        yield Problem(Kind.BACKUP_OVERDUE, f"the last backup of all tables is {human_duration(age_s)} old")
    if _POINT_S < (age_s := ages_s.get("continuous", 0)) < _POINT_FORGOTTEN_S:
        what = f"the last point of the continuous backup is {human_duration(age_s)} old"
        yield Problem(Kind.BACKUP_OVERDUE, what, "start `zkv backups follow`, or see its log")
    yield from _backup_failures(state.coordinator, state.wall_s)


def _backup_failures(status: CoordinatorStatus, now_s: float) -> Iterator[Problem]:
    def stands(failed_s: int | None, kind: str) -> bool:
        since_s = now_s - _POINT_FORGOTTEN_S
        return failed_s is not None and failed_s > max(status.backups.get(kind, since_s), since_s)

    if stands(status.backup_failed_s, "continuous"):
        yield Problem(Kind.BACKUP_FAILS, "the continuous backup has failed, and has saved no point since")
    if stands(status.backup_job_failed_s, "full"):
        what = "a job of `zkv backup` has failed, and no backup of all tables was saved since"
        yield Problem(Kind.BACKUP_FAILS, what, "see the log of that job, and run it again")


def _releases(state: ClusterState) -> Iterator[Problem]:
    if (mixed_s := mixed_for_s(state)) > _MIXED_S:
        yield Problem(Kind.MIXED_RELEASES, f"the processes have run different releases for {human_duration(mixed_s)}")
