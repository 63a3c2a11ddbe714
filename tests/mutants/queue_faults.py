"""Faults in work queues."""

from tests.mutants.mutant import Edit, Mutant

_QUEUES = "zkv/core/apps/queues/"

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
        (Edit(_QUEUES + "rows.py", "self.timed_key(now_ms + delay_ms + 1)", "self.timed_key(delay_ms)"),),
        seeds=2,
        include=("queue", "quiet"),
    ),
    Mutant(
        "declined append holds",
        "52",
        "a transaction commits without its job",
        (
            Edit(
                "zkv/core/shard/unique_appends.py",
                "CheckVersion(append.key, NO_VERSION)",
                "CheckVersion(append.key, 0)",
            ),
        ),
        seeds=0,
        tests=("tests/core/client/test_unique_appends.py",),
        why="only a leader that has just been elected declines",
    ),
    Mutant(
        "parts get the keys of their jobs from the leader",
        "52",
        "a large transaction fails at a new leader",
        (Edit("zkv/core/client/transactions/commits.py", "commit.lacks_keys and parts is None", "False"),),
        seeds=0,
        tests=("tests/core/client/test_unique_appends.py",),
        why="no load has jobs in a large transaction",
    ),
    Mutant(
        "new leader gives keys to jobs",
        "52",
        "a job overtakes an acknowledged one",
        (Edit("zkv/core/node/request_service.py", "is_current = hosted.replica.is_current", "is_current = True"),),
        seeds=0,
        tests=("tests/core/client/test_unique_appends.py",),
        why="the simulator does not check the order of jobs",
    ),
)
