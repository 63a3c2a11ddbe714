"""Faults in work queues."""

from tests.mutants.mutant import Edit, Mutant

_QUEUES = "zkv/core/client/queues/"

FAULTS = (
    Mutant(
        "job is finished without its lease",
        "52",
        "a job has its effects twice",
        (Edit(_QUEUES + "held_job.py", "return Delete(self.lease_key, self.token)", "return Delete(self.lease_key)"),),
        seeds=2,
        include=("queue", "quiet"),
    ),
    Mutant(
        "claim does not require its record",
        "52",
        "a job is claimed again after it was put back with a delay",
        (Edit(_QUEUES + "claims.py", "(Delete(row[0], row[1]), Check", "(Delete(row[0]), Check"),),
        seeds=2,
        include=("queue", "quiet"),
    ),
    Mutant(
        "delay counts from the time 0 of the queue",
        "52",
        "a job is claimed before its delay has passed",
        (Edit(_QUEUES + "rows.py", "(yield from self._start_ms()) + delay_ms + 1", "delay_ms"),),
        seeds=2,
        include=("queue", "quiet"),
    ),
)
