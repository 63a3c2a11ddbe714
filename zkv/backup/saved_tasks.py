"""Finds the jobs and schedules that a restore would let run, which another cluster may run only by choice."""

from collections.abc import Collection

from zkv.backup.format import Content, Header, Rows
from zkv.core.formats import apps
from zkv.core.formats.queues import is_work_of_tasks, pause_key_of
from zkv.errors import InvalidRequest


class SavedTasks:
    """Takes the pieces of a backup's table `documents`, in any order."""

    def __init__(self) -> None:
        self._with_work: set[bytes] = set()  # queues, by the keys of their pauses
        self._paused: set[bytes] = set()

    def add(self, piece: Content) -> None:
        """Note the queues of tasks that have a job, a schedule or a pause in this piece."""
        for row in piece.rows if isinstance(piece, Rows) else ():
            if is_work_of_tasks(row.key, row.value):
                pause = pause_key_of(row.key)
                (self._paused if row.key == pause else self._with_work).add(pause)

    def merge(self, other: "SavedTasks") -> None:
        """Add what another instance has noted."""
        self._with_work |= other._with_work
        self._paused |= other._paused

    @property
    def running_apps(self) -> set[str]:
        """The apps that have a job or a schedule in a queue that is not paused."""
        return {apps.app_of(key) for key in self._with_work - self._paused if key}


def require_own_cluster(running_apps: Collection[str], header: Header, cluster: int) -> None:
    """Raise InvalidRequest if these apps would run the jobs of a backup that `cluster` is not known to have saved."""
    if running_apps and header.origin.cluster != cluster:
        whose = "is of another cluster" if header.origin.cluster else "does not name its cluster"
        what = f"the backup {whose}, and has jobs or schedules of {', '.join(sorted(running_apps))}"
        advice = "add --run-tasks to run them, as after a loss, or --pause-tasks to hold them, as for staging"
        raise InvalidRequest(what, advice=advice)
