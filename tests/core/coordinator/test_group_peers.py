"""The other coordinators as one of them knows them: data directories, names and addresses."""

from msgspec.structs import replace

from zkv import limits
from zkv.core.coordinator.group.peers import HELLO_MS, NO_LEADER_MS, CoordinatorPeers
from zkv.core.protocol.coordinator_group import CoordinatorHello, CoordinatorInfo
from zkv.core.raft.messages import Member, Membership
from zkv.ids import NodeId, ReplicaId

A, B = NodeId("a"), NodeId("b")
INFO = {name: CoordinatorInfo(name, f"{name}:1", f"{name}:2") for name in (A, B)}
GIVEN = tuple(INFO.values())
MEMBERS = Membership(1, (Member(ReplicaId(1), A, 11), Member(ReplicaId(2), B, 22)))
HELLO = CoordinatorHello(B, 22, 4, INFO[B], ReplicaId(2), GIVEN)
NO_MEMBERS = Membership(0, ())


def peers_of_a() -> CoordinatorPeers:
    return CoordinatorPeers(A, 11, GIVEN)


def test_peer_counts_as_up_for_limited_time() -> None:
    peers = peers_of_a()
    assert peers.addresses({}) == {B: ("b:1", 0)}, "it is configured, and its data directory is not known yet"
    assert peers.hello_received(HELLO, MEMBERS, 1_000)
    assert peers.addresses({}) == {B: ("b:1", 22)}
    assert peers.active_incarnations(1_000 + limits.NODE_DOWN_MS) == {A: 11, B: 22}
    assert peers.active_incarnations(1_001 + limits.NODE_DOWN_MS) == {A: 11}


def test_second_data_directory_is_ignored_until_first_is_silent() -> None:
    peers = peers_of_a()
    peers.hello_received(HELLO, MEMBERS, 1_000)
    other = replace(HELLO, incarnation=23)
    assert not peers.hello_received(other, MEMBERS, 2_000)
    assert peers.active_incarnations(2_000) == {A: 11, B: 22}
    assert peers.hello_received(other, MEMBERS, 1_001 + limits.NODE_DOWN_MS)
    assert peers.active_incarnations(3_000) == {A: 11, B: 23}
    assert [line for line in peers.drain_events() if "came back with a new data directory" in line]


def test_data_directory_of_member_wins_name_conflict() -> None:
    peers = peers_of_a()
    peers.hello_received(replace(HELLO, incarnation=23), NO_MEMBERS, 1_000)
    assert peers.hello_received(HELLO, MEMBERS, 1_001), (
        "a live member is kept although another one of its name was heard first"
    )
    assert peers.active_incarnations(1_001)[B] == 22


def test_own_hello_is_ignored() -> None:
    assert not peers_of_a().hello_received(replace(HELLO, name=A), MEMBERS, 1_000)


def test_hello_is_sent_regularly_and_after_changes() -> None:
    peers = peers_of_a()
    assert [to for to, _ in peers.hellos(1_000, ReplicaId(0), {})] == [B]
    assert peers.hellos(1_001, ReplicaId(0), {}) == []
    peers.hello_received(HELLO, NO_MEMBERS, 1_002)
    ((_, word),) = peers.hellos(1_003, ReplicaId(0), {})
    assert isinstance(word, CoordinatorHello)
    assert word.known_peers == ((B, 22),)
    assert peers.hellos(1_004, ReplicaId(1), {}), "it has a replica now"
    assert peers.hellos(1_005, ReplicaId(1), {}) == []
    assert peers.hellos(1_005 + HELLO_MS, ReplicaId(1), {})
    assert peers.next_ms() <= 1_005 + 2 * HELLO_MS


def test_rows_show_state_of_each_coordinator() -> None:
    peers = peers_of_a()
    peers.hello_received(replace(HELLO, incarnation=23), NO_MEMBERS, 1_000)
    wanted = INFO | {NodeId("c"): CoordinatorInfo(NodeId("c"), "c:1", "c:2")}
    progress = {ReplicaId(1): 9, ReplicaId(2): 4}
    rows = peers.rows(MEMBERS, wanted, progress, leading=True, now_ms=1_000)
    assert [(row["name"], row["role"], row["match"], row["state"]) for row in rows] == [
        ("a", "leader", 9, "up"),
        ("b", "voter", 4, "lost"),
        ("c", "awaited", None, "silent"),
    ]
    assert [row["state"] for row in peers.rows(MEMBERS, {A: INFO[A]}, {}, leading=True, now_ms=1_000)] == [
        "up",
        "leaving",
    ]


def test_silent_coordinator_is_tried_at_each_known_address() -> None:
    """After a move of the whole group, only --group has the new addresses."""
    peers = CoordinatorPeers(A, 11, (CoordinatorInfo(A, "a:1", "a:2"), CoordinatorInfo(B, "new:1", "new:2")))
    stored = {B: CoordinatorInfo(B, "old:1", "old:2")}
    tried = set()
    for now_ms in range(0, 10_000, 500):
        peers.hellos(now_ms, ReplicaId(1), stored)
        tried.add(peers.addresses(stored)[B][0])
    assert tried == {"old:1", "new:1"}


def test_recovery_is_advised_only_for_a_group_that_has_formed() -> None:
    def advises(wanted: dict[NodeId, CoordinatorInfo], replica: int) -> bool:
        peers = peers_of_a()
        peers.hello_received(replace(HELLO, replica=replica), NO_MEMBERS, 0)
        for now_ms in (0, NO_LEADER_MS):
            peers.log_missing_leader(now_ms, has_leader=False, wanted=wanted)
        (line,) = peers.drain_events()
        return "zkv recover cluster" in line

    assert (advises({}, 0), advises({}, 2), advises(INFO, 0)) == (False, True, True)
