"""Faults in the passes of the Redis sweeper."""

from tests.mutants.mutant import Edit, Mutant

_SWEEPER = "zkv/gateway/redis/engine/sweeper.py"

FAULTS = (
    Mutant(
        "sweeper overlooks the collections of a slot",
        "66",
        "the pages of a trimmed list are deleted",
        (Edit(_SWEEPER, "if not r.is_string(header)]", "if r.is_string(header)]"),),
        seeds=0,
        tests=("tests/growth/test_sweeper.py",),
        why="a gateway deletes the garbage of its own trims before a pass meets it",
    ),
    Mutant(
        "sweeper forgets the next expiry time",
        "66",
        "expired markers and restored keys stay in an idle database",
        (Edit(_SWEEPER, "current.repeat_at(page.summary.expires_ms)", "pass"),),
        seeds=0,
        tests=("tests/growth/test_sweeper.py",),
        why="the simulator looks only for pages that remain",
    ),
)
