"""Checks the jobs of work queues (rule 52).

All times come from one clock. The checker does not check the order of jobs, or how late a job is claimed.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import pairwise

from zkv.errors import Effect


@dataclass(slots=True)
class Attempt:
    """One claim of a job. Its reply arrived at `claimed_ns`, and `token` is the version of its lease.

    No other claim may succeed before `exclusive_ns`. `ack` is the effect of its acknowledgements. With `has_effects`,
    they were part of transactions that also count how often the job was done.
    """

    token: int
    claimed_ns: int
    exclusive_ns: int
    ack: Effect = "none"
    has_effects: bool = False


@dataclass(slots=True)
class JobHistory:
    """The history of one job. `put` is the effect of its put, and `due_ns` the earliest end of its delay.

    Three fields are set at the end of a run. `is_marked` says whether the other write of the put's transaction exists,
    and is None if there was none. `effects` says how often transactions have counted the job. `is_dead` says whether it
    is a dead letter.
    """

    name: str
    due_ns: int
    put: Effect = "unknown"
    attempts: list[Attempt] = field(default_factory=list)
    is_marked: bool | None = None
    effects: int = 0
    is_dead: bool = False


def job_findings(job: JobHistory) -> Iterator[str]:
    """Describe each violation in the history of a job. Its queue must have been emptied."""
    attempts = sorted(job.attempts, key=lambda attempt: attempt.token)
    if attempts and attempts[0].claimed_ns < job.due_ns:
        yield "was claimed before its delay had passed"
    for earlier, later in pairwise(attempts):
        if later.token == earlier.token or later.claimed_ns < earlier.exclusive_ns:
            yield f"was claimed during the lease or the backoff of the attempt with token {earlier.token}"
        if earlier.ack == "done":
            yield f"was claimed again, although the attempt with token {earlier.token} has acknowledged it"
    yield from _outcome_findings(job)


def _outcome_findings(job: JobHistory) -> Iterator[str]:
    counted = [attempt.ack for attempt in job.attempts if attempt.has_effects]
    plain = [attempt.ack for attempt in job.attempts if not attempt.has_effects]
    if not counted.count("done") <= job.effects <= len(counted) - counted.count("none"):
        yield f"has had its effects {job.effects} times, but its transactions have returned {counted}"
    outcomes = job.effects + plain.count("done") + job.is_dead
    if outcomes > 1:
        yield f"has ended {outcomes} times: effects {job.effects}, acknowledgements {plain}, dead: {job.is_dead}"
    if (job.put == "none" or job.is_marked is False) and (job.attempts or job.is_dead):
        yield "exists, although its put has had no effect"
    if job.put == "done" and job.is_marked is False:
        yield "was put without the other write of its transaction"
    if (job.put == "done" or job.is_marked or job.attempts) and not outcomes and "unknown" not in plain:
        yield "is lost"
