"""A follower pins exactly the state of its leader's pin, and serves it by key."""

import pytest

from tests.core.node.requests import ME, write
from tests.core.node.three_nodes import SHARD, Trio
from tests.core.shard.atomic_groups import atomic_group
from zkv.core.node.pending_requests import ReplyRoute
from zkv.core.shard.commands import MAJORITY, Put, Rejected
from zkv.core.shard.read_views.messages import PauseWrites, ResumeWrites
from zkv.core.shard.read_views.spares import PageAfter, PinSpare, SharePin, StatePinned
from zkv.core.shard.request_groups import Group, GroupReply
from zkv.core.shard.transactions.records import CommitShard, TransactionId
from zkv.ids import NodeId, ShardId, TableId

GROUP = (800, SHARD, 1, 5_000, 4_711)


class Paused(Trio):
    """The leader has paused the writes after three rows, and has reported its `state`."""

    def __init__(self, *further: Group) -> None:
        super().__init__()
        leader = self.leader()
        self.follower = self.others(leader)[0]
        self.answer(leader, write(1, *[Put(key, b"old") for key in (b"a", b"b", b"c")]), *further)
        self.answer(leader, PauseWrites(*GROUP))
        self.state = self.answer(leader, SharePin(*GROUP, leader))[0].state

    def pin(self, through: str = "", committed: tuple[TransactionId, ...] = ()) -> GroupReply:
        return self.answer(through or self.follower, PinSpare(*GROUP, self.follower, self.state, committed))[0]

    def keys_after(self, key: bytes) -> list[bytes] | None:
        (reply,) = self.answer(self.follower, PageAfter(*GROUP, self.follower, self.state, key))
        return None if reply.is_gone else [key for key, _ in reply.rows]


def test_page_can_be_repeated_but_passed_rows_are_gone() -> None:
    trio = Paused()
    assert trio.pin() == trio.pin() == StatePinned(800, trio.state)
    first, *others = trio.keys_after(b"")
    assert len(others) == 2
    assert trio.keys_after(first) == trio.keys_after(first) == others
    assert trio.keys_after(b"") is None


@pytest.mark.rule(35)
def test_follower_that_has_passed_the_entry_pins_nothing() -> None:
    trio = Paused()
    trio.answer(trio.leader(), ResumeWrites(*GROUP, trio.leader(), ()))
    trio.answer(trio.leader(), write(4, Put(b"d", b"new")))
    trio.pass_ms(300)
    assert isinstance(trio.pin(), Rejected)
    assert trio.keys_after(b"") is None


def test_request_for_an_unknown_shard_does_not_wait(monkeypatch: pytest.MonkeyPatch) -> None:
    """Its rights cannot be checked, and a split may create the shard before the next turn."""
    trio = Paused()
    spares = trio.machines[trio.follower].node.service.read_views._spares
    replies: list[GroupReply] = []
    monkeypatch.setattr(spares, "_reply", lambda _, reply: replies.append(reply))
    spares.request(
        PinSpare(800, ShardId(99), 1, 5_000, 4_711, trio.follower, trio.state, ()),
        ReplyRoute(origin=b"client", node=NodeId("")),
    )
    assert not spares.waiting
    assert [type(reply) for reply in replies] == [Rejected]


def test_pin_of_another_state_is_not_read() -> None:
    trio = Paused()
    trio.pin()
    trio.state = trio.state._replace(entry=trio.state.entry - 1)
    assert trio.keys_after(b"") is None


def test_request_is_forwarded_to_the_node_that_pins() -> None:
    trio = Paused()
    assert type(trio.pin(through=trio.leader())) is StatePinned


@pytest.mark.parametrize("was_full", [True, False])
def test_disk_that_fills_drops_the_rows_but_a_full_one_can_be_saved(was_full: bool) -> None:
    trio = Paused()
    node = trio.machines[trio.follower].node
    node.set_disk_state(full=was_full)
    trio.pin()
    node.set_disk_state(full=True)
    trio.pass_ms(1_100)
    assert (trio.keys_after(b"") is not None) == was_full


@pytest.mark.rule(35)
@pytest.mark.parametrize("is_committed", [True, False])
def test_prepared_write_belongs_to_a_spare_pin_if_committed(is_committed: bool) -> None:
    home = CommitShard(TableId(9), b"k", 100, 1)
    trio = Paused(atomic_group(4, SHARD, 1, 5_000, ME, 4, 1, MAJORITY, False, (Put(b"d", b"new"),), home))
    trio.pin(committed=(TransactionId(ME, 100),) if is_committed else ())
    assert (b"d" in trio.keys_after(b"")) == is_committed


def test_late_pin_without_a_state_is_not_read() -> None:
    trio = Paused()
    trio.answer(trio.leader(), ResumeWrites(*GROUP, trio.leader(), ()))
    trio.answer(trio.leader(), write(4, Put(b"d", b"new")))
    trio.pass_ms(300)
    (reply,) = trio.answer(trio.follower, PinSpare(*GROUP, trio.follower, None, ()))
    assert reply.state > trio.state
    assert trio.keys_after(b"") is None
