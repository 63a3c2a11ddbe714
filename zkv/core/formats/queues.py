"""The rows of a work queue (rule 52).

All keys begin with the name of the queue and "/", so they are in one shard. Each job has a body, and exactly one record
below `ready/`, `timed/`, `held/` or `dead/`. One atomic batch moves a record, and requires the version that it read.

    body/ID          the value of the job
    clock            a row with the longest TTL; the part that has passed is the time of the queue
    dead/ID          a dead letter
    held/ID          a claimed job; without a lease, it can be claimed again
    held/ID/lease    a row with a TTL; only its version finishes the job
    held/paused      a restore has paused this plain queue; a worker that does not know the row refuses it as a record
    ready/VERSION    a job that can be claimed, in the order of the shard's versions
    timed/TIME ID    a delayed job, in the order of the times at which they are due
    version          no longer written; a stored one means nothing
    waiter/NUMBER    no longer written: the place of an idle worker, whose line is now that of `waiters`

Only leases, places and the clock have a TTL.

In a queue of an app, APP_MARK follows the first "/". See `apps`. A queue of `tasks` has further rows.
"""

import re
from typing import Final

from zkv.core.formats import apps, tasks
from zkv.core.formats.layout import Layout, Weight

DELIMITER: Final = b"/"
APP_MARK: Final = b"."
BODY: Final = b"body/"
CLOCK: Final = b"clock"
DEAD: Final = b"dead/"
HELD: Final = b"held/"
LEASE: Final = b"/lease"
READY: Final = b"ready/"
TIMED: Final = b"timed/"
# The row of a paused queue of tasks precedes the delayed jobs, and a worker reads it before its first claim. Its value
# is no record.
PAUSE: Final = TIMED + bytes(12) + b"-paused"
PLAIN_PAUSE: Final = HELD + b"paused"
PAUSED: Final = b"paused"
VERSION: Final = b"version"
WAITERS: Final = b"waiters"
SECTIONS: Final = (DEAD, HELD, READY, TIMED)  # they have the records, and are in the order of their keys

_ID: Final = rb"[0-9a-f]{24}(?:[0-9a-f]{24}|[0-9a-f]{8})?"  # the job of a tenant or of a task has a longer one
_TENANT: Final = rb"[0-9a-f]{16}"
_TASK_ID: Final = rb"\xd9(?:\x20|\x30%b)" % _TENANT  # in msgpack, up to the part that users see
_WAITER: Final = rb"waiter/\d+"
_COUNTER_BYTES: Final = 20  # the longest value of a row that is bookkeeping
_RECORD: Final = re.compile(rb"[\x91-\x9f](?:\xb8|%b)" % _TASK_ID + _ID)  # it begins with the id of the job
_TASK_RECORD: Final = re.compile(rb"[\x91-\x9f]%b[0-9a-f]{24}([0-9a-f]{8})" % _TASK_ID)
RECORD_BYTES: Final = 8_192  # more than any record has with its key


def _after_name(*patterns: bytes) -> re.Pattern[bytes]:
    return re.compile(rb"[^/]+/\.?(?:" + b"|".join(patterns) + b")")


_IN_SECTION: Final = _after_name(*SECTIONS, tasks.SUBQUEUES, tasks.WAKEUP)
_UNFINISHED: Final = _after_name(HELD, READY, TIMED)
_BOOKKEEPING: Final = _after_name(CLOCK, VERSION, WAITERS, _WAITER, HELD + _ID + LEASE)
_OF_TASKS: Final = rb"[^/]+\.%b[^/]+/\." % tasks.QUEUE_PREFIX.encode()
_TASK_BOOKKEEPING: Final = re.compile(_OF_TASKS + b"(?:%b)" % b"|".join((*tasks.BOOKKEEPING, TIMED)))
_TASK_WORK: Final = re.compile(_OF_TASKS + b"(?:%b)" % b"|".join((HELD, READY, TIMED, tasks.SUBQUEUES, tasks.CRON)))
_TASK_TIMES: Final = re.compile(_OF_TASKS + b"(?:%b|%b%b$)" % (tasks.WINDOW, tasks.WHEN, _ID))
_TASK_WORKER: Final = re.compile(_OF_TASKS + tasks.WORKER)
_EXEMPT_ID: Final = tasks.EXEMPT_ID.encode()
_EXEMPT_RECORD: Final = re.compile(_TASK_ID + _EXEMPT_ID)  # after the first byte
# The body of an exempt job, and the row of a last tick.
_EXEMPT_BODY: Final = _OF_TASKS + BODY + rb"(?:%b|%b%b[0-9a-f]{24}$)" % (_EXEMPT_ID, _TENANT, _EXEMPT_ID)
_OF_TICKS: Final = re.compile(_EXEMPT_BODY + rb"|[0-9a-f]{4}\.[^./]+\.%b\.[0-9a-f]{8}/$" % apps.LAST_TICK)
# These rows show that a key group is a queue. Each job has a body, which is the first row of its queue.
OF_QUEUE: Final = _after_name(
    BODY + _ID,
    WAITERS,
    _WAITER,
    PAUSE,
    PLAIN_PAUSE,
    tasks.TENANTS,
    tasks.CRON + rb"[0-9a-f]{8}",
    tasks.VALUE + _ID,
    tasks.CANCELLED + _ID,
    tasks.WORKER + rb"[0-9a-f]{16}",
)
OF_QUEUE_IF_EMPTY: Final = _after_name(CLOCK, VERSION)  # only with an empty value


def prefix_of(key: bytes) -> bytes:
    """The prefix of all rows of the queue that has this key."""
    group = key.partition(DELIMITER)[0] + DELIMITER
    return group + APP_MARK if apps.kind_of(key) == apps.QUEUE and key.startswith(APP_MARK, len(group)) else group


def pause_key_of(key: bytes) -> bytes:
    """The key of the pause of the queue of tasks that has this key, or b"" for any other key."""
    app = apps.partition_of(key) or apps.app_of(key)
    is_of_tasks = app and key.startswith(apps.queues_prefix(app) + tasks.QUEUE_PREFIX.encode())
    return prefix_of(key) + PAUSE if is_of_tasks else b""


def plain_pause_key_of(key: bytes, value: bytes) -> bytes:
    """The key of a plain queue's pause, if the row is that pause or the record of an unfinished job. Otherwise b""."""
    if not _UNFINISHED.match(key) or pause_key_of(key):
        return b""
    pause = prefix_of(key) + PLAIN_PAUSE
    return pause if (key, value) == (pause, PAUSED) or _RECORD.match(value) else b""


def tag_in_record(value: bytes) -> bytes:
    """The TAG of the task whose job has this record, or b"" for any other value."""
    found = _TASK_RECORD.match(value)
    return found[1] if found else b""


def is_in_section(key: bytes) -> bool:
    """Whether the key has the form of one among the records of a queue."""
    return _IN_SECTION.match(key) is not None


def is_task_bookkeeping(key: bytes) -> bool:
    """Whether the key is that of a count, a wakeup, a timer or another row by which a queue of tasks finds its jobs."""
    return _TASK_BOOKKEEPING.match(key) is not None


def is_work_of_tasks(key: bytes, value: bytes) -> bool:
    """Whether the row is a schedule, the record of a task's job that is no dead letter, or the pause of their queue."""
    return _TASK_WORK.match(key) is not None and value != b""


def is_task_worker(key: bytes) -> bool:
    """Whether the key is that of a worker's row."""
    return _TASK_WORKER.match(key) is not None


def follows_queue_time(key: bytes, value: bytes) -> bool:
    """Whether the row's TTL goes with the time of a queue: its clock, a delayed job's hint, or a rate's window."""
    return (not value and key.removeprefix(prefix_of(key)) == CLOCK) or _TASK_TIMES.match(key) is not None


class QueueLayout(Layout):
    """The layout of key groups that can be work queues."""

    def __init__(self) -> None:
        super().__init__(has_queues=True)

    def is_bookkeeping(self, key: bytes, value: bytes) -> bool:
        if _TASK_BOOKKEEPING.match(key) or _OF_TICKS.match(key):
            return len(value) <= RECORD_BYTES and not self.is_record(key, value)
        return len(value) <= _COUNTER_BYTES and _BOOKKEEPING.fullmatch(key) is not None

    def precedes_deletion(self, key: bytes, value: bytes) -> bool:
        if self.is_record(key, value):
            return _EXEMPT_RECORD.match(value, 1) is not None
        return _TASK_BOOKKEEPING.match(key) is not None and self.is_bookkeeping(key, value)

    def is_record(self, key: bytes, value: bytes) -> bool:
        is_small = len(key) + len(value) <= RECORD_BYTES
        return is_small and _RECORD.match(value) is not None and is_in_section(key)

    def weight(self, key: bytes, value: bytes) -> Weight:
        """Weigh a queue row.

        All job records weigh the same, so in a full table jobs can change state but not be added. The exempt job
        of a schedule is bookkeeping, because it can be the one that makes room (rule 92).
        """
        if self.is_record(key, value):
            return Weight(bookkeeping=RECORD_BYTES) if _EXEMPT_RECORD.match(value, 1) else Weight(RECORD_BYTES)
        size = len(key) + len(value)
        return Weight(bookkeeping=size) if self.is_bookkeeping(key, value) else Weight(size)
