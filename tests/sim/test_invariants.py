"""Each test breaks one invariant by a planted bug. Some seed must detect it and name the invariant."""

from collections.abc import Callable
from functools import partial
from types import SimpleNamespace
from typing import Any

import pytest

from zkv.core.multiraft.group_commit import GroupCommit
from zkv.core.raft.election import TermState
from zkv.core.raft.leader import LeaderState
from zkv.core.raft.replica import Replica
from zkv.core.shard.sessions import Session, Sessions
from zkv.core.shardmap.map_follower import MapFollower
from zkv.core.shardmap.messages import MapDelta
from zkv.lab.sim.environment.disk import SimulatedDisk
from zkv.lab.sim.plan import Plan
from zkv.lab.sim.run import simulate
from zkv.storage import segment_format

SEEDS = range(1, 60)
Plant = Callable[[pytest.MonkeyPatch], None]


def lose_results(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Session, "results", lambda session, first, count: {})


def apply_retries_again(monkeypatch: pytest.MonkeyPatch) -> None:
    """Apply retries again, but return stored results to the checker."""
    results, peek = Session.results, Sessions.peek

    def with_results(sessions, client):
        session = peek(sessions, client)
        return session and SimpleNamespace(results=partial(results, session))

    monkeypatch.setattr(Session, "results", lambda session, first, count: {})
    monkeypatch.setattr(Sessions, "peek", with_results)


def commit_without_majority(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(LeaderState, "quorum_match_index", lambda leader: leader._log.last_index)


def acknowledge_before_flush(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(GroupCommit, "send_after_flush", lambda group_commit, message: False)


def keep_lease_forever(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(LeaderState, "holds_lease", lambda leader, now_ms: leader._log.applied >= leader.term_start)


def vote_for_every_candidate(monkeypatch: pytest.MonkeyPatch) -> None:
    def vote_for(term_state: TermState, candidate: Any) -> None:
        term_state.vote = candidate
        term_state.is_new = True

    monkeypatch.setattr(TermState, "vote_for", vote_for)
    on_vote_request = Replica._on_vote_request

    def forget_vote(replica: Replica, request: Any) -> bool:
        if not request.pre and request.term == replica.term:
            replica._term_state.vote = request.sender
        return on_vote_request(replica, request)

    monkeypatch.setattr(Replica, "_on_vote_request", forget_vote)


def skip_map_deltas(monkeypatch: pytest.MonkeyPatch) -> None:
    def follow(follower: MapFollower, delta: MapDelta) -> None:
        held = follower.map
        assert held is not None
        if delta.version > held.version:
            held.version = delta.version - 1
            held.apply(delta)

    monkeypatch.setattr(MapFollower, "_follow", follow)


def treat_damage_as_torn_tail(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(segment_format, "next_record_header", lambda data, header, offset: None)


def skip_flush(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(SimulatedDisk, "flush", lambda disk, file: None)


PLANTED: list[tuple[Plant, str]] = [
    (lose_results, "linearizable: violation"),
    (apply_retries_again, "was applied twice"),
    (commit_without_majority, "which is only on the disks of"),
    (acknowledge_before_flush, "before that is on its disk"),
    (keep_lease_forever, "lease"),
    (vote_for_every_candidate, " lead in term "),
    (skip_map_deltas, "a change was missed"),
    (treat_damage_as_torn_tail, "the log opened without an error"),
    (skip_flush, "refuses an undamaged data directory"),
]
# The first seed to try. Few seeds detect these bugs.
FIRST_SEED: dict[Plant, int] = {vote_for_every_candidate: 49, skip_flush: 15, keep_lease_forever: 4, skip_map_deltas: 3}
SLOW = (lose_results, vote_for_every_candidate, skip_map_deltas)  # they need many seeds


@pytest.mark.slow
@pytest.mark.parametrize(
    ("plant", "expected"),
    [
        pytest.param(plant, expected, id=plant.__name__, marks=[pytest.mark.release] if plant in SLOW else [])
        for plant, expected in PLANTED
    ],
)
@pytest.mark.interpreted
def test_planted_bug_violates_invariant(plant: Plant, expected: str, monkeypatch: pytest.MonkeyPatch) -> None:
    plant(monkeypatch)
    failures: list[str] = []
    first = FIRST_SEED.get(plant, SEEDS.start)
    for seed in (*range(first, SEEDS.stop), *range(SEEDS.start, first)):
        report = simulate(seed, Plan(burst_ms=4_000))
        failures += report.failures
        if any(expected in failure for failure in report.failures):
            return
    raise AssertionError(f"no failure contains {expected!r}: {sorted({failure[:100] for failure in failures})}")
