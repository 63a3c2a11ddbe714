"""Creation of a coordinator group: once, with data directories that all members know."""

from msgspec.structs import replace

from zkv.core.coordinator.group.bootstrap import GroupBootstrap, bootstrap_reply
from zkv.core.protocol.coordinator_group import BootstrapGroup, CoordinatorHello, CoordinatorInfo
from zkv.core.raft.messages import Member, Membership
from zkv.ids import NodeId, ReplicaId

A, B, C = (NodeId(name) for name in "abc")
CONFIGURED = tuple(CoordinatorInfo(name, f"{name}:1", f"{name}:2") for name in (C, A, B))
INCARNATIONS = {A: 11, B: 22, C: 33}
MEMBERS = Membership(
    1, tuple(Member(ReplicaId(number), name, INCARNATIONS[name]) for number, name in enumerate("abc", 1))
)


def hello(name: NodeId, hellos: dict[NodeId, int] = INCARNATIONS, **parts: object) -> CoordinatorHello:
    info = next(info for info in CONFIGURED if info.name == name)
    others = tuple((other, incarnation) for other, incarnation in hellos.items() if other != name)
    return replace(CoordinatorHello(name, INCARNATIONS[name], 4, info, ReplicaId(0), CONFIGURED, others), **parts)


def bootstrap_of(name: NodeId) -> GroupBootstrap:
    return GroupBootstrap(next(info for info in CONFIGURED if info.name == name), INCARNATIONS[name], CONFIGURED)


def test_smallest_name_creates_group_when_all_agree() -> None:
    hellos = {B: hello(B), C: hello(C)}
    assert bootstrap_of(A).decided(hellos) == MEMBERS
    assert bootstrap_of(B).decided({A: hello(A), C: hello(C)}) is None, "it is not b's turn"


def test_member_without_others_creates_no_group() -> None:
    assert bootstrap_of(A).decided({}) is None
    assert bootstrap_of(A).decided({B: hello(B)}) is None


def test_single_coordinator_creates_group_at_once() -> None:
    (info,) = (info for info in CONFIGURED if info.name == C)
    assert GroupBootstrap(info, 33, (info,)).decided({}) == Membership(1, (Member(ReplicaId(1), C, 33),))


def test_member_with_replica_blocks_second_group() -> None:
    hellos = {B: hello(B, replica=ReplicaId(2)), C: hello(C)}
    assert bootstrap_of(A).decided(hellos) is None


def test_member_with_other_config_does_not_agree() -> None:
    assert bootstrap_of(A).decided({B: hello(B, configured_group=CONFIGURED[:2]), C: hello(C)}) is None


def test_initiator_with_new_disk_waits_for_acknowledgement() -> None:
    before = INCARNATIONS | {A: 10}
    assert bootstrap_of(A).decided({B: hello(B, hellos=before), C: hello(C)}) is None


def test_bootstrap_message_is_valid_for_one_data_directory() -> None:
    found = BootstrapGroup(22, MEMBERS)
    assert bootstrap_of(B).accepted(found, {A: hello(A)}) == MEMBERS.voters[1]
    assert bootstrap_of(B).accepted(found, {}) == MEMBERS.voters[1]
    other = GroupBootstrap(bootstrap_of(B)._me, 23, CONFIGURED)
    assert other.accepted(found, {A: hello(A)}) is None, "another data directory"
    late = hello(A, incarnation=12)
    assert bootstrap_of(B).accepted(found, {A: late}) is None, "the initiator has another data directory by now"


def test_bootstrap_is_repeated_for_member_without_replica() -> None:
    assert bootstrap_reply(hello(C), MEMBERS) == BootstrapGroup(33, MEMBERS)
    assert bootstrap_reply(hello(C, replica=ReplicaId(3)), MEMBERS) is None
    assert bootstrap_reply(hello(C, incarnation=34), MEMBERS) is None, (
        "a lost disk is replaced, the group is not created again"
    )
    assert bootstrap_reply(hello(C), replace(MEMBERS, version=2)) is None, (
        "the log has advanced: the member learns the group from a snapshot"
    )
