"""The options that a task declares. Each worker applies those of its own code; only schedules are stored."""

import re
from collections.abc import Callable
from math import inf
from typing import Final, Literal, NamedTuple, get_args

from zkv import limits
from zkv.core.apps.queues.settings import Policy, delay_ms, policy_of
from zkv.core.apps.tasks.cron import next_tick_ms
from zkv.core.client.durations import Duration
from zkv.core.formats import tasks
from zkv.errors import InvalidRequest

Unique = Literal["once", "waiting"]
LEASE_S: Final = 30
_JOB_ID: Final = re.compile(r"[0-9a-f]{32}")
_TENANTS_JOB_ID: Final = re.compile(f"([0-9a-f]{{{tasks.ID_PREFIX_DIGITS}}})?{_JOB_ID.pattern}")
_RATE: Final = re.compile(r"([1-9][0-9]{0,8})/([1-9][0-9]{0,3})?(s|min|m|h|d)")
_UNITS_MS: Final = {"s": 1_000, "m": 60_000, "min": 60_000, "h": 3_600_000, "d": 86_400_000}


class Rate(NamedTuple):
    """At most this number of `jobs` starts within any time of `period_ms`."""

    jobs: int
    period_ms: int


class TaskOptions(NamedTuple):
    """The checked options of a task. The lease of its `policy` is unused: all jobs of a worker share one."""

    name: str
    tag: str
    queue: str
    policy: Policy
    concurrency: int | None
    rate: Rate | None
    schedule: tasks.Schedule | None
    result_ttl_ms: int
    tick_key: str = ""  # the key of the jobs of its schedule
    key_in: Callable[[bytes], str] | None = None  # finds the key in the data of a job that was queued without limits
    skip_if_unfinished: bool = False
    per_tenant: bool = False
    unique: Unique | None = None  # what an id of the caller's choice means; None: it is in use while a row has it

    @property
    def label(self) -> str:
        """The name of the task with its mode."""
        return tasks.label_of(self.name, per_tenant=self.per_tenant)

    @property
    def has_limits(self) -> bool:
        """Whether its jobs wait in subqueues."""
        return self.concurrency is not None or self.rate is not None

    def has_job(self, job_id: str) -> bool:
        """Whether this is the id of a job of this task."""
        form = _TENANTS_JOB_ID if self.per_tenant else _JOB_ID
        return isinstance(job_id, str) and job_id.endswith(self.tag) and form.fullmatch(job_id) is not None

    def job_id(self, given: str) -> str:
        """Return the stored id of the job that a caller means by a job's id, or by an id of its own choice."""
        if not isinstance(given, str) or not given:
            raise InvalidRequest(f"job id must be a non-empty str, not {given!r}")
        if self.has_job(given):
            return tasks.without_tenant(given)
        return tasks.job_id(tasks.digest_of(given), self.queue, self.tag)


def task_options(  # noqa: PLR0913 - they are the options of the decorator
    name: str,
    *,
    queue: str = "default",
    max_attempts: int = 20,
    backoff_s: Duration = 1,
    concurrency: int | None = None,
    rate: str | None = None,
    has_key: bool = False,
    cron: str | None = None,
    timezone: str = "UTC",
    skip_if_unfinished: bool = False,
    result_ttl_s: Duration = 86_400,
    per_tenant: bool = False,
    unique: Unique | None = None,
) -> TaskOptions:
    """Check the options of a task. Raises InvalidRequest."""
    _require_text(name, "the name of a task")
    _require_text(queue, "queue")
    if "/" in queue:
        raise InvalidRequest(f'queue name {queue!r} must not contain "/"')
    if concurrency is not None and (type(concurrency) is not int or concurrency < 1):
        raise InvalidRequest(f"concurrency must be an integer of at least 1, not {concurrency!r}")
    if has_key and concurrency is None and rate is None:
        raise InvalidRequest("key has no effect without a limit", advice="add concurrency or rate")
    if not (result_ttl_ms := delay_ms(result_ttl_s, "result_ttl_s")):
        raise InvalidRequest("result_ttl_s must be above 0")
    for option, value in ("skip_if_unfinished", skip_if_unfinished), ("per_tenant", per_tenant):
        if type(value) is not bool:
            raise InvalidRequest(f"{option} must be True or False, not {value!r}")
    if unique is not None and unique not in get_args(Unique):
        raise InvalidRequest(f'unique must be "once" or "waiting", not {unique!r}')
    if skip_if_unfinished and cron is None:
        raise InvalidRequest("skip_if_unfinished has no effect without cron")
    label = tasks.label_of(name, per_tenant=per_tenant)
    policy, schedule = policy_of(LEASE_S, max_attempts, backoff_s), _schedule(label, cron, timezone)
    options = TaskOptions(name, tasks.tag_of(label), queue, policy, concurrency, _rate(rate), schedule, result_ttl_ms)
    return options._replace(skip_if_unfinished=skip_if_unfinished, per_tenant=per_tenant, unique=unique)


def _rate(rate: str | None) -> Rate | None:
    if rate is None:
        return None
    found = _RATE.fullmatch(rate) if isinstance(rate, str) else None
    if found is None:
        raise InvalidRequest(f'rate must be like "10/s", "100/5m", "1000/h" or "1/d", not {rate!r}')
    return Rate(int(found[1]), int(found[2] or 1) * _UNITS_MS[found[3]])


def _schedule(name: str, cron: str | None, timezone: str) -> tasks.Schedule | None:
    if cron is None:
        if timezone != "UTC":
            raise InvalidRequest("timezone has no effect without cron")
        return None
    _require_text(cron, "cron")
    _require_text(timezone, "timezone")
    if next_tick_ms(cron, timezone, 0) == inf:
        raise InvalidRequest(f"cron={cron!r} matches no date")
    return tasks.Schedule(name, cron, timezone)


def _require_text(text: str, what: str) -> None:
    most = limits.TASK_NAME_CHARACTERS_MAX
    if not isinstance(text, str) or not 0 < len(text) <= most or not text.isprintable():
        raise InvalidRequest(f"{what} must be a str of 1 to {most} printable characters, not {text!r}")
