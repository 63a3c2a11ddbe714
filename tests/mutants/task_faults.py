"""Faults in the jobs of tasks."""

from tests.mutants.mutant import Edit, Mutant

_TESTS = {
    "80": "dispatcher",
    "81": "subqueues",
    "82": "schedules",
    "83": "jobs unique_jobs",
    "90": "dates",
    "91": "changed_limits",
    "92": "schedules",
}


def _fault(name: str, rule: str, breaks: str, module: str, old: str, new: str) -> Mutant:
    edit = Edit(f"zkv/core/apps/tasks/{module}.py", old, new)
    tests = tuple(f"tests/core/apps/tasks/test_{one}.py" for one in _TESTS[rule].split())
    return Mutant(name, rule, breaks, (edit,), seeds=0, tests=tests, why="few seeds have tasks; a test forces the case")


FAULTS = (
    _fault(
        "task ends without its held record",
        "80",
        "a task has its effects twice",
        "held",
        "job.record.id), job.token)",
        "job.record.id))",
    ),
    _fault(
        "job is taken from a live worker",
        "80",
        "a job runs twice at a time",
        "held",
        "[] if lease_key in workers else [unheld, CheckVersion(lease_key, 0),",
        "[unheld,",
    ),
    Mutant(
        "worker overlooks a gap in its lease",
        "80",
        "a job goes on beside its repetition",
        (Edit("zkv/core/apps/tasks/held.py", "self.ttl_ms, self.version)", "self.ttl_ms)"),),
        seeds=0,
        tests=("tests/core/apps/tasks/test_lost_leases.py",),
        why="few seeds have tasks; a test forces the case",
    ),
    _fault(
        "claim does not require the count of its subqueue",
        "81",
        "a key exceeds its concurrency",
        "subqueues",
        "[CheckVersion(count_key, _version(count))]",
        "[]",
    ),
    _fault(
        "claim does not require the window of its subqueue",
        "81",
        "a key exceeds its rate",
        "rates",
        ", 0 if row is None else row.version)",
        ")",
    ),
    _fault(
        "late job starts without a place in its window",
        "81",
        "a key exceeds its rate",
        "rates",
        "return False",
        "return True",
    ),
    _fault(
        "wakeup ends although a job has arrived",
        "81",
        "a job never runs",
        "subqueues",
        "Delete(wakeup_key, wakeup.version)",
        "Delete(wakeup_key)",
    ),
    _fault(
        "retry of a serial job frees its key",
        "81",
        "a later job overtakes it",
        "held",
        "options.concurrency == 1",
        "False",
    ),
    _fault(
        "job of a tick does not require its schedule",
        "82",
        "a tick has a job for each worker",
        "schedules",
        "check=True",
        "check=False",
    ),
    _fault(
        "schedule ignores its ticks in other queues",
        "82",
        "a moved task runs twice",
        "schedules",
        "max(stored.served_ms, last.served_ms)",
        "stored.served_ms",
    ),
    _fault(
        "schedule follows the clock of its worker",
        "82",
        "a wrong clock doubles or blocks ticks",
        "cluster_time",
        "round((self._clock.offset_s - self._doubt_s) * 1_000)",
        "round(self._own_offset_s() * 1_000)",
    ),
    _fault(
        "old worker restores its schedule",
        "92",
        "a deployment is undone",
        "schedules",
        "own.digest in stored.former and",
        "False and",
    ),
    _fault(
        "equal dates are ordered by their ids",
        "90",
        "jobs of a key run out of order",
        "dates",
        "moment.version, place,",
        '0, b"",',
    ),
    _fault(
        "serial job is claimed before older ready ones",
        "91",
        "a new limit reorders jobs",
        "changed_limits",
        "if rows.record(row).task in self._serial",
        "if False",
    ),
    _fault(
        "worker serves an expression that its code lacks",
        "92",
        "a changed schedule fires again",
        "schedules",
        "elif stored.digest != own.digest:",
        "elif stored.digest != own.digest and _next_ms(stored, last) > now_ms:",
    ),
    _fault(
        "id is free while its result is kept",
        "83",
        "a job runs twice",
        "jobs",
        "rows.body_key(record.id), rows.key(tasks.VALUE, record.id)",
        "[rows.body_key(record.id)]",
    ),
    _fault(
        "job without a result frees an id that is used once",
        "83",
        "a repeated webhook credits twice",
        "held",
        'options.unique == "once"',
        "False",
    ),
    _fault(
        "held job counts as a waiting one",
        "83",
        "an edit is never published",
        "jobs",
        "(value := found[held]) is not None",
        "False",
    ),
    _fault(
        "claim ignores a cancellation",
        "83",
        "a cancelled job runs",
        "held",
        ", CheckVersion(rows.cancel_key(record.id, record.nonce), 0)]",
        "]",
    ),
    _fault(
        "waiter ignores dead letters",
        "83",
        "a waiter never returns",
        "jobs",
        "body_version), CheckVersion(rows.dead_key(job_id), 0)",
        "body_version),",
    ),
)
