"""A node counts, skips and selects the keys of a range in bounded steps."""

import random
from collections.abc import Iterator

import pytest

from tests.core.node.requests import write
from tests.core.node.three_nodes import SHARD, Trio
from zkv.core.client.key_tallies import Tally, tally_of
from zkv.core.shard.commands import Page, Put, ScanGroup
from zkv.core.shard.key_tallies import TallyKeys

pytestmark = pytest.mark.rule(116)

STRING = b"s" + bytes(8)
NAMES = [b"%04x/hname%d" % (number // 3, number) for number in range(30)]
PAGES = [b"0002/p%08d" % number for number in range(20)]
KEYS = sorted([*NAMES, *PAGES, b"0003/v name1"])


@pytest.fixture(scope="module")
def trio() -> Trio:
    return filled()


def filled() -> Trio:
    trio = Trio()
    trio.answer(trio.leader(), write(1, *[Put(key, STRING + bytes(100)) for key in KEYS]))
    trio.pass_ms(1_000)
    return trio


def step(trio: Trio, span=(b"", b""), most=99, part=None, *, limit=99, reverse=False, node=None) -> Tally:
    group = TallyKeys(9, SHARD, 1, 500, False, *span, b"", min(limit, most), reverse, most, part, False)
    (page,) = trio.answer(node or trio.leader(), group)
    assert isinstance(page, Page)
    return tally_of(page.rows, page.resume if page.more else None, part)


def steps(trio: Trio, start: bytes, end: bytes, *, reverse: bool = False, **options) -> Iterator[Tally]:
    while True:
        yield (tally := step(trio, (start, end), reverse=reverse, **options))
        if tally.position is None:
            return
        start, end = (start, tally.position) if reverse else (tally.position, end)


def test_steps_of_any_size_pass_each_key_once(trio: Trio, monkeypatch: pytest.MonkeyPatch) -> None:
    draw = random.Random(1)
    for _ in range(60):
        monkeypatch.setattr("zkv.limits.SCAN_PAGE_BYTES_MAX", draw.choice([50, 700, 10**6]))
        (start, end), most, reverse = sorted(draw.sample(KEYS, 2)), draw.randint(1, 60), draw.random() < 0.5
        inside = [key for key in KEYS if start <= key < end]
        counts = [one.passed for one in steps(trio, start, end, most=most, reverse=reverse)]
        assert (sum(counts), max(counts) <= most) == (len(inside), True)
        part, limit = draw.choice([b"/h", b"name1", b"9"]), draw.randint(1, 5)
        found = [one.rows for one in steps(trio, start, end, most=most, part=part, limit=limit)]
        assert max(map(len, found)) <= limit
        assert [row for rows in found for row in rows] == [
            (key, 0, STRING) for key in inside if key in NAMES and part in key
        ]


def test_a_skip_ends_exactly_after_its_keys(trio: Trio) -> None:
    assert step(trio, most=4).position == KEYS[3] + b"\0"
    assert step(trio, most=4, reverse=True).position == KEYS[-4]


def test_a_step_reads_no_more_bytes_than_a_page(trio: Trio, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("zkv.limits.SCAN_PAGE_BYTES_MAX", 500)
    assert step(trio).passed == 4


def test_a_selection_leaps_over_the_pages_of_collections(trio: Trio) -> None:
    assert step(trio, part=b"x")[::3] == (len(KEYS) - len(PAGES), None)


def test_a_tally_counts_as_a_scan_in_the_statistics_and_in_the_turn(trio: Trio) -> None:
    reads = trio.machines[trio.leader()].node.service.reads
    served, work = reads.served, reads._sampler.counts.get(SHARD, 0)
    trio.ask(trio.leader(), TallyKeys(9, SHARD, 1, 500, False, b"", b"", b"", 1, False, 40, None, False))
    assert (reads.served - served, reads._sampler.counts[SHARD] - work) == (1, 1 + 40 // 4)
    assert sum(reads._queued.sent.values()) > 40 * 100
    trio.pass_ms(10)


def test_a_changed_row_changes_the_outcome() -> None:
    trio = filled()
    before = step(trio)
    trio.answer(trio.leader(), write(100, Put(KEYS[0], b"")))
    after = step(trio)
    assert (after.passed, after.newest > before.newest) == (before.passed, True)


def test_ordinary_page_of_an_older_forwarding_node_counts_as_a_shorter_step() -> None:
    trio = filled()
    (page,) = trio.answer(trio.leader(), ScanGroup(9, SHARD, 1, 500, False, b"", b"", b"", 2, False))
    assert tally_of(page.rows, page.resume, None) == step(trio, most=2)
