"""Thrifty replication: appends go to a bare majority at once, and to the other voters later."""

from itertools import permutations

import msgspec
import pytest

from tests.core.raft.single_replica import bodies, commit_all, elected, entry, group, member, replica, reply
from zkv import limits
from zkv.core.raft.log import Log
from zkv.core.raft.messages import AppendRequest, EntryKind
from zkv.core.raft.progress import Progress
from zkv.core.raft.ready import BEGINNING
from zkv.core.raft.replica import Replica
from zkv.core.raft.thrifty import SLOW_PEER_BACKOFF_MS, ThriftyReplication

TIMEOUT_MS = 5


def new_leader(*voters: int) -> Replica:
    """A leader with its first entry committed, applied and announced to all peers."""
    follower = replica(membership=group(*voters), thrifty_timeout_ms=TIMEOUT_MS)
    leader = commit_all(elected(follower, voters=voters[1:]), followers=voters[1:])
    commit_notice(leader)
    return leader


def commit_notice(leader: Replica) -> dict[int, list[int]]:
    """Advance to the next commit notice. Returns the entries that are sent with it."""
    tell_ms, now_ms = limits.COMMIT_NOTIFY_MS, leader._election_timer.now_ms
    leader.tick(now_ms - now_ms % tell_ms + tell_ms)
    return sent(leader)


def sent(leader: Replica) -> dict[int, list[int]]:
    """The entries that are sent now, by peer."""
    messages = [body for body in bodies(leader.ready().messages) if isinstance(body, AppendRequest) and body.entries]
    return {body.target: [entry.index for entry in body.entries] for body in messages}


def put(leader: Replica, payload: bytes = b"x") -> dict[int, list[int]]:
    assert leader.propose(EntryKind.BATCH, payload)
    return sent(leader)


def commit(leader: Replica, *, by: int) -> None:
    """All entries are on the disks of the leader and one peer."""
    leader.persisted(leader.term, leader.last)
    leader.step(reply(leader, by, leader.last.index))
    assert leader.committed == leader.last.index


def test_second_group_gets_entries_with_commit_notice() -> None:
    leader = new_leader(1, 2, 3)
    for index in (2, 3, 4):
        assert put(leader) == {2: [index]}
        commit(leader, by=2)
        leader.tick(leader._election_timer.now_ms + TIMEOUT_MS)
        assert sent(leader) == {}
    assert commit_notice(leader) == {3: [2, 3, 4]}


def commit_without_slow_peer(leader: Replica, *, slow: int, other: int) -> None:
    """New entries wait for `slow` until the timeout, and are committed by the other peer's reply."""
    assert list(put(leader)) == [slow]
    leader.tick(leader._election_timer.now_ms + TIMEOUT_MS)
    assert list(sent(leader)) == [other]
    commit(leader, by=other)


@pytest.mark.promise("available")
def test_slow_peer_returns_after_reply_and_backoff() -> None:
    leader = new_leader(1, 2, 3)
    commit_without_slow_peer(leader, slow=2, other=3)
    since_ms = leader._election_timer.now_ms
    for now_ms in (
        since_ms + SLOW_PEER_BACKOFF_MS - 1,
        since_ms + SLOW_PEER_BACKOFF_MS,
        since_ms + 2 * SLOW_PEER_BACKOFF_MS - 1,
    ):
        leader.tick(now_ms)
        sent(leader)
        assert list(put(leader)) == [3], "the slow peer has not answered since"
        commit(leader, by=3)
    leader.step(reply(leader, 2, 1))
    leader.tick(since_ms + 2 * SLOW_PEER_BACKOFF_MS)
    sent(leader)
    put(leader)
    commit(leader, by=3)
    assert list(put(leader)) == [2]


@pytest.mark.parametrize(("here", "next_"), [(1, 2), (2, 3), (3, 1)])
def test_first_group_is_the_next_node_by_name(here: int, next_: int) -> None:
    log = Log(BEGINNING, [entry(1, 1)], committed=0, applied=0)
    for order in permutations({1, 2, 3} - {here}):
        thrifty = ThriftyReplication(log, TIMEOUT_MS)
        peers = [Progress(member(replica), next_index=1, now_ms=0) for replica in order]
        for peer in peers:
            peer.become_replicate()
        thrifty.choose(peers, member(here).node)
        thrifty.entries_added(0)
        first_group = [peer.member.replica for peer in peers if not thrifty.defers(peer, 0, notice_due=False)]
        assert first_group == [next_]


def test_overdue_entries_go_to_all_and_slow_peer_is_replaced() -> None:
    leader = new_leader(1, 2, 3)
    assert put(leader) == {2: [2]}
    leader.tick(leader._election_timer.now_ms + TIMEOUT_MS - 1)
    assert put(leader) == {2: [3]}
    leader.tick(leader._election_timer.now_ms + 1)
    assert leader.has_ready()
    assert sent(leader) == {3: [2, 3]}
    commit(leader, by=3)
    assert put(leader) == {3: [4]}


def test_slow_commits_extend_the_timeout() -> None:
    leader = new_leader(1, 2, 3)
    for _ in range(40):
        put(leader)
        leader.tick(leader._election_timer.now_ms + TIMEOUT_MS - 1)
        commit(leader, by=2)
        sent(leader)
    assert list(put(leader)) == [2]
    leader.tick(leader._election_timer.now_ms + 3 * TIMEOUT_MS)
    assert sent(leader) == {}
    leader.tick(leader._election_timer.now_ms + TIMEOUT_MS)
    assert list(sent(leader)) == [3]


def test_deferred_appends_have_deadline_until_committed() -> None:
    leader = new_leader(1, 2, 3)
    now_ms = leader._election_timer.now_ms
    leader.propose(EntryKind.BATCH, b"x")
    leader.ready()
    assert leader.deferred_until_ms == now_ms + TIMEOUT_MS
    assert not leader.has_ready()
    leader.tick(now_ms + 1)
    commit(leader, by=2)
    leader.ready()
    assert leader.deferred_until_ms == 0
    leader.propose(EntryKind.BATCH, b"x")
    leader.ready()
    assert leader.deferred_until_ms == now_ms + 1 + TIMEOUT_MS
    leader.tick(now_ms + 1 + TIMEOUT_MS)
    leader.ready()
    assert leader.deferred_until_ms == 0


def test_peer_that_can_get_no_append_sets_no_deadline() -> None:
    """The deadline would stay in the past, and the node would not sleep until the commit."""
    leader = new_leader(1, 2, 3)
    leader.leader_state.peers[3].become_probe(1, paused=True)
    put(leader)
    assert leader.deferred_until_ms == 0


def test_large_entries_are_not_deferred() -> None:
    leader = new_leader(1, 2, 3)
    assert put(leader, b"x" * (limits.THRIFTY_BYTES_MAX // 2)) == {2: [2]}
    commit(leader, by=2)
    assert put(leader, b"x" * (limits.THRIFTY_BYTES_MAX // 2)) == {2: [3], 3: [2, 3]}


def test_two_of_five_voters_get_entries_at_once() -> None:
    leader = new_leader(1, 2, 3, 4, 5)
    assert put(leader) == {2: [2], 3: [2]}


def test_writes_with_more_copies_go_to_all_voters() -> None:
    leader = new_leader(1, 2, 3)
    leader.propose(EntryKind.BATCH, b"x")
    leader.send_to_all()
    assert sent(leader) == {2: [2], 3: [2]}
    assert put(leader) == {2: [3]}


def test_transfer_target_gets_missing_entries_at_once() -> None:
    leader = new_leader(1, 2, 3)
    assert put(leader) == {2: [2]}
    commit(leader, by=2)
    assert leader.transfer_leadership(leader.membership.voters[2].replica)
    assert sent(leader) == {2: [3], 3: [2, 3]}


def test_full_disk_disables_deferral() -> None:
    leader = new_leader(1, 2, 3)
    leader.step(msgspec.structs.replace(reply(leader, 2, 1), disk_full=True))
    assert put(leader) == {3: [2]}
    assert put(leader) == {3: [3]}
