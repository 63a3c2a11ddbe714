"""A single leader: what it sends, commits and acknowledges, its lease, and leader transfers."""

import pytest

from tests.core.raft.single_replica import (
    FOUR,
    ONE,
    SHARD,
    THREE,
    TWO,
    append,
    bodies,
    commit_all,
    elected,
    entry,
    flush,
    member,
    replica,
    reply,
)
from zkv import limits
from zkv.core.raft.messages import (
    AppendReply,
    EntryKind,
    RaftMessage,
    TimeoutNow,
)
from zkv.core.raft.ready import EntryId
from zkv.core.raft.replica import ReadState, Replica
from zkv.ids import ReplicaId


def test_appends_are_limited_by_size_and_window() -> None:
    leader = commit_all(elected(replica()))
    payload = b"x" * (limits.APPEND_BYTES_MAX * 2 // 3)
    for _ in range(9):
        leader.propose(EntryKind.BATCH, payload)
    sent = [body for to, body in leader.ready().messages if to.replica == TWO]
    assert [[each.index for each in body.entries] for body in sent] == [[2], [3], [4], [5], [6], [7]]
    assert len({body.round for body in sent}) == 1
    leader.step(reply(leader, 2, 4, round_=sent[0].round))
    more = [body for to, body in leader.ready().messages if to.replica == TWO]
    assert [[each.index for each in body.entries] for body in more] == [[8], [9], [10]]


def test_small_entries_share_one_append_and_one_tuple() -> None:
    leader = commit_all(elected(replica()))
    for _ in range(5):
        leader.propose(EntryKind.BATCH, b"x")
    first, second = bodies(leader.ready().messages)
    assert [each.index for each in first.entries] == [2, 3, 4, 5, 6]
    assert first.entries is second.entries


def tick_after_heartbeat(leader: Replica, ms: int) -> list[RaftMessage]:
    """Tick so many ms after the last heartbeat was due. Returns the messages."""
    now_ms = leader._election_timer.now_ms
    leader.tick(now_ms - now_ms % limits.HEARTBEAT_MS + ms)
    return bodies(leader.ready().messages)


def answer_all(leader: Replica) -> None:
    """Both followers answer the last round."""
    for peer in (2, 3):
        leader.step(reply(leader, peer, leader.last.index, round_=leader.leader_state.rounds.current))


def test_commit_is_announced_by_next_append_or_notice() -> None:
    leader = elected(replica())
    tick_after_heartbeat(leader, 60)
    commit_all(leader)
    leader.propose(EntryKind.BATCH, b"x")
    assert [body.commit for body in bodies(leader.ready().messages)] == [1, 1]
    assert tick_after_heartbeat(leader, 100) == [], "all peers have answered since the last heartbeat"
    assert tick_after_heartbeat(leader, 50) == [], "the commit is announced already"
    leader.persisted(2, EntryId(2, 2))
    answer_all(leader)
    notices = tick_after_heartbeat(leader, limits.COMMIT_NOTIFY_MS)
    assert [(body.target, body.commit, body.entries) for body in notices] == [(TWO, 2, ()), (THREE, 2, ())]


def test_heartbeats_are_sent_beside_appends() -> None:
    leader = commit_all(elected(replica()))
    leader.propose(EntryKind.BATCH, b"x")
    leader.ready()
    leader.tick(leader._election_timer.now_ms + 100)
    leader.propose(EntryKind.BATCH, b"y")
    leader.tick(leader._election_timer.now_ms + 100)
    sent = leader.ready().messages
    assert [(to.replica, len(body.entries)) for to, body in sent] == [(TWO, 1), (TWO, 0), (THREE, 1), (THREE, 0)]
    assert [body.previous_index for _, body in sent] == [2, 3, 2, 3]


def test_heartbeat_is_skipped_if_all_peers_answered_since() -> None:
    leader = commit_all(elected(replica()))
    for _ in range(3):  # the reply to the commit notice saves one heartbeat
        tick_after_heartbeat(leader, 100)
        answer_all(leader)
    assert len(tick_after_heartbeat(leader, 100)) == 2, "no messages since"
    answer_all(leader)
    assert tick_after_heartbeat(leader, 60) == []
    leader.propose(EntryKind.BATCH, b"x")
    assert len(bodies(leader.ready().messages)) == 2
    answer_all(leader)
    assert len(tick_after_heartbeat(leader, 100)) == 2, "the commit notice"
    answer_all(leader)
    assert tick_after_heartbeat(leader, 100) == [], "all peers have answered that"
    assert len(tick_after_heartbeat(leader, 100)) == 2
    leader.step(reply(leader, 2, leader.last.index, round_=leader.leader_state.rounds.current))
    assert len(tick_after_heartbeat(leader, 100)) == 2, "3 has not answered"


def test_peer_that_needs_compacted_entries_gets_snapshot() -> None:
    found = tuple(entry(index, 1) for index in (1, 2, 3))
    leader = commit_all(elected(replica(entries=found, commit=3, applied=3)), followers=(2,))
    leader.compact(3)
    leader.step(AppendReply(SHARD, THREE, ONE, 2, False, 3, 0, 0, 1, 5))
    assert leader.ready().snapshots == [member(3)]
    leader.propose(EntryKind.BATCH, b"x")
    ready = leader.ready()
    assert ready.snapshots == []
    assert [to.replica for to, _ in ready.messages] == [TWO]
    leader.snapshot_failed(THREE)
    assert not leader.ready(), "no append before the reply to a heartbeat"
    leader.tick(leader._election_timer.now_ms + 100)
    heartbeat = next(body for to, body in leader.ready().messages if to.replica == THREE)
    assert (heartbeat.previous_index, heartbeat.entries) == (3, ())
    leader.step(AppendReply(SHARD, THREE, ONE, 2, False, 3, 0, 0, heartbeat.round, 5))
    assert leader.ready().snapshots == [member(3)]
    leader.snapshot_sent(THREE, 4)
    assert [each.index for _, body in leader.ready().messages for each in body.entries] == [5]


def quorum_without(leader: Replica, member: ReplicaId, kept: int = 0) -> bool:
    assert leader.leader_state is not None
    return leader.leader_state.quorum_without(member, kept, leader._election_timer.now_ms)


def test_quorum_without_counts_live_and_caught_up_voters() -> None:
    leader = commit_all(elected(replica()), followers=(2,))
    assert not quorum_without(leader, TWO), "3 has not answered yet"
    assert quorum_without(leader, THREE)
    assert quorum_without(leader, THREE, 2)
    assert not quorum_without(leader, THREE, 3), "the table requires three replicas"
    leader.step(reply(leader, 3, 1))
    assert quorum_without(leader, TWO)
    assert quorum_without(leader, ONE)
    assert leader.holders(1) == (ONE, TWO, THREE)
    assert leader.holders(2) == ()


def test_learner_is_promoted_once_it_has_caught_up() -> None:
    leader = commit_all(elected(replica()))
    assert leader.propose_membership("learn", member(4), 1) is None
    assert leader.propose_membership("learn", member(4), 1) == "another membership change is in progress"
    flush(leader)
    commit_all(leader)
    assert leader.membership.learners
    assert leader.propose_membership("promote", member(4), 2) == "replica 4 has not caught up"
    leader.ready()
    leader.step(reply(leader, 4, 2, round_=2))
    assert leader.propose_membership("promote", member(4), 2) is None
    flush(leader)
    commit_all(leader)
    assert [one.replica for one in leader.membership.voters] == [1, 2, 3, 4]


def test_leader_transfer_rejects_proposals() -> None:
    leader = commit_all(elected(replica()))
    assert not leader.transfer_leadership(ONE)
    assert not leader.transfer_leadership(FOUR)
    assert leader.transfer_leadership(TWO)
    assert leader.transfer_leadership(TWO)
    assert not leader.transfer_leadership(THREE)
    assert leader.propose(EntryKind.BATCH, b"x") is None
    assert leader.propose_membership("learn", member(4), 1) == "a leader transfer is in progress"
    assert [body for body in bodies(flush(leader).messages) if isinstance(body, TimeoutNow)] == []
    leader.step(reply(leader, 2, 2))
    assert [body for body in bodies(leader.ready().messages) if isinstance(body, TimeoutNow)] == [
        TimeoutNow(SHARD, ONE, TWO, 2, 2)
    ]


@pytest.mark.rule(8)
def test_lease_needs_applied_entry_of_term_and_recent_round() -> None:
    leader = elected(replica())
    leader.step(reply(leader, 2, 1))
    committed = leader.ready().committed
    assert [one.index for one in committed] == [1]
    assert not leader.holds_lease(), "not applied"
    leader.applied_to(1)
    assert leader.holds_lease()
    sent_ms = leader._election_timer.now_ms
    leader.tick(sent_ms + 499)
    assert leader.holds_lease()
    leader.tick(sent_ms + 500)
    assert not leader.holds_lease()


def test_follower_is_as_fresh_as_returned_timestamp() -> None:
    one = replica()
    one.step(append())
    stamp_ms = bodies(one.ready().messages)[0].stamp_ms
    assert one.complete_as_of_ms() is None
    one.tick(stamp_ms + 70)
    one.step(append(entries=(entry(1, 1),), commit=1, echo_ms=stamp_ms, round_=2))
    flush(one)
    assert one.complete_as_of_ms() is None
    assert [each.index for each in one.ready().committed] == [1]
    one.applied_to(1)
    assert one.complete_as_of_ms() == stamp_ms


@pytest.mark.rule(8)
def test_read_of_a_new_leader_waits_for_the_first_entry_of_its_term() -> None:
    """Until then, the leader does not know which earlier entries are committed."""
    leader = elected(replica())
    ticket = leader.request_read_index()
    assert ticket is not None
    leader.ready()
    leader.step(reply(leader, 2, 0, round_=ticket.round))
    assert leader.read_state(ticket) is ReadState.WAIT
    assert commit_all(leader).read_state(ticket) is ReadState.READY


def test_reads_are_lost_when_the_term_ends() -> None:
    leader = commit_all(elected(replica()))
    ticket = leader.request_read_index()
    assert ticket is not None
    assert leader.read_state(ticket) is ReadState.WAIT
    leader.ready()
    leader.step(reply(leader, 3, 1, round_=ticket.round))
    assert leader.read_state(ticket) is ReadState.READY
    leader.step(append(EntryId(1, 2), term=9))
    assert leader.read_state(ticket) is ReadState.LOST
    assert leader.request_read_index() is None


def test_removed_peer_gets_no_entry_after_its_removal() -> None:
    """With a longer log than the others, it would refuse them its vote. They need that vote if the leader fails."""
    leader = commit_all(elected(replica()))
    assert leader.propose_membership("remove", member(3), leader.membership.version) is None
    removal = leader.last.index
    leader.propose(EntryKind.BATCH, b"x")
    sent = {to.replica: [each.index for each in body.entries] for to, body in leader.ready().messages if body.entries}
    assert sent == {2: [removal, removal + 1], 3: [removal]}
