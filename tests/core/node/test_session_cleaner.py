"""Idle sessions leave memory and disk, and live clients do not notice it (rule 13)."""

from random import Random

import pytest

from tests.core.node.three_nodes import SHARD, Trio
from zkv import limits
from zkv.core.client.write_sessions import ClientSessions, client_id
from zkv.core.node.turn_contract import NodeConditions
from zkv.core.protocol.messages import TransferLeader
from zkv.core.shard.commands import EFFECT_UNKNOWN, MAJORITY, Increment, Reason, Rejected, WriteGroup, Written
from zkv.core.shard.request_groups import GroupReply
from zkv.core.shard.sessions import client_id_birth_max, packed_sessions

pytestmark = pytest.mark.rule(13)

IDLE_MS = 4_000


class Site(Trio):
    """Three nodes whose time of day is `now_ms`."""

    def turn(self, ms: int = 1) -> None:
        for machine in self.machines.values():
            machine.conditions = NodeConditions(client_id_birth_max(self.now_ms))
        super().turn(ms)

    def write(self, client: bytes, *, retry: bool = False) -> GroupReply:
        group = WriteGroup(1, SHARD, 1, 5_000, client, 1, 1, MAJORITY, retry, (Increment(b"k", 1),))
        return self.answer(self.leader(), group)[0]

    def new_id(self, ahead_ms: int = 0) -> bytes:
        return client_id(self.now_ms + ahead_ms, Random(self.now_ms))

    def sessions_after(self, ms: int) -> int:
        """The number of sessions after that time, which must be the same in the memory and the engine of all nodes."""
        self.pass_ms(ms + (500 - self.now_ms - ms) % 1_000, 50)  # evictions begin at whole seconds
        counts = set()
        for machine in self.machines.values():
            state = machine.node.host.hosted[SHARD].machine
            assert state is not None
            counts |= {len(state.sessions), len([*packed_sessions(state.session_space, machine.rows)])}
        [count] = counts
        return count


@pytest.fixture
def site(monkeypatch: pytest.MonkeyPatch) -> Site:
    monkeypatch.setattr(limits, "SESSION_IDLE_MS", IDLE_MS)
    monkeypatch.setattr(limits, "CLIENT_ID_MS", IDLE_MS // 4)
    monkeypatch.setattr(limits, "SESSIONS_KEPT_FOR_OLD_IDS_MS", 4 * IDLE_MS)
    return Site()


@pytest.mark.rule(12)
def test_a_retry_gets_its_result_until_the_idle_session_is_evicted(site: Site) -> None:
    client = site.new_id()
    first = site.write(client)
    for _ in range(3):
        assert site.sessions_after(IDLE_MS // 2) == 1
        again = site.write(client, retry=True)
        assert isinstance(first, Written)
        assert isinstance(again, Written)
        assert again.results == first.results
    assert site.sessions_after(2 * IDLE_MS) == 0
    late = site.write(client, retry=True)
    assert isinstance(late, Rejected)
    assert (late.reason, late.effect) == (Reason.SESSION_EXPIRED, EFFECT_UNKNOWN)


def test_replica_from_a_snapshot_rejects_the_retry_of_an_evicted_client(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "LOG_CACHE_BYTES_PER_NODE_MAX", 1)
    leader = site.leader()
    absent = site.machines[site.others(leader)[0]]
    absent.paused = True
    site.write(client := site.new_id())
    site.pass_ms(3 * IDLE_MS, 50)
    site.write(site.new_id())
    absent.inbox.clear()
    absent.paused = False
    assert site.sessions_after(IDLE_MS // 2) == 1
    site.machines[leader].node.from_coordinator(TransferLeader(SHARD, absent.node.host.hosted[SHARD].replica.id))
    site.run(lambda: site.leads(absent.name))
    late = site.write(client, retry=True)
    assert isinstance(late, Rejected)
    assert (late.reason, late.effect) == (Reason.SESSION_EXPIRED, EFFECT_UNKNOWN)


@pytest.mark.parametrize("is_large", [False, True])
def test_an_older_client_retries_through_a_failover_while_others_come_and_go(site: Site, is_large: bool) -> None:
    sessions = ClientSessions(Random(1), site.now_ms, site.now_ms)
    sessions.for_parts(1, site.now_ms)
    for _ in range(12):
        site.write(site.new_id())
        assert site.sessions_after(500) <= 6
    session = sessions.for_parts(1, site.now_ms) if is_large else sessions.open(site.now_ms)
    site.crash(site.leader())
    assert isinstance(site.write(session.client, retry=True), Written)


def test_a_new_leader_waits_for_retries_after_a_long_outage(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "SESSION_IDLE_MS", 3 * IDLE_MS)
    site.write(client := site.new_id())
    site.pass_ms(100)
    site.lost = lambda *_: True
    site.crash(site.leader())
    site.pass_ms(5 * IDLE_MS, 100)
    site.lost = lambda *_: False
    site.leader()
    site.pass_ms(1_500, 50)
    assert isinstance(site.write(client, retry=True), Written)


def test_a_fast_clock_does_not_raise_the_floor_above_other_clients(site: Site) -> None:
    site.write(site.new_id(3 * IDLE_MS))
    assert site.sessions_after(2 * IDLE_MS) == 1
    assert site.sessions_after(3 * IDLE_MS) == 0


def test_idle_sessions_stay_for_a_client_with_a_slow_clock(site: Site) -> None:
    site.write(site.new_id())
    assert site.sessions_after(2 * IDLE_MS) == 0
    assert isinstance(site.write(site.new_id(-9 * IDLE_MS)), Rejected)
    site.write(site.new_id())
    assert site.sessions_after(2 * IDLE_MS) == 1
    assert site.sessions_after(3 * IDLE_MS) == 0


def test_the_limit_of_a_node_counts_all_its_shards(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "SESSION_IDLE_MS", 100 * IDLE_MS)
    monkeypatch.setattr(limits, "SESSION_BYTES_PER_NODE_MAX", 26_000)
    for _ in range(100):
        site.write(site.new_id())
    assert site.sessions_after(2_000) == 100
    site.write(site.new_id())
    site.split(b"m")
    assert 64 < site.sessions_after(6_000) < 80
