"""Faults in how the attempt of a job ends."""

from tests.mutants.mutant import Edit, Mutant

_ENDINGS = "zkv/core/apps/queues/endings.py"


def _fault(name: str, breaks: str, edit: Edit, tests: str = "tests/worker/test_attempts.py") -> Mutant:
    return Mutant(name, "52", breaks, (edit,), seeds=0, why="the simulator runs no code of users", tests=(tests,))


FAULTS = (
    _fault(
        "job is acknowledged despite a missing await", "a job is lost", Edit(_ENDINGS, "if unawaited:", "if False:")
    ),
    _fault(
        "job is acknowledged although it returned its work",
        "a job is lost",
        Edit(_ENDINGS, "if returned is None:", "if True:"),
    ),
    _fault(
        "hook suppresses the error of a job",
        "a failed job is acknowledged",
        Edit("zkv/worker/app_program.py", "_Unsuppressing(hook(job))", "hook(job)"),
    ),
    _fault(
        "task commits without its acknowledgement",
        "a job has its effects twice",
        Edit("zkv/worker/app_program.py", "buffer.is_of_running_task = True", "pass"),
    ),
    _fault(
        "crash is charged to all jobs of the process",
        "healthy jobs become dead letters",
        Edit(_ENDINGS, " if jobs == 1 else None", ""),
        "tests/worker/test_app_worker.py",
    ),
)
