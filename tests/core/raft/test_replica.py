"""A single replica: its replies to single messages, and what must wait for a flush.

Whole groups are tested in tests/scenarios.
"""

import pytest

from tests.core.raft.single_replica import (
    ONE,
    SHARD,
    START_MS,
    THREE,
    TWO,
    append,
    bodies,
    commit_all,
    elected,
    entry,
    flush,
    granted,
    group,
    member,
    replica,
    reply,
    vote,
)
from zkv.core.raft.membership import encode_membership
from zkv.core.raft.messages import (
    AppendReply,
    AppendRequest,
    Entry,
    EntryKind,
    HardState,
    Member,
    Membership,
    VoteReply,
)
from zkv.core.raft.ready import EntryId
from zkv.core.raft.replica import Role
from zkv.ids import NodeId, ReplicaId, ShardId

# Before and after the flush


def test_append_is_acknowledged_after_flush_heartbeat_at_once() -> None:
    follower = replica()
    follower.step(append(entries=(entry(1, 1),)))
    ready = follower.ready()
    assert ready.messages == []
    assert [(body.accepted, body.match) for body in bodies(ready.messages_after_flush)] == [(True, 1)]
    follower.step(append(EntryId(1, 1), round_=2))
    ready = follower.ready()
    assert ready.messages_after_flush == []
    assert [(body.accepted, body.match, body.round) for body in bodies(ready.messages)] == [(True, 0, 2)]
    follower.persisted(1, EntryId(1, 1))
    follower.step(append(EntryId(1, 1), round_=3))
    assert [body.match for body in bodies(follower.ready().messages)] == [1]


def test_replies_in_new_term_wait_for_its_flush() -> None:
    follower = replica()
    follower.step(append(term=4))
    ready = follower.ready()
    assert ready.hard_state == HardState(4, ReplicaId(0))
    assert ready.messages == []
    assert [body.term for body in bodies(ready.messages_after_flush)] == [4]
    follower.persisted(4, follower.last)
    follower.step(append(term=4))
    assert len(follower.ready().messages) == 1


def test_granted_vote_waits_for_flush_refusal_does_not() -> None:
    follower = replica()
    follower.step(vote(2, 2))
    follower.step(vote(3, 2))
    ready = follower.ready()
    assert ready.hard_state == HardState(2, TWO)
    assert bodies(ready.messages_after_flush) == [VoteReply(SHARD, ONE, TWO, 2, True, False)]
    assert bodies(ready.messages) == [VoteReply(SHARD, ONE, THREE, 2, False, False)]


def test_vote_requests_wait_for_flush_pre_votes_do_not() -> None:
    candidate = replica()
    while candidate.role is Role.FOLLOWER:
        candidate.tick(candidate.next_deadline_ms())
    ready = candidate.ready()
    assert (len(ready.messages), ready.messages_after_flush, ready.hard_state) == (2, [], None)
    candidate.step(granted(2, 2, pre=True))
    ready = candidate.ready()
    assert (ready.messages, len(ready.messages_after_flush), ready.hard_state) == ([], 2, HardState(2, ONE))


def test_candidate_leads_only_with_its_own_vote_on_disk() -> None:
    candidate = replica(membership=group(1, 2, 3, 4, 5))
    while candidate.role is Role.FOLLOWER:
        candidate.tick(candidate.next_deadline_ms())
    candidate.step(granted(2, 2, pre=True))
    candidate.step(granted(3, 2, pre=True))
    candidate.ready()
    for voter in (2, 3, 4):
        candidate.step(granted(voter, 2, pre=False))
    assert candidate.role is Role.CANDIDATE
    candidate.persisted(2, candidate.last)
    assert candidate.role is Role.LEADER


def test_leader_counts_its_own_copy_after_its_flush() -> None:
    leader = commit_all(elected(replica()))
    assert leader.propose(EntryKind.BATCH, b"x") == Entry(2, 2, EntryKind.BATCH, b"x")
    assert len(leader.ready().messages) == 2
    leader.step(reply(leader, 2, 2))
    assert leader.committed == 1
    leader.step(reply(leader, 3, 2))
    assert leader.committed == 2
    assert leader.ready().committed == [], "not on the leader's own disk yet"
    leader.persisted(2, EntryId(2, 2))
    assert [one.index for one in leader.ready().committed] == [2]


def test_second_ready_without_new_input_is_empty() -> None:
    leader = commit_all(elected(replica()))
    leader.propose(EntryKind.BATCH, b"x")
    assert leader.ready()
    assert not leader.ready()


# Invalid and outdated messages


def test_misaddressed_messages_are_dropped_and_counted() -> None:
    follower = replica()
    before = follower.dropped
    follower.step(append(target=2))
    follower.step(append(sender=1))
    follower.step(AppendRequest(ShardId(8), TWO, ONE, 1, 0, 0, 0, 1, -1, ()))
    assert follower.dropped == before + 3
    assert not follower.ready()


@pytest.mark.parametrize(
    "entries",
    [
        (entry(2, 1),),
        (entry(1, 1), entry(3, 1)),
        (entry(1, 2),),
        (entry(1, 1), entry(2, 0)),
        (Entry(1, 1, EntryKind.MEMBERSHIP, b"garbage"),),
    ],
    ids=["not after previous", "a gap", "of a future term", "falling terms", "no membership"],
)
def test_invalid_append_is_dropped_and_term_is_kept(entries: tuple[Entry, ...]) -> None:
    follower = replica()
    follower.step(append(entries=entries, term=1))
    assert (follower.last, follower.dropped) == (EntryId(0, 0), 1)
    assert not follower.ready()


def test_stale_leader_gets_term_in_reply_without_round() -> None:
    follower = replica(term=5)
    follower.step(append(EntryId(9, 3), term=3, round_=77))
    assert bodies(follower.ready().messages)[0] == AppendReply(SHARD, ONE, TWO, 5, False, 0, 0, 0, 0, START_MS + 600)


def test_replies_beyond_log_or_unknown_round_are_dropped() -> None:
    leader = commit_all(elected(replica()))
    dropped = leader.dropped
    leader.step(reply(leader, 2, 99))
    leader.step(reply(leader, 2, 1, round_=10**6))
    leader.step(reply(leader, 9, 1))
    assert leader.dropped == dropped + 3
    assert leader.progress() == ((ONE, 1), (TWO, 1), (THREE, 1))


def test_vote_request_of_non_member_is_dropped() -> None:
    follower = replica()
    follower.step(vote(9, 8))
    follower.step(vote(9, 8, pre=True))
    follower.step(vote(9, 8, ordered=True))
    assert (follower.term, follower.dropped) == (1, 3)
    assert not follower.ready()


def test_member_of_unapplied_change_gets_vote() -> None:
    pending_change = Entry(1, 1, EntryKind.MEMBERSHIP, encode_membership(group(1, 2, 3, 4, version=2)))
    follower = replica(entries=(pending_change,))
    follower.step(vote(4, 2, EntryId(1, 1)))
    to, body = follower.ready().messages_after_flush[0]
    assert to == member(4)
    assert body.granted


def test_empty_learner_replies_to_unknown_leader() -> None:
    follower = replica(9, membership=Membership(0, ()), term=0)
    follower.step(append(EntryId(5, 1), target=9, sender=2))
    to, body = follower.ready().messages_after_flush[0]
    assert to == Member(TWO, NodeId(""), 0)
    assert (body.accepted, body.match, body.hint_index) == (False, 5, 0)


def test_replica_without_vote_never_campaigns() -> None:
    for membership in (Membership(0, ()), group(2, 3, learners=(1,)), group(2, 3)):
        follower = replica(membership=membership, term=0)
        for _ in range(50):
            follower.tick(follower.next_deadline_ms())
        assert follower.role is Role.FOLLOWER
        assert not follower.ready()


# Snapshots


@pytest.mark.rule(21)
def test_snapshot_is_wanted_only_if_log_lacks_its_entry() -> None:
    follower = replica(entries=(entry(1, 1), entry(2, 1), entry(3, 1)), commit=1, applied=1)
    assert not follower.wants_snapshot(EntryId(1, 1))
    assert not follower.wants_snapshot(EntryId(3, 1))
    assert follower.wants_snapshot(EntryId(3, 2))
    assert follower.wants_snapshot(EntryId(4, 1))


def test_restored_replica_replies_with_snapshot_index() -> None:
    follower = replica(9, membership=Membership(0, ()), term=0)
    follower.step(append(term=3, target=9))
    flush(follower)
    follower.restore(EntryId(40, 2), group(1, 2, 3, learners=(9,), version=4))
    assert (follower.start, follower.last, follower.committed, follower.applied, follower.log.persisted) == (
        EntryId(40, 2),
        EntryId(40, 2),
        40,
        40,
        40,
    )
    follower.step(append(term=3, target=9, round_=2))
    assert [(body.accepted, body.match) for body in bodies(follower.ready().messages)] == [(True, 40)]


def test_removed_replica_votes_but_never_campaigns() -> None:
    removal = Entry(1, 1, EntryKind.MEMBERSHIP, encode_membership(group(2, 3, version=2)))
    follower = replica()
    follower.step(append(entries=(removal,), commit=1))
    flush(follower)
    follower.ready()
    follower.applied_to(1)
    assert follower.removed
    for _ in range(20):
        follower.tick(follower.next_deadline_ms())
    assert (follower.term, follower.role) == (1, Role.FOLLOWER)
    assert not follower.ready()
    follower.step(vote(2, 5, EntryId(9, 4), ordered=True))
    assert [body.granted for body in bodies(follower.ready().messages_after_flush)] == [True]
    follower.step(append(EntryId(1, 1), term=5))
    assert follower.term == 5
