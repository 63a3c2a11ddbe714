"""Requests of users at three nodes: the check at the leader, stored rules, and waiting requests whose right ends."""

import msgspec
import pytest

from tests.core.node.single_turns import at_rest, put
from tests.core.node.three_nodes import CLUSTER, NAMES, SHARD, Trio
from tests.core.node.users import POLICY, REVOKED, TOKEN, adopt, answer, reason_of
from zkv.core.message import Message
from zkv.core.protocol.access_messages import PolicyRequest, UserRequest
from zkv.core.protocol.frames import Forward, RequestFrame
from zkv.core.protocol.messages import StatsRequest, StatusAnswer
from zkv.core.shard.atomic_batch import CheckVersion
from zkv.core.shard.changefeed.messages import ReadChanges
from zkv.core.shard.commands import ReadGroup, Reason, Values
from zkv.core.shard.read_views.messages import PauseWrites, PinnedPage, ReadPinned, ResumeWrites
from zkv.core.shard.request_groups import Group
from zkv.core.shard.roles import with_token
from zkv.core.shard.waiting.messages import WaitForChange
from zkv.ids import NodeId, ShardId
from zkv.wire import codec

pytestmark = pytest.mark.rule(45)

READ = ReadGroup(1, SHARD, 1, 5_000, False, (b"k",))


@pytest.fixture
def trio() -> Trio:
    found = Trio()
    found.leader()
    for name in NAMES:
        adopt(found, name, POLICY)
    return found


def test_the_leader_also_checks_forwarded_requests(trio: Trio) -> None:
    leader = trio.leader()
    (other, _) = trio.others(leader)
    assert isinstance(answer(trio, other, READ), Values)
    adopt(trio, leader, REVOKED)
    assert reason_of(answer(trio, other, READ)) is Reason.ACCESS_DENIED


def test_the_token_of_a_follower_needs_an_administrator(trio: Trio) -> None:
    refusal = answer(trio, trio.leader(), msgspec.structs.replace(READ, id=with_token(1, 1)))
    assert "admin" in refusal.detail


def test_a_later_request_without_a_user_is_forwarded_without_one(trio: Trio) -> None:
    _, _, follower, _ = at_rest(trio)
    follower.deliver(UserRequest(TOKEN, RequestFrame(CLUSTER, 1, (put(1, b"1"),))))
    assert (follower.turn(), list(map(reason_of, follower.replies))) == ("full", [Reason.ACCESS_DENIED])
    follower.turn(put(2, b"2"))
    assert list(map(type, follower.sent)) == [Forward]


def test_the_status_has_only_hot_keys_that_the_user_may_read(trio: Trio) -> None:
    leader = trio.leader()
    node, statuses = trio.machines[leader].node, list[Message]()
    node.request_sampler.every, node.sizes.rates.known_ms = 1, 1
    node.sizes()
    for key in (b"k", b"k", b"k", b"k", b"rare"):
        answer(trio, leader, msgspec.structs.replace(READ, keys=(key,)))
    node.sizes()
    trio.watch = lambda name, turn: statuses.extend(one for _, one in turn.answers if isinstance(one, StatusAnswer))
    for policy in (POLICY, REVOKED):
        adopt(trio, leader, policy)
        node.from_client(b"client", UserRequest(TOKEN, StatsRequest(1)))
        trio.turn()
    found = [msgspec.msgpack.decode(status.metrics)["requested_keys"] for status in statuses]
    assert [[key[1:] for key in keys] for keys in found] == [[["default", b"k".hex()]], []]


def test_a_login_that_the_node_does_not_know_can_be_repeated(trio: Trio) -> None:
    leader = trio.leader()
    assert reason_of(answer(trio, leader, READ, b"unknown")) is Reason.UNAVAILABLE
    assert reason_of(answer(trio, leader, READ, b"")) is Reason.ACCESS_DENIED


def test_a_node_confirms_its_rules_and_keeps_them_without_a_coordinator(trio: Trio) -> None:
    sent: list[Message] = []
    trio.watch = lambda name, turn: sent.extend(turn.coordinator)
    trio.turn()
    assert sent.count(PolicyRequest(0, 1)) == len(NAMES)
    for machine in trio.machines.values():
        machine.boot(trio.now_ms)
    assert isinstance(answer(trio, trio.leader(), READ), Values)


@pytest.mark.parametrize(
    "waiting",
    [
        WaitForChange(7, SHARD, 1, 5_000, (CheckVersion(b"k", 0),)),
        ReadChanges(7, SHARD, 1, 5_000, b"", b"", b"", b"\xff" * 8, 1_000),
    ],
    ids=lambda group: type(group).__name__,
)
def test_a_waiting_request_ends_when_rights_change(trio: Trio, waiting: Group) -> None:
    leader = trio.leader()
    trio.machines[leader].inbox.append(codec.encode(UserRequest(TOKEN, RequestFrame(CLUSTER, 1, (waiting,)))))
    trio.pass_ms(500)
    assert trio.answers[leader] == []
    adopt(trio, leader, REVOKED)
    trio.run(lambda: bool(trio.answers[leader]), ms_max=100)
    assert reason_of(trio.answers[leader][0]) is Reason.UNAVAILABLE
    assert reason_of(answer(trio, leader, waiting)) is Reason.ACCESS_DENIED


def test_a_pin_needs_the_right_on_its_table_after_its_shard_is_merged(trio: Trio) -> None:
    leader, merged = NodeId(trio.leader()), ShardId(99)
    answer(trio, leader, PauseWrites(1, SHARD, 1, 400, 7))
    answer(trio, leader, ResumeWrites(2, SHARD, 1, 400, 7, leader, ()))
    pins = trio.machines[leader].node.service.read_views._pins
    pins[7, merged] = pins.pop((7, SHARD))
    read = ReadPinned(3, merged, 1, 400, 7, leader, (b"k",))
    assert isinstance(answer(trio, leader, read), PinnedPage)
    adopt(trio, leader, REVOKED)
    assert reason_of(answer(trio, leader, read)) is Reason.ACCESS_DENIED
