"""One client uses up a limit of a node, and another is still served."""

import pytest
from msgspec.structs import astuple, replace

from tests.core.node import users
from tests.core.node.requests import ME, read, write
from tests.core.node.three_nodes import CLUSTER, SHARD, Trio
from tests.core.shard.atomic_groups import atomic_group
from zkv import limits
from zkv.core.access.rules import AccessRules, Grant, Right, Role
from zkv.core.load.owner import Owner
from zkv.core.node.read_views.pin import account_of
from zkv.core.protocol.frames import ReplyFrame, RequestFrame
from zkv.core.shard.atomic_batch import PartGroup
from zkv.core.shard.commands import MAJORITY, Put, Rejected
from zkv.core.shard.grants.reservations import Reserve, Reserved
from zkv.core.shard.read_views.messages import KEPT_MS, PauseWrites, RenewSnapshot
from zkv.core.shard.read_views.spares import PinSpare
from zkv.core.shard.transactions.records import CommitShard
from zkv.core.shares import RESERVE

OTHER = ME[:-3] + b"two"


class Leader:
    def __init__(self) -> None:
        self.trio = Trio()
        self.name = self.trio.leader()
        self.trio.pass_ms(50)
        self.node = self.trio.machines[self.name].node
        self.pins = self.node.service.read_views.charged.shares

    def refusals(self, program: str, *groups) -> list:
        """Send the requests from the program's own connection, and return the refusals of the next 50 ms."""
        origin, frames = program.encode(), []
        self.node.owners.known[origin] = Owner("", "10.0.0.1", program, origin)
        self.trio.watch = lambda name, turn: frames.extend([frame for to, frame in turn.answers if to == origin])
        self.node.from_client(origin, RequestFrame(CLUSTER, 1, groups))
        self.trio.pass_ms(50)
        replies = [reply for frame in frames if isinstance(frame, ReplyFrame) for reply in frame.replies]
        return [one for one in replies if isinstance(one, Rejected) or one == Reserved(one.id, False)]


@pytest.fixture
def leader(monkeypatch: pytest.MonkeyPatch) -> Leader:
    monkeypatch.setattr(limits, "PINNED_SHARDS_MAX", 8)
    return Leader()


def pauses(first: int) -> list[PauseWrites]:
    return [PauseWrites(number, SHARD, 1, 400, number) for number in range(first, first + 5)]


def test_open_snapshots_leave_pins_for_others_and_for_backups(leader: Leader) -> None:
    (refusal,) = leader.refusals("report.py", *pauses(10))
    assert "the program report.py at 10.0.0.1 holds 4 of the 4 pinned shards" in refusal.detail
    assert len(leader.refusals("zkv gateway", *pauses(20))) == 3
    assert len(leader.refusals("zkv backup", *pauses(30))) == 1
    assert leader.refusals("report.py", *pauses(10)[:4]) == [], "a repeated request needs no further pin"
    assert leader.pins.used_up()
    leader.refusals("report.py", RenewSnapshot(1, SHARD, 1, 0, 10, leader.name, False))
    assert (leader.pins.total, leader.pins.used_up()) == (5, {})
    leader.trio.run(lambda: not leader.pins.total + leader.pins.used(RESERVE), ms_max=2 * KEPT_MS, step_ms=200)


def test_pauses_that_wait_for_the_log_stay_within_the_share(leader: Leader) -> None:
    leader.trio.ask(leader.name, write(1, Put(b"k", b"")))
    leader.trio.turn()
    assert (len(leader.refusals("report.py", *pauses(10))), leader.pins.total) == (1, 4)


def test_spare_pins_count_in_the_same_share(leader: Leader) -> None:
    leader.refusals("report.py", *pauses(10)[:3])
    spares = [PinSpare(number, SHARD, 1, 400, number, leader.name, None, ()) for number in range(20, 26)]
    assert (len(leader.refusals("report.py", *spares)), leader.pins.total) == (5, 4)


@pytest.mark.rule(17)
def test_only_an_administrator_gets_the_reserve() -> None:
    ann = Owner("ann", "10.0.0.1", "zkv backup")
    assert account_of(ann, AccessRules(users.POLICY)) == "the user ann"
    promoted = AccessRules(replace(users.POLICY, roles=(Role("reader", (Grant(Right.ADMIN, "*"),)),)))
    assert account_of(ann, promoted) == RESERVE
    assert account_of(ann._replace(program="report.py"), promoted) == "the user ann"


@pytest.mark.parametrize("limit", ["UNCOMMITTED_BYTES_PER_SHARD_MAX", "PENDING_WRITE_BYTES_PER_NODE_MAX"])
def test_full_write_queue_takes_another_client(leader: Leader, limit: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, limit, 45_000)
    for name in leader.trio.others(leader.name):
        leader.trio.machines[name].paused = True
    writes = [write(number, Put(b"k", bytes(10_000))) for number in range(1, 7)]
    assert [one.id for one in leader.refusals("bulk", *writes)] == [5, 6]
    assert [one.id for one in leader.refusals("shop", *[replace(one, client=OTHER) for one in writes[:2]])] == [2]


def test_large_transactions_of_one_client_leave_room(leader: Leader, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "PREPARED_BYTES_PER_NODE_MAX", 20_000)
    refused = []
    for number, client in enumerate([ME, ME, ME, OTHER, OTHER], 1):
        puts, home = (Put(b"%d" % number, bytes(10_000)),), CommitShard(9, b"", number, 9)
        group = atomic_group(number, SHARD, 1, 900, client, number, 1, MAJORITY, False, puts, home)
        refused += leader.refusals("shop", PartGroup(*astuple(group), 2))
    assert [one.id for one in refused] == [3, 5]


def test_locks_of_one_client_leave_room(leader: Leader, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "PREPARED_PER_SHARD_MAX", 2)
    refused = []
    for number, client in enumerate([ME, ME, ME, OTHER, OTHER], 1):
        puts, home = (Put(b"%d" % number, b""),), CommitShard(9, b"", number, 9)
        refused += leader.refusals(
            "shop", atomic_group(number, SHARD, 1, 900, client, number, 1, MAJORITY, False, puts, home)
        )
    assert [one.id for one in refused] == [3, 5]


@pytest.mark.parametrize(
    ("limit", "most"), [("RESERVATIONS_PER_SHARD_MAX", 4), ("RESERVATION_BYTES_PER_NODE_MAX", 9_000)]
)
def test_reservations_leave_room(leader: Leader, limit: str, most: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, limit, most)
    groups = [Reserve(number, SHARD, 1, 3_000, number, number, (bytes(1_000),), (), ()) for number in range(1, 20)]
    assert leader.refusals("bulk", *groups[1:])
    assert leader.refusals("shop", groups[0]) == []


def test_queued_reads_leave_room(leader: Leader, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "QUEUED_READ_BYTES_MAX", 4_500)
    leader.trio.answer(leader.name, write(1, Put(b"k", bytes(limits.REPLY_BYTES_PER_TURN_MAX))))
    leader.trio.ask(leader.name, *[read(b"k")] * 8)
    assert leader.refusals("shop", read(b"k"), read(b"k")) == []
    assert Rejected in map(type, leader.trio.answers[leader.name])
