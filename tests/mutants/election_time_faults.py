"""Faults in changes of the election timeout."""

from tests.mutants.mutant import Edit, Mutant

_KINDS = ("crossed", "plain writes", "cached reads", "election time")
_TIME = "zkv/core/multiraft/election_time.py"


def _fault(name: str, edit: Edit) -> Mutant:
    breaks = "another leader is elected within a lease"
    return Mutant(name, "78", breaks, (edit,), tests=("tests/sim/test_election_time.py",), include=_KINDS)


FAULTS = (
    _fault("restart forgets a longer promise", Edit(_TIME, "if stored is not None:", "if False:")),
    _fault("election timeout lowered at once", Edit(_TIME, "max(wanted_ms, timing.election_ms)", "wanted_ms")),
    _fault(
        "lease follows the leader's own setting",
        Edit(
            "zkv/core/raft/leader.py",
            "now_ms < self.rounds.promised_until_ms",
            "now_ms < self.rounds.answered_sent_ms + self._timing.election_ms * 5 // 6",
        ),
    ),
)
