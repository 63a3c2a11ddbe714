"""Requests to a shard while a majority of its replicas does not run."""

import pytest
from msgspec import structs

from tests.core.node.three_nodes import SHARD, Trio
from zkv.core.node.leader_cache import SILENT_MS
from zkv.core.protocol import messages as m
from zkv.core.protocol.cluster_recovery import RECOVERY_ADVICE
from zkv.core.shard.commands import EFFECT_NONE, Put, ReadGroup, Reason, Rejected, WriteGroup
from zkv.core.shard.request_groups import Group
from zkv.core.shardmap.messages import MapSnapshot, NodeState

CLIENT_ID = b"\0\0\0\0\0\x09" + b"client-one"
READ = ReadGroup(1, SHARD, 1, 5_000, any_replica=False, keys=(b"k",))
WRITE = WriteGroup(2, SHARD, 1, 5_000, CLIENT_ID, 1, 1, -1, False, (Put(b"k", b"v"),))


def map_with_leader(trio: Trio, *, down: set[str]) -> MapSnapshot:
    """The map of a coordinator that last heard of the present leader."""
    leader = trio.machines[trio.leader()].node.host.hosted[SHARD].replica
    shown = trio.map()
    nodes = tuple(structs.replace(node, state=NodeState(node.node in down)) for node in shown.nodes)
    return structs.replace(shown, nodes=nodes, shards=(structs.replace(trio.info, leader=leader.id, term=leader.term),))


def lose_majority(*, is_leader_lost: bool) -> tuple[Trio, str, list[str]]:
    """Two of three nodes stop. Returns the cluster, the node that is left, and the two others."""
    trio = Trio()
    leader = trio.leader()
    left = trio.others(leader)[0] if is_leader_lost else leader
    dead = trio.others(left)
    shown = map_with_leader(trio, down=set(dead))
    for name in dead:
        trio.machines[name].paused = True
    trio.machines[left].node.from_coordinator(m.MapAnswer(0, shown))
    trio.pass_ms(2 * SILENT_MS)
    return trio, left, dead


@pytest.mark.parametrize("group", [READ, WRITE])
@pytest.mark.parametrize("is_leader_lost", [True, False])
def test_request_without_majority_is_rejected_with_missing_nodes(group: Group, *, is_leader_lost: bool) -> None:
    trio, left, dead = lose_majority(is_leader_lost=is_leader_lost)
    for _ in range(3):
        trio.pass_ms(SILENT_MS)
        (answer,) = trio.answer(left, group)
        assert isinstance(answer, Rejected)
        assert (answer.reason, answer.effect) == (Reason.UNAVAILABLE, EFFECT_NONE)
        assert (
            answer.detail == f"the shard has no leader: no answer from {' and '.join(sorted(dead))} ({RECOVERY_ADVICE})"
        )


def test_request_after_restart_without_majority_has_no_effect() -> None:
    trio, left, _ = lose_majority(is_leader_lost=True)
    trio.crash(left)
    trio.machines[left].node.from_coordinator(m.MapAnswer(0, trio.map()))
    trio.pass_ms(2 * SILENT_MS)
    (answer,) = trio.answer(left, WRITE)
    assert isinstance(answer, Rejected)
    assert (answer.reason, answer.effect) == (Reason.UNAVAILABLE, EFFECT_NONE)


def test_request_once_majority_returns_is_served() -> None:
    trio, left, dead = lose_majority(is_leader_lost=True)
    trio.machines[dead[0]].paused = False
    trio.run(lambda: not isinstance(trio.answer(left, WRITE)[0], Rejected))
