"""The further rows of a queue that has the jobs of tasks. It is a queue of an app, and its name begins with "tasks:".

Its jobs have bodies and records as in `queues`, but no leases of their own. A held record names the row of its worker.

A *subqueue* has the waiting jobs of one task and key, in order. It takes the jobs of tasks with limits, and those that
a worker did not know. Workers read a subqueue only while it has a *wakeup*.

    by/SUBQUEUE/VERSION  the record of a job in a subqueue
    cancel/ID NONCE      the job was cancelled, and the worker that reaches its record deletes both rows
    cancelled/ID         tells waiters that the job was cancelled or discarded; it has a TTL
    count/SUBQUEUE       the number of the subqueue's records with `is_counted`
    cron/TAG             a Schedule
    moved/TAG            the names of all queues with a row `when/ids/TAG`, joined by "/", if there are several
    timed/ZEROS -paused  the queue is paused; see `queues.PAUSE`
    timed/TIME SUBQUEUE  an empty row, which becomes a wakeup when the rate allows a job again
    timed/TIME @ DATED   the record of a job with a date, of which TIME is an estimate
    value/ID             an Outcome; it has a TTL
    wakeup/SUBQUEUE      an empty row: a job of the subqueue may be able to start
    when/ID              the key of a delayed job below `timed/`, as a hint; its TTL is the delay
    when/dead/TAG        the ID of the task's last dead letter, as a hint; its TTL is NEW_LETTER_MS
    when/ids/TAG         an empty row: the task has had a job here whose chosen id runs once
    when/at/DATED        the key of a dated job below `timed/`; these rows are the index of dates
    when/order           an empty row that expires at once; producers write it to get the version for a DATED
    window/SUBQUEUE      a Window; its TTL is the period of the rate
    worker/WORKER        a Worker; it has a TTL, and is the lease of all jobs that this worker holds

TAG is a hash of a task's name. An ID ends with a hash of its queue's name and the TAG, and a SUBQUEUE begins with the
TAG. A body begins with the NONCE of its record, which tells apart the jobs that have had the same id.
A DATED has a date, then a version and a place in a transaction, which order equal dates, and then the ID. No stored
job depends on the version of a row: only a running worker compares the one in the `follow_up` of a held record.

The jobs of `per_tenant` tasks are in the queues of the app's partitions, which have the same rows; see `tenants`.
There, each ID and SUBQUEUE begins with the ID of its TENANT, which users do not see, and a TAG is that of `label_of`.
So only `timed/` and `when/at/` mix the rows of tenants. The schedules are in the app's own queue of the same name.
Tenants that choose the same id have the same ID after the TENANT, so programs see it with an `id_prefix`.

    cron-job/TENANT TAG  the ID of the tenant's last job of a schedule that waits for it
    ready/TENANT/VERSION a ready job
    when/released        an empty row that wakes the workers when the jobs of a tenant may start
    when/tenants         in the app's own queue: the partitions can have this queue too; see `client.tasks.pauses`
"""

from hashlib import blake2b
from typing import Annotated, Final

import msgspec

from zkv.core.formats import apps

QUEUE_PREFIX: Final = "tasks:"
SUBQUEUES: Final = b"by/"
CANCEL: Final = b"cancel/"
CANCELLED: Final = b"cancelled/"
COUNT: Final = b"count/"
CRON: Final = b"cron/"
WAKEUP: Final = b"wakeup/"
VALUE: Final = b"value/"
WHEN: Final = b"when/"
LAST_DEAD: Final = WHEN + b"dead/"
IDS: Final = WHEN + b"ids/"
MOVED: Final = b"moved/"
DATES: Final = WHEN + b"at/"
ORDER: Final = WHEN + b"order"
RELEASED: Final = WHEN + b"released"
TENANTS: Final = WHEN + b"tenants"
CRON_JOB: Final = b"cron-job/"
WINDOW: Final = b"window/"
WORKER: Final = b"worker/"
# A full table accepts these rows.
BOOKKEEPING: Final = (CANCEL, CANCELLED, COUNT, CRON, CRON_JOB, WAKEUP, WHEN, WINDOW, WORKER)
TAG_DIGITS: Final = 8
DIGEST_BYTES: Final = 12
_UNIQUE_DIGITS: Final = 20  # at the beginning of an ID
# The length of a SUBQUEUE, and also of an ID. For a tenant's job, the tenant's ID comes before these digits.
SUBQUEUE_DIGITS: Final = TAG_DIGITS + 2 * DIGEST_BYTES
PER_TENANT: Final = " (per tenant)"
ID_PREFIX_DIGITS: Final = 16
# The notes of a job's arguments are stored as a further one. So a worker that knows no notes leaves the job to others.
NOTES: Final = "(notes that need a newer zkv)"
NONCE_BYTES: Final = 8
EXEMPT_ID: Final = "00000000"  # begins the ID of the one job that a schedule adds to a full table
_TICK_MARK: Final = b"tic"
DATE_MARK: Final = b"@"
DATE_BYTES: Final = 8
NEW_LETTER_MS: Final = 86_400_000  # `zkv health` warns of a dead letter for this time
_PACKED_TAGS_MAX: Final = 1_000  # a full table refuses a long row of a worker


class Outcome(msgspec.Struct, frozen=True, array_like=True):
    """What a finished job has returned. `result` is None if a full table or disk has refused it.

    It is empty for a task without a result, whose row only keeps the id in use.
    """

    result: bytes | None
    attempts: int


class Window(msgspec.Struct, frozen=True, array_like=True):
    """The starts of a subqueue's jobs during the last period of its rate.

    The `last` jobs started when the row was written, which its TTL shows. `earlier` has (time of the queue, jobs).
    """

    period_ms: int
    last: int
    earlier: list[tuple[int, int]]


class Worker(msgspec.Struct, frozen=True, array_like=True):
    """A worker of the queue. `schedules` has the digest of each schedule in its code.

    `tags` has the TAG of each of its tasks. It is None for a worker with very many tasks.
    """

    host: str
    pid: int
    slots: int
    started_ms: int
    schedules: list[str]
    tags: bytes | None = None
    unused: bool = False  # Stored rows have this position.
    limits: str = ""  # a digest of the names of its tasks without limits

    def may_have(self, tag: str) -> bool:
        """Whether its code has the task with this TAG, or that is unknown."""
        return self.tags is None or tag in self.tags.hex(" ", TAG_DIGITS // 2)


class Schedule(msgspec.Struct, frozen=True, array_like=True):
    """The schedule that all workers follow for a task. No tick up to the time of day `served_ms` gets a further job.

    `former` has the digests of the last schedules that were replaced. The row of the last tick also has the
    `queue` and the ID of the last `job`. For a `per_tenant` task, `job` is the time of that tick until each tenant
    has its job.
    """

    task: str
    cron: str
    timezone: str
    served_ms: Annotated[int, msgspec.Meta(ge=0, lt=2**47)] = 0  # a date can express it
    former: tuple[str, ...] = ()
    queue: str = ""
    job: str = ""

    @property
    def digest(self) -> str:
        """Identifies the task with this expression and time zone."""
        return digest_of(f"{self.task}\0{self.cron}\0{self.timezone}")


class TickProgress(msgspec.Struct, frozen=True, array_like=True):
    """A partition's row of the last tick. The tenants up to the name `last` have their jobs, or all if it is None."""

    tick_ms: int
    last: str | None


class Hold(msgspec.Struct, frozen=True, array_like=True):
    """The row of an app that holds the jobs and schedules of all its queues but the `resumed` ones."""

    resumed: list[str]


def label_of(task: str, *, per_tenant: bool) -> str:
    """The name from which the TAG and the schedule of a task derive. A task that changes its mode is another one."""
    return task + PER_TENANT if per_tenant else task


def tenant_in(name: str) -> str:
    """The TENANT of an ID or a SUBQUEUE, or "" for those of a shared task."""
    return name[:-SUBQUEUE_DIGITS]


def without_tenant(name: str) -> str:
    """An ID without its TENANT or `id_prefix`, or a SUBQUEUE from its TAG on."""
    return name[-SUBQUEUE_DIGITS:]


def tag_in(subqueue: str) -> str:
    """The TAG of a SUBQUEUE."""
    return subqueue[-SUBQUEUE_DIGITS:][:TAG_DIGITS]


def digest_of(text: str) -> str:
    """The hexadecimal digits that stand for a user's text in a key."""
    return blake2b(text.encode(errors="surrogatepass"), digest_size=DIGEST_BYTES).hexdigest()


def tag_of(task: str) -> str:
    """The TAG of the task with this name."""
    return digest_of(task)[:TAG_DIGITS]


def packed_tags(tags: list[str]) -> bytes | None:
    """The value of `Worker.tags`."""
    return bytes.fromhex("".join(tags)) if len(tags) <= _PACKED_TAGS_MAX else None


def job_id(unique: str, queue: str, tag: str) -> str:
    """The ID that begins as the hexadecimal digits `unique` do, for a job in this queue."""
    return unique[:_UNIQUE_DIGITS] + digest_of(queue)[_UNIQUE_DIGITS:] + tag


def id_prefix(app: str, tenant: str) -> str:
    """The digits before a tenant's chosen ID. The data of a job has them, so that each attempt shows the same id."""
    return digest_of(f"{app}\0{tenant}")[:ID_PREFIX_DIGITS]


def dated(date_ms: int, version: int, place: bytes, job: str) -> bytes:
    """The DATED of the job with this ID."""
    return date_ms.to_bytes(DATE_BYTES) + version.to_bytes(8) + place + job.encode()


def tick_nonce(tick_ms: int) -> bytes:
    """The NONCE of a tick's job. It has the time of the tick, for which the record has no field."""
    return _TICK_MARK + (tick_ms // 1_000).to_bytes(NONCE_BYTES - len(_TICK_MARK))


def tick_in(nonce: bytes) -> int | None:
    """The time in the NONCE of a tick's job, if it has one."""
    return 1_000 * int.from_bytes(nonce.removeprefix(_TICK_MARK)) if nonce.startswith(_TICK_MARK) else None


def last_tick_key(app: str, tag: str) -> bytes:
    """The key of a task's Schedule as of its last tick. It is outside the queues, between which a task can move."""
    return b"%b%b.%b/" % (apps.app_prefix(app), apps.LAST_TICK, tag.encode())


def hold_key(app: str) -> bytes:
    """The key of an app's Hold. It lies among the rows of the last ticks."""
    return last_tick_key(app, "held")


def subqueue_of(task: str, key: str) -> str:
    """The SUBQUEUE of a task's jobs with this key."""
    return tag_of(task) + digest_of(key)
