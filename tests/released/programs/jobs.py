"""Jobs: their dates, their order, and their handles."""

import itertools
from datetime import UTC, datetime, timedelta
from typing import Any
from zoneinfo import ZoneInfo

import zkv
from tests.cluster.waits import wait_until
from tests.released.programs.program import Site, attempt, program, program_without_data
from zkv.testing import run_jobs


def recording_task(site: Site, **options: object) -> tuple[Any, list]:
    """Return a task, and the list that gets the argument of each job that runs."""
    received = []
    return site.app.task(name="job", **options)(lambda a: received.append(a)), received


def wait_until_past(moment: datetime) -> None:
    """Wait until the moment is past for the cluster too, which rounds dates."""
    wait_until(lambda: datetime.now(UTC) > moment + timedelta(seconds=1), "the date has passed")


def enqueue_and_let_become_due(task: Any, argument: str) -> None:
    """Enqueue a job whose date is still ahead when it is stored, however slow the machine is. Wait for that date."""
    for tries in itertools.count():
        at = datetime.now(UTC) + timedelta(seconds=0.5 * 2**tries)
        job = task.using(at=at).enqueue(argument)
        if datetime.now(UTC) < at:
            break
        job.cancel()
    wait_until_past(at)


@program
def removed_parameter(site: Site) -> object:
    """The task of a waiting job has replaced a parameter by `**rest`."""
    if site.writing:
        return site.app.task(name="job")(lambda a, b=0: None).using(id="first").enqueue(1, b=2)
    received = []
    task = site.app.task(name="job")(lambda a, **rest: received.append((a, rest)))
    return attempt(run_jobs, site.app), received, task.job("first").status().state


@program
def dates(site: Site) -> object:
    task, received = recording_task(site)
    now = datetime.now(UTC)
    if site.writing:
        task.using(id="old", at=now + timedelta(days=1)).enqueue("old")
        return enqueue_and_let_become_due(task, "soon")
    moments = {
        "past": now - timedelta(days=1),
        "epoch": datetime.fromtimestamp(0, UTC),
        "1960": datetime(1960, 1, 1, tzinfo=UTC),
        "min": datetime.min.replace(tzinfo=UTC),
        "now": now,
        "zone": now.astimezone(ZoneInfo("Asia/Tokyo")),
        "far": now + timedelta(days=3000),
        "max": datetime.max.replace(tzinfo=UTC),
    }

    def enqueue(name: str) -> str:
        return task.using(at=moments[name]).enqueue(name).status().state

    states = {name: attempt(enqueue, name) for name in moments}
    wait_until_past(now)
    run_jobs(site.app)
    return (
        states,
        sorted(received),
        task.job("old").status().state,
        task.using(id="old", at=now).enqueue("again").is_new,
        task.job("old").cancel(),
    )


@program_without_data
def dates_in_transaction(site: Site) -> object:
    task, received = recording_task(site)
    now, day = datetime.now(UTC), timedelta(days=1)
    moments = {"min": datetime.min.replace(tzinfo=UTC), "past": now - day, "now": now, "later": now + day}

    def enqueue(name: str) -> str:
        with site.client.transaction() as txn:
            job = task.using(at=moments[name], id=name).within(txn).enqueue(name)
        return job.status().state

    states = [attempt(enqueue, name) for name in moments]
    run_jobs(site.app)
    return states, received


@program_without_data
def past_date_behind_dated_job(site: Site) -> object:
    """The order of a job that became due, one that was due at once, and one without a date."""
    task, received = recording_task(site)
    enqueue_and_let_become_due(task, "a")
    job = task.using(at=datetime.now(UTC)).enqueue("b")
    task.enqueue("c")
    state = job.status().state
    run_jobs(site.app)
    return state, received


@program_without_data
def past_dates_keep_fifo(site: Site) -> object:
    task, received = recording_task(site, concurrency=1)
    for hours in range(4):
        task.using(at=datetime.now(UTC) - timedelta(hours=hours)).enqueue(hours)
    run_jobs(site.app)
    return received


@program_without_data
def many_dated_in_transaction(site: Site) -> object:
    task, _ = recording_task(site)
    at = datetime.now(UTC) + timedelta(days=1)
    site.app.transact(lambda txn: [task.using(at=at).within(txn).enqueue(n) for n in range(500)])
    return "committed"


def echo(a: int) -> int:
    return a


@program
def handle_in_transaction(site: Site) -> object:
    """A job runs while a transaction that has read its status is open."""
    task = site.app.task(echo)
    if site.writing:
        task.using(id="a").enqueue(1)
        return task.using(id="b", delay_s=1000).enqueue(1)
    with site.client.transaction() as txn:
        job = task.within(txn).job("a")
        before = job.status().state
        with zkv.outside_transaction():
            run_jobs(site.app)
        site.app.collection("marks").within(txn).insert_one({"_id": 1})
    return before, job.result(timeout_s=30)


@program
def duplicate_handle_in_transaction(site: Site) -> object:
    """A transaction enqueues the id of a finished job, and reads its result."""
    task = site.app.task(echo)
    if site.writing:
        task.using(id="a").enqueue(1)
        return run_jobs(site.app)

    def enqueue_again(txn: zkv.Transaction) -> object:
        job = task.using(id="a").within(txn).enqueue(1)
        return job.is_new, job.status().state, job.result(timeout_s=30)

    return site.app.transact(enqueue_again)


@program
def status_fields(site: Site) -> object:
    """The status of a failed job. A program can unpack it, so the fields count too."""

    @site.app.task(max_attempts=1)
    def fail(a: int) -> int:
        raise LookupError("x")

    if site.writing:
        fail.using(id="a").enqueue(1)
        return run_jobs(site.app, raises=False)
    status = fail.job("a").status()
    return status._fields, status.state, status.attempts, status.error
