"""Rows with TTLs travel as one batch for each shard, which a split may divide (rule 29)."""

from collections.abc import Callable

import pytest

from tests.core.client.fake_cluster import FakeCluster
from tests.core.client.large_commits import TABLE, Site
from zkv.core.client import admin
from zkv.core.client import operations as ops
from zkv.core.client.request import WRITE, SharedBatch
from zkv.core.shard.atomic_batch import AtomicGroup
from zkv.core.shard.commands import ABOVE_QUOTA, Reason, Rejected, Written
from zkv.core.shard.grants.reservations import RESERVED

VALUES = {b"%d" % number: b"v" for number in range(60)}
ROWS = {b"%c%d" % (letter, number): (b"v", number * 600_000) for letter in b"ac" for number in range(1, 9)}


@pytest.mark.slow
@pytest.mark.interpreted
def test_batch_whose_reply_is_lost_before_a_split_is_applied_once(monkeypatch: pytest.MonkeyPatch) -> None:
    site, results, lost = Site(), [], []
    receive = site.writer.router.receive

    def lose_results(address, message, *rest):
        written = [reply for reply in getattr(message, "replies", ()) if isinstance(reply, Written)]
        return lost.extend(written) if written else receive(address, message, *rest)

    with monkeypatch.context() as patch:
        patch.setattr(site.writer.router, "receive", lose_results)
        site.writer.send_admin(ops.mput_with_ttls(ROWS, table=TABLE), 15_000, results.append)
        site.until(lambda: lost)
        assert not isinstance(site.ask(admin.split_table(TABLE, b"b")), Exception)
    site.until(lambda: results)
    assert results == [dict(zip(ROWS, lost[0].results, strict=True))]
    for key, (_, ttl_ms) in ROWS.items():
        entry = site.ask(ops.get_entry(key, table=TABLE))
        assert (entry.version, entry.ttl_s) == (results[0][key], pytest.approx(ttl_ms / 1_000, abs=60))


def refusing(reason: Reason, detail: str, is_refused: Callable[[set[bytes]], bool]) -> FakeCluster:
    """A cluster whose shards refuse a request group by its keys, and give each other put the version 7."""

    def answer(address: str, group: AtomicGroup) -> Rejected | Written:
        if is_refused({put.key for put in group.operations}):
            return Rejected(group.id, reason, 0, detail, 10)
        return Written(group.id, (7,) * len(group.operations), committed=True, holders=())

    cluster = FakeCluster()
    cluster.fault = answer
    return cluster


def test_mput_with_a_ttl_is_one_batch_for_each_shard() -> None:
    cluster = refusing(Reason.TOO_LARGE, "", lambda keys: False)
    assert [*cluster.result(ops.mput(VALUES, ttl_s=5)).items()] == [(key, 7) for key in VALUES]
    shards = [group.shard for _, group in cluster.groups(AtomicGroup) for _ in group.batches]
    assert len(shards) == len({*shards}) > 0


def test_batch_that_is_too_large_is_cut() -> None:
    cluster = refusing(Reason.TOO_LARGE, "", lambda keys: len(keys) > 2)
    assert cluster.result(ops.mput(VALUES, ttl_s=5)) == dict.fromkeys(VALUES, 7)


@pytest.mark.parametrize(("reason", "detail"), [(Reason.DISK_FULL, ABOVE_QUOTA), (Reason.OVERLOADED, RESERVED)])
def test_refused_row_fails_alone(reason: Reason, detail: str) -> None:
    error = refusing(reason, detail, lambda keys: b"9" in keys).result(ops.mput(VALUES, ttl_s=5))
    assert [key for key, result in error.results.items() if result != 7] == [b"9"]


def test_full_table_weighs_each_row_only_twice() -> None:
    cluster = refusing(Reason.DISK_FULL, ABOVE_QUOTA, lambda keys: True)
    assert 7 not in cluster.result(ops.mput(VALUES, ttl_s=5)).results.values()
    assert sum([len(group.operations) for _, group in cluster.groups(AtomicGroup)]) == 2 * len(VALUES)


def test_shared_batch_reports_the_other_rows_while_one_waits() -> None:
    cluster, plain = refusing(Reason.OVERLOADED, RESERVED, lambda keys: b"9" in keys), ops.mput(VALUES)
    batch, reported = SharedBatch(WRITE, plain.table, plain.level, plain.items, plain.convert, 1, single=False), {}
    batch.on_progress = lambda: reported.update(batch.results)
    call = cluster.ask(batch)
    cluster.run(for_ms=1_000)
    assert (call.done, VALUES.keys() - reported.keys()) == (False, {b"9"})
