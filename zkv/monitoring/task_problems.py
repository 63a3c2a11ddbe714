"""Reports the tasks of apps that need attention. `task_search` finds them."""

from collections.abc import Iterable, Iterator
from itertools import groupby
from typing import NamedTuple

from zkv.monitoring.problem_kinds import Kind, Problem, listed


class TaskProblem(NamedTuple):
    """A task with unserved jobs or new dead letters. `queue` is the name that `zkv queues` shows."""

    kind: Kind
    app: str
    queue: str
    task: str


def task_problems(found: Iterable[TaskProblem]) -> Iterator[Problem]:
    """Return one problem for the adjacent tasks of the same kind and queue."""
    for (kind, app, queue), group in groupby(found, key=lambda one: (one.kind, one.app, one.queue)):
        where = f"{listed('task', [_printable(one.task) for one in group])} in queue {_printable(queue)}"
        if kind is Kind.JOBS_UNSERVED:
            yield Problem(kind, f"app {app} has no worker for the due jobs of {where}")
        else:
            yield Problem(kind, f"app {app} has new dead letters of {where}")


def _printable(name: str) -> str:
    """An app's user can store any name by raw keys, and the line goes to an operator's terminal."""
    return name if name.isprintable() else ascii(name)
