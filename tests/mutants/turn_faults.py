"""Faults in the short turns of a node."""

from tests.mutants.mutant import Edit, Mutant

_NODE = "zkv/core/node/node.py"
_TESTS = ("tests/core/node/test_short_turns.py",)

FAULTS = (
    Mutant(
        "short turn keeps the time of the turn before",
        "8",
        "a leader that was paused checks its lease against an old time",
        (Edit(_NODE, "        self.host.set_time(now_ms)\n", ""),),
        tests=_TESTS,
    ),
    Mutant(
        "short turn acknowledges before its flush",
        "7",
        "an acknowledged write is lost in a power failure",
        (
            Edit(
                "zkv/core/multiraft/multiraft.py",
                "applies=not hosted.replica.may_apply_later)\n",
                "applies=not hosted.replica.may_apply_later)\n"
                "            while self.pipeline._next.messages:\n"
                "                self.send(*self.pipeline._next.messages.popleft())\n",
            ),
        ),
        tests=_TESTS,
    ),
    Mutant(
        "short turn leaves its changes to the next full turn",
        "60",
        "a read misses a write that was acknowledged before it",
        (
            Edit(
                "zkv/core/node/turn.py",
                "    io.store.apply(effects)\n",
                "    if node.is_short:\n"
                "        node.host.effects.changes, effects.changes = effects.changes, {}\n"
                "    io.store.apply(effects)\n",
            ),
        ),
        tests=_TESTS,
    ),
    Mutant(
        "no full turn while messages arrive",
        "60",
        "a busy node sends no heartbeats, and its followers apply nothing",
        (Edit(_NODE, "if self.host.now_ms >= self._short_until_ms:", "if not self._short_until_ms:"),),
        seeds=0,
        tests=_TESTS,
        why="a simulated node soon has a turn without messages, which is a full one",
    ),
)
