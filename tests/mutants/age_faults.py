"""Faults in what keeps past clients and finished jobs from costing anything."""

from tests.mutants.mutant import Edit, Mutant

_TEST_SESSIONS = ("tests/core/node/test_session_cleaner.py",)
_TEST_QUEUES = ("tests/core/shard/test_queue_heads.py",)

FAULTS = (
    Mutant(
        "a packed session loses its results",
        "12",
        "a retry after a second is applied again",
        (Edit("zkv/core/shard/sessions.py", "= Session(decode_session(period[client]))", "= Session()"),),
        tests=_TEST_SESSIONS,
    ),
    Mutant(
        "a client keeps its id",
        "13",
        "a retry of a live client has an unknown outcome",
        (Edit("zkv/core/client/write_sessions.py", "if now_ms >= self._renew_ms or ", "if "),),
        seeds=0,
        tests=_TEST_SESSIONS,
        why="the simulator accepts unknown outcomes",
    ),
    Mutant(
        "the head of a queue misses a new row",
        "52",
        "a job is never claimed",
        (Edit("zkv/core/shard/queue_heads.py", "if exists and not is_listed:", "if False:"),),
        tests=_TEST_QUEUES,
        include=("queue",),
    ),
)
