"""Large writes wait for a bounded time while a live member or the compactions lag, and small ones pass them."""

from collections.abc import Iterator

import pytest
from msgspec import structs

from tests.core.node.kept_logs import KeepingTrio, keeping_trio
from zkv import limits
from zkv.core.node.turn_contract import NodeConditions
from zkv.core.shard.commands import EFFECT_NONE, Reason, Rejected, WriteGroup, Written

pytestmark = pytest.mark.rule(17)

BULK = 3_000
SOON_MS = 100


@pytest.fixture
def trio() -> Iterator[KeepingTrio]:
    with keeping_trio() as cluster:
        yield cluster


def took_ms(trio: KeepingTrio, write: WriteGroup) -> int:
    """Return the simulated time until the write has succeeded."""
    began_ms = trio.now_ms
    (reply,) = trio.answer(trio.first, write)
    assert (type(reply), reply.id) == (Written, write.id)
    return trio.now_ms - began_ms


def lag_compactions(trio: KeepingTrio, name: str) -> None:
    trio.machines[name].conditions = NodeConditions(compactions_lag=True)
    trio.write(15)
    trio.answers[trio.first].clear()


def test_bulk_write_waits_until_a_slow_voter_has_caught_up_and_small_ones_pass(trio: KeepingTrio) -> None:
    assert took_ms(trio, trio.put(b"bulk", BULK)) < SOON_MS
    trio.machines[trio.third].slow_disk = True
    trio.write(15)
    bulk = trio.put(b"bulk", BULK)
    trio.ask(trio.first, bulk)
    assert took_ms(trio, trio.put(b"small", 10)) < SOON_MS
    trio.pass_ms(300)
    assert bulk.id not in [reply.id for reply in trio.answers[trio.first]]
    trio.machines[trio.third].slow_disk = False
    trio.run(lambda: trio.answers[trio.first][-1].id == bulk.id, ms_max=SOON_MS)
    assert isinstance(trio.answers[trio.first][-1], Written)


@pytest.mark.parametrize("node", ["first", "third"])
def test_lagging_compactions_slow_bulk_writes_and_never_stop_them(trio: KeepingTrio, node: str) -> None:
    lag_compactions(trio, getattr(trio, node))
    for _ in range(3):
        assert 0 <= took_ms(trio, trio.put(b"bulk", BULK)) - limits.BULK_WAIT_MS_MAX < SOON_MS
    assert took_ms(trio, structs.replace(trio.put(b"urgent", BULK), budget_ms=500)) < SOON_MS


@pytest.mark.parametrize("fault", ["paused", "slow_disk"])
def test_no_write_waits_for_a_dead_or_stuck_voter(trio: KeepingTrio, fault: str) -> None:
    setattr(trio.machines[trio.third], fault, True)
    trio.write(15)
    times = [took_ms(trio, trio.put(b"bulk", BULK)) for _ in range(6)]
    assert max(times[1 if fault == "paused" else 4 :]) < SOON_MS


def test_writes_of_one_client_to_one_key_keep_their_order(trio: KeepingTrio) -> None:
    lag_compactions(trio, trio.first)
    writes = [trio.put(b"key", BULK), trio.put(b"key", 10)]
    assert [reply.id for reply in trio.answer(trio.first, *writes)] == [write.id for write in writes]


def test_repeated_attempt_replaces_the_waiting_one(trio: KeepingTrio) -> None:
    lag_compactions(trio, trio.first)
    write = trio.put(b"key", BULK)
    replies = trio.answer(trio.first, write, structs.replace(write, id=999, retry=True))
    assert [(type(reply), reply.id) for reply in replies] == [(Rejected, write.id), (Written, 999)]


def test_oldest_writes_proceed_when_the_queue_is_full(trio: KeepingTrio, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "BULK_QUEUE_BYTES_MAX", BULK)
    lag_compactions(trio, trio.first)
    assert took_ms(trio, trio.put(b"bulk", BULK)) < SOON_MS


def test_waiting_write_is_checked_again_after_a_split(trio: KeepingTrio) -> None:
    lag_compactions(trio, trio.first)
    trio.ask(trio.first, trio.put(b"x", BULK))
    trio.split(b"m")
    trio.run(lambda: bool(trio.answers[trio.first]))
    (reply,) = trio.answers[trio.first]
    assert isinstance(reply, Rejected)
    assert (reply.reason, reply.effect) == (Reason.STALE_RANGE, EFFECT_NONE)
