"""Finds the jobs and schedules that a restore would let run, which another cluster may run only by choice."""

from collections.abc import Collection

from zkv.backup.format import ArchivedTable, Content, Header, Rows
from zkv.backup.queues import can_have_queues
from zkv.core.apps.queues.rows import name_of
from zkv.core.formats import apps
from zkv.core.formats.queues import is_work_of_tasks, pause_key_of, plain_pause_key_of
from zkv.errors import InvalidRequest


class SavedTasks:
    """Takes the pieces of a backup's tables, in any order."""

    def __init__(self) -> None:
        self._with_work: set[tuple[str, bytes]] = set()  # queues, by their tables and the keys of their pauses
        self._paused: set[tuple[str, bytes]] = set()

    def add(self, table: ArchivedTable, piece: Content) -> None:
        """Note the queues that have a job, a schedule or a pause in this piece."""
        has_tasks = table.name == apps.TABLE
        for row in piece.rows if isinstance(piece, Rows) and can_have_queues(table) else ():
            is_of_tasks = has_tasks and is_work_of_tasks(row.key, row.value)
            if pause := pause_key_of(row.key) if is_of_tasks else plain_pause_key_of(row.key, row.value):
                (self._paused if row.key == pause else self._with_work).add((table.name, pause))

    def merge(self, other: "SavedTasks") -> None:
        """Add what another instance has noted."""
        self._with_work |= other._with_work
        self._paused |= other._paused

    @property
    def running(self) -> set[str]:
        """The apps, and the queues of no app, that have a job or a schedule that is not paused."""
        found = self._with_work - self._paused
        return {apps.app_of(key) or f"the queue {name_of(key).decode(errors='replace')}" for _, key in found}


def require_own_cluster(running: Collection[str], header: Header, cluster: int) -> None:
    """Raise InvalidRequest if these apps or queues would run jobs that `cluster` is not known to have saved."""
    if running and header.origin.cluster != cluster:
        whose = "is of another cluster" if header.origin.cluster else "does not name its cluster"
        what = f"the backup {whose}, and has jobs or schedules of {', '.join(sorted(running))}"
        advice = "add --run-tasks to run them, as after a loss, or --pause-tasks to hold them, as for staging"
        raise InvalidRequest(what, advice=advice)
