"""The page of a scan can have the TTLs of its rows."""

from tests.core.node.shard_clocks import batch
from tests.core.node.three_nodes import SHARD, Trio
from zkv.core.shard.atomic_batch import PutWithTtl
from zkv.core.shard.commands import Page, Put
from zkv.core.shard.ttl_scan import NO_TTL, PageWithTtls, ScanWithTtls


def scan(trio: Trio, node: str, end: bytes = b"") -> Page:
    (page,) = trio.answer(node, ScanWithTtls(9, SHARD, 1, 5_000, False, b"", end, b"", 10, False))
    assert isinstance(page, Page)
    return page


def test_a_page_has_the_remaining_time_of_each_row() -> None:
    trio = Trio()
    leader = trio.leader()
    trio.answer(leader, batch(1, Put(b"a", b""), PutWithTtl(b"b", b"", 100), PutWithTtl(b"c", b"", 60_000)))
    trio.pass_ms(1_000)
    page, first = scan(trio, trio.others(leader)[0]), scan(trio, leader, b"b")
    assert isinstance(page, PageWithTtls)
    assert isinstance(first, PageWithTtls)
    assert ([row[0] for row in page.rows], page.ttls_ms[0], first.ttls_ms) == ([b"a", b"c"], NO_TTL, ())
    assert 58_000 < page.ttls_ms[1] <= 59_000
