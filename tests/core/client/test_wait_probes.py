"""How a wait ends at its deadline if the leader's reply is late."""

import pytest

from tests.core.client.fake_cluster import Call, FakeCluster
from tests.core.client.fake_shards import COORDINATOR, REQUEST_LOST
from zkv.core.client.transactions.change_waits import wait_for_range, wait_for_row
from zkv.core.shard.atomic_batch import CheckVersion
from zkv.core.shard.request_groups import Group, GroupReply
from zkv.core.shard.waiting.messages import Changed, WaitForChange
from zkv.core.shardmap.messages import Partitioner
from zkv.errors import Timeout, Unavailable


class LateLeaders(FakeCluster):
    """Two shards without rows. They answer a wait only if its condition does not hold."""

    def __init__(self, *, direct: bool = True) -> None:
        given = (COORDINATOR,) if direct else ("n1:1",)
        super().__init__(partitioner=Partitioner.RANGE, splits=(b"m",), given=given, direct=direct)
        self.fault = self.reply_to_wait

    def reply_to_wait(self, address: str, group: Group) -> GroupReply | str:
        assert isinstance(group, WaitForChange)
        (condition,) = group.conditions
        return Changed(group.id, True) if isinstance(condition, CheckVersion) and condition.version else REQUEST_LOST

    def wait(self, key: bytes, timeout_ms: int) -> Call:
        return self.ask(wait_for_row("default", key, 0), timeout_ms=timeout_ms)


@pytest.mark.parametrize("direct", [True, False])
@pytest.mark.parametrize("timeout_ms", [200, 3_000, 10_200, 11_000])
def test_waits_with_late_replies_return_false_at_their_deadline(timeout_ms: int, *, direct: bool) -> None:
    cluster = LateLeaders(direct=direct)
    deadline_ms = cluster.now_ms + timeout_ms
    calls = [cluster.wait(b"%c%d" % (letter, number), timeout_ms) for letter in b"az" for number in range(20)]
    calls.append(cluster.ask(wait_for_range("default", b"", b"b", []), timeout_ms=timeout_ms))
    cluster.run(*calls)
    assert {(call.outcome, call.ended_ms) for call in calls} == {(False, deadline_ms)}
    assert cluster.router.unfinished == 0


def test_waits_of_a_shard_share_one_probe() -> None:
    cluster = LateLeaders()
    cluster.run(*[cluster.wait(b"a%d" % number, 3_000) for number in range(50)])
    assert len(cluster.groups(WaitForChange)) == 51


@pytest.mark.parametrize("silent_after_ms", [0, 1_000])
def test_wait_at_a_silent_leader_is_an_error(silent_after_ms: int) -> None:
    cluster = LateLeaders()
    failing, other = cluster.wait(b"a", 5_000), cluster.wait(b"z", 5_000)
    cluster.run(for_ms=silent_after_ms)
    cluster.silent.add(cluster.leader_address(1))
    cluster.fault = lambda address, group: REQUEST_LOST if group.shard == 1 else cluster.reply_to_wait(address, group)
    cluster.run(failing, other)
    assert isinstance(failing.outcome, Timeout | Unavailable)
    assert other.outcome is False


def test_forwarded_wait_finds_a_change_at_a_leader_that_the_map_does_not_show() -> None:
    cluster = LateLeaders(direct=False)
    call = cluster.wait(b"z", 9_000)
    cluster.run(for_ms=1_000)  # the leader fails without a reply, and the row is written at the next one
    cluster.fault = lambda address, group: Changed(group.id, True)
    cluster.run(call)
    assert call.outcome is True


def test_wait_of_a_closed_client_is_an_error() -> None:
    cluster = LateLeaders()
    cluster.wait(b"a", 5_000)
    cluster.run(for_ms=4_000)
    ((_, outcome),) = cluster.router.abandon()
    assert isinstance(outcome, Unavailable)
