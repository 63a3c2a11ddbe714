"""Faults in the turns of a node that have no timers. Each condition of a shortcut turn has a mutant that omits it."""

import re
from collections.abc import Iterator

from tests.mutants.conditions import conditions_of
from tests.mutants.mutant import ROOT, Edit, Mutant

_MULTIRAFT = "zkv/core/multiraft/multiraft.py"
_SHORTCUT = "zkv/core/node/shortcuts.py"
_NODE = "zkv/core/node/node.py"
_TURN = "zkv/core/node/turn.py"
_LEADER = "zkv/core/raft/leader.py"
_TESTS = ("tests/core/node/test_shortcut_turns.py",)
_NODE_TESTS = ("tests/core/node/test_shortcut_conditions.py",)
_REPLICA_TESTS = ("tests/core/raft/test_replica_shortcuts.py",)
# A new method with such a name gets its mutants without a change here.
_SHORTCUT_NAME = r"(\w+_by_shortcut|allows_shortcut|shortcut_peer)"
_SHORTCUT_METHOD = re.compile(
    rf"\.{_SHORTCUT_NAME}|^NodeShortcuts\.|\.has_only_entries|\.is_settled|GroupCommit\.is_idle|\.set_time_before"
)


def _omitted(name: str, edit: Edit) -> Mutant:
    """A shortcut turn lacks one of its conditions."""
    tests = _REPLICA_TESTS if edit.file.startswith("zkv/core/raft/") else (*_NODE_TESTS, *_TESTS)
    breaks = "a rule holds under load, and fails for a single caller"
    return Mutant(name, "60", breaks, (edit,), seeds=0, tests=tests, why="a test makes only this condition false")


def _omitted_conditions() -> Iterator[Mutant]:
    for path in sorted((ROOT / "zkv/core").rglob("*.py")):
        if re.search(rf"def {_SHORTCUT_NAME}|class NodeShortcuts", path.read_text()):
            file = path.relative_to(ROOT).as_posix()
            for condition in conditions_of(file, lambda name: bool(_SHORTCUT_METHOD.search(name))):
                yield _omitted(f"{condition.function} omits {condition.text}", condition.edit)


# The conditions that are not in a shortcut method: name, file, old and new text.
_OTHER_CONDITIONS = (
    ("shortcut turn after a turn that left work", _TURN, "or not mode.allows_shortcut:", "or mode.has_timers:"),
    (
        "shortcut turn at the end of a flush",
        _TURN,
        "is_flushed or not mode.allows_shortcut:",
        "not mode.allows_shortcut:",
    ),
    ("shortcut turn for the first of several frames", _TURN, " and len(requests) == 1", ""),
    ("shortcut turn for frames that are not decoded", _TURN, " and type(requests) is list", ""),
    ("turn ends early after a turn that left work", _TURN, "mode.allows_shortcut and not node.has", "not node.has"),
    ("turn ends early with changes to store", _MULTIRAFT, " or turn.effects.changes)", ")"),
    ("node allows a shortcut after background work", _TURN, '"""\n    node.mode.forbid_shortcut()\n', '"""\n'),
    (
        "node allows a shortcut after the actions of a flush",
        _TURN,
        "mode.forbid_shortcut()  # what",
        "pass  # what",
    ),
    ("node allows a shortcut with paused writes", _NODE, "=self.service.has_writes_or_forwards", "=False"),
    ("shortcut commit after a full turn", _LEADER, "self._awaited = None\n        if paused", "if paused"),
    ("shortcut commit for a repeated reply", _LEADER, "self._awaited = None\n        peer.last", "peer.last"),
)

FAULTS = (
    *_omitted_conditions(),
    *(_omitted(name, Edit(file, old, new)) for name, file, old, new in _OTHER_CONDITIONS),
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
        "shortcut turn acknowledges before its flush",
        "7",
        "an acknowledged write is lost in a power failure",
        (
            Edit(
                _SHORTCUT,
                "replica.log.last), reply)\n        return False\n",
                "replica.log.last), None)\n        return True\n",
            ),
        ),
        tests=_TESTS,
    ),
    Mutant(
        "shortcut turn does not store its changes",
        "60",
        "a read misses a write that was acknowledged before it",
        (Edit(_SHORTCUT, "        io.store.apply(effects)\n", ""),),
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
