"""Quotas and key counts while the halves of a split shard are counted again."""

import pytest
from msgspec import structs

from tests.core.node.quotas import VALUE, Limited, puts
from tests.core.node.three_nodes import RIGHT, SHARD
from zkv import limits
from zkv.core.formats.tables import layout_of
from zkv.core.node.quotas.uncounted_rows import UncountedRows
from zkv.core.node.stats.exact_count import ExactCount
from zkv.core.node.turn_contract import Turn
from zkv.core.protocol.quotas import TableUse, UseReply, UseReport, WhenFull
from zkv.core.shard.commands import Delete, Put
from zkv.core.shard.derived.size_sample import SizeSample
from zkv.core.shard.key_counts import CountKeys, decode_counts
from zkv.core.shard.key_layout import pack_row, row_key
from zkv.gateway.redis.model import rows as redis_rows
from zkv.ids import TableId

QUOTA = 40_000


class Splitting(Limited):
    """Writes to the left half after a split, and sums the sizes of both halves."""

    range_version = 1

    def split(self, at: bytes) -> None:
        super().split(at)
        self.range_version = self.machines[self.first].node.host.hosted[SHARD].machine.descriptor.range_version

    def batch(self, *operations):
        return structs.replace(super().batch(*operations), range_version=self.range_version)

    def _reply(self, name: str, turn: Turn) -> None:
        for report in [one for one in turn.coordinator if isinstance(one, UseReport)]:
            use = TableUse(
                TableId(1),
                sum(one.size for one in report.shards),
                sum(one.size * one.can_evict for one in report.shards),
                RIGHT,
            )
            if name == self.first:
                self.used, self.report = use.size, report
            self.machines[name].node.from_coordinator(UseReply(report.number, None, (use,)))


class Recounting(Splitting):
    """A table of 39,000 bytes after a split. Its counts stop after 20 rows while they `are_stalled`."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, when_full: WhenFull) -> None:
        monkeypatch.setattr(limits, "SIZE_SAMPLE_BYTES", 503)
        super().__init__(QUOTA, when_full)
        self.are_stalled, self.node = True, self.machines[self.first].node
        self.write(*puts(range(610, 1_000)))
        scan = ExactCount.scan
        monkeypatch.setattr(
            ExactCount, "scan", lambda count, _: 1_000 if self.are_stalled and count.rows else scan(count, 20)
        )
        self.split(b"800")

    def settled_bytes(self) -> int:
        self.pass_ms(1_500, 50)
        return 100 * len(list(self.machines[self.first].rows.scan(b"r", b"s")))


def uncounted_puts() -> list[Put]:
    return [Put(b"7%c%c" % (97 + number // 20, 97 + number % 20), VALUE) for number in range(300)]


def test_a_table_refuses_writes_during_a_count(monkeypatch: pytest.MonkeyPatch) -> None:
    trio = Recounting(monkeypatch, WhenFull.REFUSE)
    trio.settled_bytes()
    assert not trio.is_refused(*uncounted_puts())
    assert QUOTA < trio.settled_bytes() * 0.8 < trio.used < 69_000
    assert trio.is_refused(Put(b"000", VALUE))
    trio.write(*[Delete(one.key) for one in uncounted_puts()])
    assert trio.settled_bytes() == 39_000 > trio.used


def test_only_the_excess_is_evicted_during_a_count(monkeypatch: pytest.MonkeyPatch) -> None:
    trio = Recounting(monkeypatch, WhenFull.EVICT)
    assert trio.settled_bytes() == 39_000
    trio.write(*uncounted_puts())
    assert QUOTA <= trio.settled_bytes() < 1.25 * QUOTA
    assert all(led.evictor.evicted for led in trio.node.quotas.tables[TableId(1)].shards.values())
    assert trio.report.counting == (SHARD, RIGHT)
    trio.are_stalled = False
    assert QUOTA - 100 <= trio.settled_bytes() == trio.used <= QUOTA


def test_the_bound_leaves_out_what_can_be_garbage(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "SIZE_SAMPLE_BYTES", 101)
    sample, head = SizeSample(), redis_rows.metadata_key(b"key")
    page = redis_rows.page_key(redis_rows.pages_prefix(head, bytes(8)), 0, 0, 0)
    for key, value in ((head, redis_rows.encode_marker(5)), (page, VALUE)):
        sample.update({}, row_key(1, key), pack_row(1, value))
    bounds = [UncountedRows(sample, layout_of(name), b"").bytes_min for name in ("redis-0", "other")]
    assert bounds == [0, sample.size]


def test_requests_for_key_counts_advance_the_count_without_a_budget(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "COUNTED_ROWS", 10)
    trio = Splitting(0, WhenFull.REFUSE, "redis-0")
    keys = sorted(redis_rows.metadata_key(b"%d" % number) for number in range(200))
    trio.write(*[Put(key, redis_rows.encode_string(b"v")) for key in keys])
    monkeypatch.setattr(trio.machines[trio.first].node.host.budget, "allows", lambda now_ms: False)
    trio.split(keys[100])
    request, deleted = CountKeys(1, SHARD, trio.range_version, 100, False, b"", b"", b"", 1, False), 0
    while not (page := trio.answer(trio.first, request)[0]).rows:
        trio.write(Delete(keys[deleted]), Delete(keys[99 - deleted]))  # one is counted, and one is not
        deleted += 1
    assert (deleted, decode_counts(page.rows[0][2]).keys) == (9, 82)
