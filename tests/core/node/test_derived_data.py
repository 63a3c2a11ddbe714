"""Counts and the expiry index are stored, so that a node does not read its rows again."""

from collections.abc import Iterator

import pytest
from msgspec import structs

from tests.core.node.requests import write
from tests.core.node.shard_clocks import batch, transfer_to
from tests.core.node.three_nodes import NAMES, RIGHT, SHARD, Trio
from zkv import limits
from zkv.core.multiraft.work_budget import WorkBudget
from zkv.core.node.stats.replica_counts import Size, counts_of
from zkv.core.prometheus import Metrics, add_statuses
from zkv.core.protocol.quotas import Quota, Quotas, UseReply, WhenFull
from zkv.core.shard.atomic_batch import ExtendTtl, PutWithTtl
from zkv.core.shard.commands import Delete, Put, Written
from zkv.core.shard.derived.size_sample import SizeSample
from zkv.core.shard.key_layout import row_key
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.ids import ShardId
from zkv.lab.sim.checkers.derived_data import derived_errors
from zkv.lab.sim.environment.old_format import remove_derived_data

KEYS = [b"%05d" % number for number in range(600)]
ROW_BYTES = 5 + 9 + 100
PUTS = [Put(key, bytes(100)) for key in KEYS]


class Nodes(Trio):
    """Three nodes, with short ways to write and to look at their derived data."""

    sequence = 1

    def write(self, *operations) -> None:
        make = write if all(type(one) in (Put, Delete) for one in operations) else batch
        version = self.machine(self.leader()).descriptor.range_version
        (reply,) = self.answer(self.leader(), structs.replace(make(self.sequence, *operations), range_version=version))
        assert isinstance(reply, Written)
        self.sequence += len(operations)

    def rest(self) -> None:
        self.pass_ms(3_000, step_ms=50)
        assert [error for one in self.machines.values() for error in derived_errors(one.node)] == []

    def restart(self) -> None:
        for name, one in self.machines.items():
            one.rows.flush()
            self.crash(name)

    def machine(self, name: str, shard: ShardId = SHARD) -> ShardStateMachine:
        return self.machines[name].node.host.hosted[shard].machine

    def size(self, shard: ShardId = SHARD) -> Size:
        (size,) = {counts_of(self.machine(name, shard)).size() for name in NAMES}
        return size

    def used(self, kind: str) -> int:
        return sum(one.node.host.budget.used[kind] for one in self.machines.values())

    def stored(self, kind: bytes) -> set[int]:
        return {len(list(one.rows.scan(kind, kind + b"\xff"))) for one in self.machines.values()}


@pytest.fixture
def large(monkeypatch: pytest.MonkeyPatch) -> Nodes:
    """Nodes on which some hundred rows are a large shard."""
    monkeypatch.setattr(limits, "SIZE_SAMPLE_BYTES", 1_009)
    monkeypatch.setattr(limits, "SMALL_SHARD_SAMPLES", 8)
    return Nodes()


@pytest.mark.parametrize(("rows", "value_bytes"), [(100_000, 1_000), (2_000, 50_000), (100, 1_000_000)])
def test_estimate_of_100_mb_is_within_a_tenth(rows: int, value_bytes: int) -> None:
    sample, stored = SizeSample(), bytes(value_bytes)
    for number in range(rows):
        sample.update({}, row_key(1, b"user:%d" % number), stored)
    assert (sample.rows, sample.size) == pytest.approx((rows, 10**8), rel=0.1)


def test_small_shard_stays_exact_without_another_count() -> None:
    nodes = Nodes()
    nodes.write(*PUTS)
    nodes.rest()
    nodes.restart()
    nodes.write(Delete(KEYS[0]), Put(KEYS[1], b""))
    nodes.rest()
    assert (nodes.size(), nodes.used("counts")) == (Size(599, 599 * ROW_BYTES - 100, False), 0)


def test_small_shard_is_counted_again_after_many_writes() -> None:
    nodes = Nodes()
    nodes.rest()
    nodes.write(*PUTS[:300])
    nodes.write(*PUTS[300:])
    assert counts_of(nodes.machine(nodes.leader())).size().is_estimate
    nodes.rest()
    assert nodes.size() == Size(600, 600 * ROW_BYTES, False)


def test_estimate_survives_restarts_and_splits_without_a_count(large: Nodes) -> None:
    large.write(*PUTS)
    large.rest()
    whole = large.size()
    assert (whole.size, whole.is_estimate) == (pytest.approx(600 * ROW_BYTES, rel=0.15), True)
    large.restart()
    large.write(*PUTS)
    large.split(KEYS[200])
    large.rest()
    assert (large.size().size + large.size(RIGHT).size, large.used("counts")) == (whole.size, 0)
    assert int(counts_of(large.machine("n1", RIGHT)).spread().middle()) == pytest.approx(400, abs=40)


def test_put_into_a_large_shard_reads_no_row(large: Nodes, monkeypatch: pytest.MonkeyPatch) -> None:
    large.write(*PUTS)
    large.rest()
    rows, read = large.machines["n1"].rows, list[bytes]()
    monkeypatch.setattr(rows, "get", lambda key, get=rows.get: read.append(key) or get(key))
    large.write(*[Put(key, b"") for key in KEYS])
    large.rest()
    assert read == []


def test_size_for_a_quota_is_exact_after_a_restart_and_for_a_new_leader(large: Nodes) -> None:
    large.write(*PUTS)
    for one in large.machines.values():
        one.node.from_coordinator(UseReply(0, quotas=Quotas(1, (Quota("default", 10**9, WhenFull.REFUSE),)), tables=()))
    large.rest()
    large.restart()
    large.write(*[Delete(key) for key in KEYS[:100]])
    leader = large.others(large.leader())[0]
    transfer_to(large, leader)
    large.rest()
    (table,) = large.machines[leader].node.quotas.tables.values()
    assert ([use.size for use in table.report(0)], large.used("counts")) == ([500 * ROW_BYTES], 0)


def test_entries_of_renewed_replaced_and_deleted_rows_do_not_pile_up() -> None:
    nodes = Nodes()
    for number in range(10):
        nodes.write(*[PutWithTtl(key, b"", 5_000) for key in (b"renewed", b"replaced", b"%d" % number)])
        nodes.write(ExtendTtl(b"renewed", 60_000))
        nodes.write(Put(b"replaced", b""), Delete(b"%d" % number))
    nodes.rest()
    assert nodes.stored(b"et") == {2}
    nodes.rest()
    assert (nodes.stored(b"et"), nodes.stored(b"r")) == ({1}, {2})


def test_both_halves_of_a_split_delete_their_expired_rows(large: Nodes) -> None:
    large.write(*[PutWithTtl(key, b"", 5_000) for key in KEYS])
    large.split(KEYS[200])
    large.rest()
    assert large.stored(b"et") == {600}
    large.rest()
    assert large.stored(b"e") == large.stored(b"r") == {0}


def test_new_leader_does_not_pass_the_deleted_entries(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "SCAN_TOMBSTONES", 10)
    nodes = Nodes()
    nodes.write(*[PutWithTtl(key, b"", 500) for key in KEYS[:50]], PutWithTtl(b"late", b"", 1_000))
    nodes.pass_ms(100)
    leader = nodes.others(nodes.leader())[0]
    rows, passed = nodes.machines[leader].rows, list[bytes]()
    deleted, scan = [key for key, _ in rows.scan(b"et", b"eu")][:50], rows.scan
    nodes.write(ExtendTtl(b"late", 5_000))
    nodes.rest()

    def counting_scan(start: bytes, end: bytes, **how: bool) -> Iterator[tuple[bytes, bytes]]:
        passed.extend(key for key in deleted if start <= key < end)
        return scan(start, end, **how)

    monkeypatch.setattr(rows, "scan", counting_scan)
    transfer_to(nodes, leader)
    nodes.rest()
    assert (len(deleted), passed, nodes.stored(b"r")) == (50, [], {0})


def test_backfill_continues_after_a_restart_and_a_split(large: Nodes, monkeypatch: pytest.MonkeyPatch) -> None:
    large.write(*[PutWithTtl(key, b"", 60_000) for key in KEYS])
    monkeypatch.setattr(limits, "BACKGROUND_ROWS", 1)
    monkeypatch.setattr(limits, "BACKGROUND_UNITS_PER_MS", 1)
    large.pass_ms(200)
    for one in large.machines.values():
        remove_derived_data(one.rows)
    large.restart()
    large.write(Delete(KEYS[0]), Delete(KEYS[-1]))
    large.split(KEYS[500])
    large.run(lambda: large.used("backfill") > 3 * 11 * 300, step_ms=20)
    assert large.size() == Size()
    large.restart()
    monkeypatch.setattr(limits, "BACKGROUND_ROWS", 100)
    large.rest()
    assert large.used("backfill") < 3 * 400
    assert large.size().rows == pytest.approx(500, rel=0.2)


@pytest.mark.parametrize(("urgent_units", "steps"), [(0, 100), (10_000, 10)])
def test_budget_limits_work_and_never_stops_it(urgent_units: int, steps: int) -> None:
    budget, metrics = WorkBudget(), Metrics()
    for now_ms in range(1_000):
        budget.spend("eviction", urgent_units, now_ms)
        while budget.allows(now_ms):
            budget.spend("backfill", 500, now_ms)
    assert budget.used["backfill"] / 500 == pytest.approx(steps, abs=max(steps / 10, 1))
    add_statuses(metrics, {"n1": {"background_work": budget.used}})
    assert f'zkv_background_work_total{{process="n1",kind="backfill"}} {budget.used["backfill"]}' in metrics.text()
