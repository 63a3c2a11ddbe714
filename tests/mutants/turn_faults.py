"""Faults in the turns of a node that have no timers."""

from tests.mutants.mutant import Edit, Mutant

_MULTIRAFT = "zkv/core/multiraft/multiraft.py"
_STEADY = "zkv/core/node/steady.py"
_TESTS = ("tests/core/node/test_steady_turns.py",)

FAULTS = (
    Mutant(
        "turn without timers keeps the time of the turn before",
        "8",
        "a leader that was paused checks its lease against an old time",
        (
            Edit(
                _MULTIRAFT,
                "        self.now_ms = self._turn.now_ms = now_ms\n        return True\n",
                "        return True\n",
            ),
        ),
        tests=_TESTS,
    ),
    Mutant(
        "steady turn acknowledges before its flush",
        "7",
        "an acknowledged write is lost in a power failure",
        (
            Edit(
                _STEADY,
                "replica.log.last), reply)\n        return False\n",
                "replica.log.last), None)\n        return True\n",
            ),
        ),
        tests=_TESTS,
    ),
    Mutant(
        "steady turn does not store its changes",
        "60",
        "a read misses a write that was acknowledged before it",
        (Edit(_STEADY, "        io.store.apply(effects)\n", ""),),
        tests=_TESTS,
    ),
    Mutant(
        "no timers while messages arrive",
        "60",
        "a busy node sends no heartbeats, and its followers apply nothing",
        (Edit(_MULTIRAFT, "if not self.now_ms <= now_ms < until_ms or", "if not until_ms or now_ms < self.now_ms or"),),
        seeds=0,
        tests=_TESTS,
        why="a simulated node soon has a turn without messages, which runs the timers",
    ),
)
