"""The metadata rows of a Redis database without their values, from nodes of this protocol and of the one before."""

import pytest

from tests.core.node.requests import write
from tests.core.node.three_nodes import SHARD, Trio
from zkv import limits
from zkv.core.shard.commands import Page, Put, Values
from zkv.core.shard.garbage_scan import ScanGarbage, pop_summary
from zkv.core.shard.key_layout import unpack_row
from zkv.core.shard.key_reads import ReadKeys, ScanKeys
from zkv.ids import NodeId

STRING = b"s" + bytes(8)
ROWS = {
    b"0001/ha": STRING + bytes(5_000),
    **{b"0001/p%08d" % number: bytes(4_000) for number in range(20)},
    b"0001/v": b"events",
    b"0002/hb": STRING + b"short",
    b"0002/hc": STRING,
}


@pytest.fixture
def trio() -> Trio:
    trio = Trio()
    trio.answer(trio.leader(), write(1, *[Put(key, value) for key, value in ROWS.items()]))
    return trio


def scanned(trio: Trio, node: NodeId, limit: int, enough: int = 0, reverse: bool = False) -> list[tuple[bytes, object]]:
    (page,) = trio.answer(node, ScanKeys(9, SHARD, 1, 500, False, b"", b"", b"", limit, reverse, enough))
    assert isinstance(page, Page)
    return [(key, value) for key, _, value in page.rows]


def test_a_scan_of_keys_reads_one_page_of_a_slot_and_returns_no_values(
    trio: Trio, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("zkv.limits.SCAN_PAGE_BYTES_MAX", 10_000)
    assert scanned(trio, trio.leader(), 2) == [(b"0001/ha", STRING), (b"0002/hb", STRING)]
    assert scanned(trio, trio.leader(), 1, reverse=True) == [(b"0002/hc", STRING)]


@pytest.mark.parametrize(
    ("limit", "enough", "count"), [(9, 0, 5), (9, 1, 2), (9, 2, 4), (9, 3, 4), (9, 4, 5), (3, 2, 3)]
)
def test_a_page_with_enough_keys_ends_where_a_slot_begins(trio: Trio, limit: int, enough: int, count: int) -> None:
    trio.answer(trio.leader(), write(100, Put(b"0003/hd", STRING), Put(b"0003/he", STRING)))
    assert len(scanned(trio, trio.leader(), limit, enough)) == count


def test_a_forwarded_scan_asks_only_for_keys(trio: Trio) -> None:
    leader = trio.leader()
    trio.pass_ms(1_000)
    assert scanned(trio, trio.others(leader)[0], 1, enough=1) == [(b"0001/ha", STRING)]


def test_a_read_of_keys_cuts_only_strings(trio: Trio):
    leader, others = trio.leader(), {b"0001/hl": b"l" + bytes(50), b"0001/ps": STRING + b"a page"}
    trio.answer(leader, write(100, *[Put(key, row) for key, row in others.items()]))
    trio.pass_ms(1_000)
    (reply,) = trio.answer(trio.others(leader)[0], ReadKeys(9, SHARD, 1, 500, False, (b"0001/ha", b"0001/hx", *others)))
    assert isinstance(reply, Values)
    assert [row and unpack_row(row).value for row in reply.rows] == [STRING, None, *others.values()]


def test_a_forwarded_scan_asks_only_for_garbage(trio: Trio) -> None:
    leader = trio.leader()
    trio.pass_ms(1_000)
    (page,) = trio.answer(trio.others(leader)[0], ScanGarbage(9, SHARD, 1, 500, False, b"", b"", b"", 99, False, 1))
    rows, pages = list(page.rows), {key: b"" for key in ROWS if b"/p" in key}
    assert pop_summary(rows).counter is not None
    assert {key: value for key, _, value in rows} == pages


def test_strings_that_are_not_sent_count_only_as_read_in_a_turn(trio: Trio, monkeypatch):
    monkeypatch.setattr(limits, "REPLY_BYTES_PER_TURN_MAX", 4_500)
    monkeypatch.setattr(limits, "READ_BYTES_PER_TURN", 12_000)
    reads = [ReadKeys(number, SHARD, 1, 500, False, (b"0001/ha",)) for number in range(10, 15)]
    leader = trio.leader()
    trio.answers[leader].clear()
    trio.queue(leader, *reads)
    for count in (3, 5):
        trio.turn()
        assert list(map(type, trio.answers[leader])) == [Values] * count
