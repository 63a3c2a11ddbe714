"""Faults in commit times, resolved times and seeks that tests of one shard or node find."""

from tests.mutants.mutant import Edit, Mutant

_OF_SHARD = "tests/core/shard/test_commit_times.py"
_OF_NODE = "tests/core/node/test_commit_times.py"
_OF_LATE = "tests/sim/test_late_commits.py"
_CLOCK = "zkv/core/node/times/node_clock.py"


def _tested(name: str, rule: str, breaks: str, test: str, edit: Edit) -> Mutant:
    return Mutant(name, rule, breaks, (edit,), seeds=0, tests=(test,), why="few seeds have such times")


FAULTS = (
    _tested(
        "commit ignores the last time of its shard",
        "95",
        "the times of a shard go back",
        _OF_SHARD,
        Edit("zkv/core/shard/times/shard_times.py", "max(self.last, self.entry_time)", "self.entry_time"),
    ),
    _tested(
        "node ignores a time that a peer has given out",
        "95",
        "a commit is earlier than its prepares",
        _OF_NODE,
        Edit("zkv/core/node/times/peer_clocks.py", "return must_wait", "return False"),
    ),
    _tested(
        "leader promises times above its horizon",
        "96",
        "the next leader commits before a resolved time",
        _OF_NODE,
        Edit("zkv/core/node/times/leader_times.py", "min(self.clock.highest, machine.times.horizon)", "2**63"),
    ),
    _tested(
        "seek uses a mark before dropped changes",
        "97",
        "a seek hides the loss of changes",
        _OF_SHARD,
        Edit("zkv/core/node/changefeeds/timed_page.py", "mark.has(start) and has_all(", "mark.has(start) or has_all("),
    ),
    _tested(
        "shard forgets its late commits",
        "97",
        "a stream from a ping lacks a write that has waited for a majority",
        _OF_LATE,
        Edit("zkv/core/shard/times/late_commits.py", "self._spans.append((self._older, time))", "pass"),
    ),
    _tested(
        "leader checks its commits without the coordinator",
        "97",
        "a stream from a ping lacks a write of a leader whose time lags",
        _OF_LATE,
        Edit("zkv/core/node/times/leader_times.py", "asked < clock.answered", "0"),
    ),
    _tested(
        "node follows any time of a client",
        "98",
        "one client moves all times into the future",
        _OF_NODE,
        Edit(_CLOCK, " and time <= self._limit()", ""),
    ),
)
