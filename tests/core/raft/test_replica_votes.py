"""A single replica: when it votes, and when it campaigns."""

import pytest

from tests.core.raft.single_replica import (
    ONE,
    SHARD,
    START_MS,
    THREE,
    TWO,
    append,
    bodies,
    entry,
    flush,
    group,
    replica,
    restarted,
    vote,
)
from zkv.core.raft.membership import encode_membership
from zkv.core.raft.messages import (
    AppendReply,
    Entry,
    EntryKind,
    HardState,
    TimeoutNow,
    VoteReply,
)
from zkv.core.raft.ready import EntryId
from zkv.core.raft.replica import Role
from zkv.ids import ReplicaId


@pytest.mark.rule(9)
def test_votes_are_refused_during_leader_contact() -> None:
    follower = replica()
    follower.step(append(term=1))
    flush(follower)
    follower.step(vote(3, 2, pre=True))
    follower.step(vote(3, 2))
    assert follower.term == 1
    assert not follower.ready()
    follower.step(vote(3, 2, ordered=True))
    assert bodies(follower.ready().messages_after_flush) == [VoteReply(SHARD, ONE, THREE, 2, True, False)]


def test_term_is_published_only_after_its_flush() -> None:
    """A term lost in a crash must not reach a shard map: it would be newer than the real leader's term."""
    follower = restarted(term=5)
    for passed_ms in range(200, 601, 200):
        follower.tick(START_MS + passed_ms)
    follower.step(vote(2, 6))
    assert (follower.term, follower.published_term) == (6, 5)
    assert follower.ready().hard_state is not None
    follower.persisted(6, follower.last)
    assert (follower.term, follower.published_term) == (6, 6)


def test_restarted_replica_refuses_votes_for_one_timeout() -> None:
    follower = restarted()
    for passed_ms in (200, 400, 599):
        follower.tick(START_MS + passed_ms)
    follower.step(vote(2, 2))
    assert follower.term == 1
    follower.tick(START_MS + 600)
    follower.step(vote(2, 2))
    assert follower.term == 2


def test_candidate_with_shorter_log_gets_no_vote() -> None:
    follower = replica(entries=(entry(1, 1), entry(2, 1)))
    follower.step(vote(2, 3, EntryId(1, 1)))
    ready = follower.ready()
    assert ready.hard_state == HardState(3, ReplicaId(0))
    assert bodies(ready.messages) == [VoteReply(SHARD, ONE, TWO, 3, False, False)]


def test_pre_vote_changes_no_state() -> None:
    follower = replica()
    follower.step(vote(2, 2, pre=True))
    follower.step(vote(3, 2, pre=True))
    ready = follower.ready()
    assert [body.granted for body in bodies(ready.messages)] == [True, True]
    assert (ready.hard_state, follower.term) == (None, 1)


def test_candidate_of_old_term_learns_current_term() -> None:
    follower = replica(term=5)
    follower.step(vote(2, 3, pre=True))
    assert bodies(follower.ready().messages) == [VoteReply(SHARD, ONE, TWO, 5, False, True)]
    other = replica(2, term=3)
    other.step(VoteReply(SHARD, ONE, TWO, 5, False, True))
    assert other.term == 5


def test_unapplied_membership_change_prevents_campaign() -> None:
    change = Entry(1, 2, EntryKind.MEMBERSHIP, encode_membership(group(1, 2, version=2)))
    follower = restarted(entries=(entry(1, 1), change), commit=2)
    assert [each.index for each in follower.ready().committed] == [1, 2]
    for _ in range(30):
        follower.tick(follower.next_deadline_ms())
    assert follower.role is Role.FOLLOWER
    follower.step(TimeoutNow(SHARD, TWO, ONE, 1, 2))
    assert follower.role is Role.FOLLOWER
    follower.applied_to(2)
    while follower.role is Role.FOLLOWER:
        follower.tick(follower.next_deadline_ms())
    assert [to.replica for to, _ in follower.ready().messages] == [TWO]


def test_empty_learner_never_votes_or_extends_lease() -> None:
    """It may be deleted and created again by a late split, and would then vote twice."""
    empty = restarted(membership=group(version=0), term=0)
    for pre in (True, False):
        empty.step(vote(3, 2, pre=pre, ordered=True))
    ready = empty.ready()
    assert [
        reply.granted
        for reply in bodies([*ready.messages, *ready.messages_after_flush])
        if isinstance(reply, VoteReply)
    ] == [
        False,
        False,
    ]
    empty.step(append(term=3, round_=9))
    ready = empty.ready()
    (reply,) = [
        reply for reply in bodies([*ready.messages, *ready.messages_after_flush]) if isinstance(reply, AppendReply)
    ]
    assert reply.round == 0
