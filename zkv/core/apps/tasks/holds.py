"""An app that is restored as a copy, or with `--pause-tasks`, holds its jobs in each queue until that is resumed.

The hold is one row of the app, so it also covers the queues that the backup lacks. A claim requires only the pause of
its queue. So the restore pauses the saved queues, and a worker pauses any other before its first claim; see `pauses`.
"""

from typing import Final

import msgspec

from zkv.core.apps.queues.task_rows import TaskRows
from zkv.core.client import operations as ops
from zkv.core.client.steps import Steps
from zkv.core.formats import apps, tasks

ALL: Final = msgspec.msgpack.encode(tasks.Hold([]))  # the row while no queue is resumed


def hold(app: str) -> Steps[None]:
    """Let an app hold the jobs of all its queues. The caller pauses those that workers have read."""
    yield ops.put(tasks.hold_key(app), ALL, table=apps.TABLE)


def covers(rows: TaskRows, value: bytes | None) -> bool:
    """Whether the app holds the jobs of this queue, given the value of its row."""
    return value is not None and rows.queue not in rows.decode(tasks.hold_key(rows.app), value, tasks.Hold).resumed


def is_held(rows: TaskRows) -> Steps[bool]:
    """Read whether the app holds the jobs of this queue."""
    return covers(rows, (yield ops.get(tasks.hold_key(rows.app), table=rows.table)))
