"""The shortcuts of a replica take only their usual case (rule 60). Each other case differs from it in one way."""

from collections.abc import Callable
from typing import Any

import pytest
from msgspec import structs

from tests.core.raft.single_replica import (
    FOUR,
    START_MS,
    THREE,
    TWO,
    append,
    bodies,
    commit_all,
    elected,
    entry,
    flush,
    group,
    replica,
    reply,
    vote,
)
from zkv import limits
from zkv.core.raft.membership import encode_membership
from zkv.core.raft.messages import AppendReply, AppendRequest, Entry, EntryKind, Membership
from zkv.core.raft.ready import EntryId
from zkv.core.raft.replica import Replica

pytestmark = pytest.mark.rule(60)

TIMEOUT_MS = 5
FOLLOWS_SINCE_MS = START_MS + 600
MEMBERSHIP = encode_membership(group(1, 2, 3, learners=(4,), version=2))


class Leader:
    """A leader whose peers have all entries. Peer 2 gets appends first."""

    def __init__(self, members: Membership | None = None) -> None:
        members = members or group(1, 2, 3)
        peers = tuple(one.replica for one in (*members.voters[1:], *members.learners))
        self.replica = commit_all(elected(replica(membership=members, thrifty_timeout_ms=TIMEOUT_MS)), followers=peers)
        assert self.replica.leader_state is not None
        self.state = self.replica.leader_state
        self.now_ms = self.state.heartbeat_timer.heartbeat_at_ms
        self.wait(0)
        self.replica.ready()

    def wait(self, duration_ms: int) -> None:
        self.now_ms += duration_ms
        self.replica.tick(self.now_ms)

    def put(self, payload: bytes = b"x") -> None:
        self.replica.propose(EntryKind.BATCH, payload)

    def reply(self, sender: int, **changes: Any) -> AppendReply:
        """The peer acknowledges all entries, in the last round."""
        usual = reply(self.replica, sender, self.replica.last.index, round_=self.state.rounds.current)
        return structs.replace(usual, **changes)

    def answer(self, sender: int, **changes: Any) -> None:
        self.replica.step(self.reply(sender, **changes))

    def written(self) -> None:
        """A put is sent and flushed."""
        self.put()
        flush(self.replica)

    def committed(self, *peers: int) -> None:
        """A put is applied. Only these peers have acknowledged it."""
        self.written()
        commit_all(self.replica, followers=peers)


def notice_due(leader: Leader) -> None:
    leader.committed(2)
    leader.wait(limits.COMMIT_NOTIFY_MS)  # the heartbeat is skipped, because both peers have answered


def skipping_heartbeat(leader: Leader) -> None:
    leader.replica.request_read_index()
    leader.replica.ready()
    leader.answer(2)
    leader.answer(3)
    notice_due(leader)
    assert not leader.state.heartbeat_timer.heartbeat


def overdue(leader: Leader) -> None:
    leader.put()
    leader.wait(10 * TIMEOUT_MS)


def first_replaced(leader: Leader) -> None:
    leader.written()
    leader.wait(10 * TIMEOUT_MS)
    leader.replica.ready()
    commit_all(leader.replica, followers=(3, 2))


def first_lags(leader: Leader) -> None:
    leader.put()
    leader.replica.send_to_all()
    flush(leader.replica)
    commit_all(leader.replica, followers=(3,))


def second_in_flight(leader: Leader) -> None:
    notice_due(leader)
    leader.replica.ready()


def second_probed(leader: Leader) -> None:
    second_in_flight(leader)
    leader.answer(3, accepted=False, hint_index=1, hint_term=leader.replica.term)


def for_all(leader: Leader) -> None:
    leader.put()
    leader.replica.send_to_all()


def in_transfer(leader: Leader) -> None:
    leader.replica.transfer_leadership(THREE)
    flush(leader.replica)
    commit_all(leader.replica)


BEFORE_PUT: dict[str, Callable[[Leader], object]] = {
    "heartbeat due": lambda leader: leader.wait(limits.HEARTBEAT_MS),
    "commit notice due": skipping_heartbeat,
    "read waits for a round": lambda leader: leader.replica.request_read_index(),
    "full peer": lambda leader: leader.answer(3, disk_full=True),
    "peer has lost entries": lambda leader: leader.answer(3, accepted=False),
    "reply to a candidate": lambda leader: leader.replica.step(vote(3, 1)),
    "commit overdue": overdue,
    "first peer replaced": first_replaced,
    "first peer lags": first_lags,
    "second peer has entries in flight": second_in_flight,
    "second peer probed": second_probed,
    "entry for all voters": for_all,
    "large entry": lambda leader: leader.put(bytes(limits.THRIFTY_BYTES_MAX)),
    "earlier entry uncommitted": Leader.written,
    "entry not plain": lambda leader: leader.replica.propose(EntryKind.EVICT, b""),
    "transfer begins": lambda leader: leader.replica.transfer_leadership(THREE),
    "transfer goes on": in_transfer,
    "stepped down": lambda leader: leader.answer(3, term=9),
}


def test_shortcut_append_is_that_of_ready() -> None:
    shortcut, general = Leader(), Leader()
    for leader in (shortcut, general):
        leader.committed(2)
        leader.put()
    (sent,) = general.replica.ready().messages
    assert shortcut.replica.send_by_shortcut() == (*sent, general.replica.deferred_until_ms)
    assert not shortcut.replica.has_ready()


@pytest.mark.parametrize("case", BEFORE_PUT)
def test_leader_does_not_send_by_shortcut(case: str) -> None:
    leader = Leader()
    BEFORE_PUT[case](leader)
    leader.put()
    assert leader.replica.send_by_shortcut() is None


@pytest.mark.parametrize("members", [group(1, 2, 3, learners=(4,)), group(1, 2, learners=(3,))], ids=["3", "2"])
def test_leader_with_a_learner_does_not_send_by_shortcut(members: Membership) -> None:
    leader = Leader(members)
    leader.put()
    assert leader.replica.send_by_shortcut() is None


def test_leader_without_new_entries_does_not_send_by_shortcut() -> None:
    leader = Leader()
    leader.committed(2)
    assert leader.replica.send_by_shortcut() is None


def test_entries_for_several_appends_are_not_sent_by_shortcut(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "APPEND_BYTES_MAX", 100)
    leader = Leader()
    leader.put()
    leader.put()
    assert leader.replica.send_by_shortcut() is None


def awaiting_reply(*, is_flushed: bool = True) -> Leader:
    leader = Leader()
    leader.put()
    assert leader.replica.send_by_shortcut()
    if is_flushed:
        leader.replica.log.flushed_by_shortcut()
    return leader


def test_shortcut_commit_returns_the_entries_once() -> None:
    leader = awaiting_reply()
    assert leader.replica.commit_by_shortcut(leader.reply(2), leader.now_ms) == leader.replica.suffix(1)
    assert leader.replica.committed == 2
    assert leader.replica.commit_by_shortcut(leader.reply(2), leader.now_ms) == ()


OTHER_REPLIES = {"sender": THREE, "term": 9, "shard": 9, "accepted": False, "disk_full": True, "round": 1, "match": 1}


@pytest.mark.parametrize("field", OTHER_REPLIES)
def test_other_reply_does_not_commit_by_shortcut(field: str) -> None:
    leader = awaiting_reply()
    changes: dict[str, Any] = {field: OTHER_REPLIES[field]}
    assert leader.replica.commit_by_shortcut(structs.replace(leader.reply(2), **changes), leader.now_ms) == ()


def test_no_shortcut_commit_before_the_own_flush() -> None:
    leader = awaiting_reply(is_flushed=False)
    assert leader.replica.commit_by_shortcut(leader.reply(2), leader.now_ms) == ()


def test_no_shortcut_commit_when_a_heartbeat_is_due() -> None:
    leader = awaiting_reply()
    assert leader.replica.commit_by_shortcut(leader.reply(2), leader.now_ms + limits.HEARTBEAT_MS) == ()


def test_no_shortcut_commit_after_a_tick() -> None:
    leader = awaiting_reply()
    leader.wait(0)
    leader.replica.request_read_index()
    assert leader.replica.commit_by_shortcut(leader.reply(2), leader.now_ms) == ()


def follower(last: Entry | None = None, *, sender: int = 2) -> Replica:
    """Replica 1 with one flushed entry. The next append of its leader is `NEXT`."""
    one = replica()
    one.step(append(entries=(last or entry(1, 1),), sender=sender))
    flush(one)
    return one


NEXT = append(EntryId(1, 1), (entry(2, 1),), commit=1, round_=2)


def test_shortcut_reply_is_that_of_ready() -> None:
    shortcut, general = follower(), follower()
    general.step(NEXT)
    assert [shortcut.append_by_shortcut(NEXT, FOLLOWS_SINCE_MS)] == general.ready().messages_after_flush
    assert (shortcut.last, shortcut.committed) == (general.last, general.committed)


OTHER_APPENDS: dict[str, dict[str, Any]] = {
    "other sender": {"sender": THREE},
    "other shard": {"shard": 9},
    "later term": {"term": 2, "entries": (entry(2, 2),)},
    "offer to hibernate": {"hibernate": True},
    "heartbeat": {"entries": ()},
    "commit beyond the entries": {"commit": 3},
    "other previous term": {"previous_term": 0},
    "gap": {"entries": (entry(3, 1),)},
    "entry of a later term": {"entries": (entry(2, 2),)},
    "entry not plain": {"entries": (Entry(1, 2, EntryKind.SPLIT, b""),)},
}


@pytest.mark.parametrize("case", OTHER_APPENDS)
def test_other_append_takes_no_shortcut(case: str) -> None:
    one = follower()
    assert one.append_by_shortcut(structs.replace(NEXT, **OTHER_APPENDS[case]), FOLLOWS_SINCE_MS) is None
    assert one.last == EntryId(1, 1)


Arrival = tuple[Replica, AppendRequest, int]


def hibernating() -> Arrival:
    one = follower()
    one.step(append(EntryId(1, 1), commit=1))
    one.applied_to(one.ready().committed[-1].index)
    one.step(structs.replace(append(EntryId(1, 1), commit=1, echo_ms=FOLLOWS_SINCE_MS), hibernate=True))
    assert [type(message) for message in bodies(one.ready().messages)] == [AppendReply]
    assert one.is_hibernating
    return one, NEXT, FOLLOWS_SINCE_MS


def timed_out() -> Arrival:
    one, probe = follower(), follower()
    while probe.leader == TWO:
        now_ms = probe.next_deadline_ms()
        probe.tick(now_ms)
        if probe.leader == TWO:
            one.tick(now_ms)
    return one, NEXT, now_ms


def flushing(previous: int) -> Arrival:
    one = follower()
    one.step(NEXT)
    one.ready()
    return one, append(EntryId(previous, 1), (entry(3, 1),)), FOLLOWS_SINCE_MS


def in_unflushed_term() -> Arrival:
    one = follower()
    one.step(append(EntryId(1, 1), term=2))
    one.ready()
    return one, append(EntryId(1, 1), (entry(2, 2),), term=2), FOLLOWS_SINCE_MS


def own_append() -> Arrival:
    leader = Leader()
    term = leader.replica.term
    return leader.replica, append(EntryId(1, term), (entry(2, term),), sender=1, term=term), leader.now_ms


OTHER_FOLLOWERS: dict[str, Callable[[], Arrival]] = {
    "hibernating": hibernating,
    "election timeout": timed_out,
    "paused": lambda: (follower(), NEXT, FOLLOWS_SINCE_MS + limits.ELECTION_MS_MIN // 2 + 1),
    "unflushed entry": lambda: flushing(2),
    "unflushed entry is not the previous one": lambda: flushing(1),
    "unflushed term": in_unflushed_term,
    "unapplied membership": lambda: (follower(Entry(1, 1, EntryKind.MEMBERSHIP, MEMBERSHIP)), NEXT, FOLLOWS_SINCE_MS),
    "unapplied split": lambda: (follower(Entry(1, 1, EntryKind.SPLIT, b"")), NEXT, FOLLOWS_SINCE_MS),
    "leader is no member": lambda: (
        follower(sender=4),
        structs.replace(NEXT, sender=FOUR),
        FOLLOWS_SINCE_MS,
    ),
    "leader": own_append,
}


@pytest.mark.parametrize("case", OTHER_FOLLOWERS)
def test_replica_does_not_append_by_shortcut(case: str) -> None:
    one, request, now_ms = OTHER_FOLLOWERS[case]()
    last = one.last
    assert (one.append_by_shortcut(request, now_ms), one.last) == (None, last)
