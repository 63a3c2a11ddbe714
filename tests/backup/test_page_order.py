"""Which rows of a Redis database wait for the second read of a restore."""

import msgspec
import pytest

from zkv.backup.format import ArchivedRow, LargePart, Rows
from zkv.backup.page_order import PageOrder
from zkv.gateway.redis.model import rows as r

pytestmark = pytest.mark.promise("page-order")

HEAD, GENERATION = r.metadata_key(b"a"), b"12345678"
PREFIX = r.pages_prefix(HEAD, GENERATION)
PAGE, OWNER = ArchivedRow(r.page_key(PREFIX, 0, 0, 1), b"page", 1, 0), ArchivedRow(PREFIX, r.metadata_key(b"b"), 1, 0)
NOTHING = Rows(0, ())


def head(key: bytes, generation: bytes) -> ArchivedRow:
    row = ArchivedRow(key, b"l" + bytes(8) + msgspec.msgpack.encode((generation, [], None)), 1, 0)
    assert r.pages_prefix_of(row.key, row.value) == PREFIX
    return row


def test_pages_after_their_head_need_no_second_read() -> None:
    order, piece = PageOrder(), Rows(0, (head(HEAD, GENERATION), PAGE))
    assert (order.split("redis-1", piece), order.has_late) == ((piece, NOTHING), False)
    assert order.split("orders", Rows(0, (PAGE,))) == (Rows(0, (PAGE,)), NOTHING)
    assert order.split("redis-2", Rows(0, (PAGE,))) == (NOTHING, Rows(0, (PAGE,)))


def test_pages_before_their_head_are_late() -> None:
    order, own, part = PageOrder(), head(HEAD, GENERATION), LargePart(0, PAGE, 0, 4)
    assert order.split("redis-1", part) == (NOTHING, part)
    assert (order.split("redis-1", Rows(0, (PAGE, own))), order.has_late) == ((Rows(0, (own,)), Rows(0, (PAGE,))), True)


def test_pages_of_a_renamed_key_follow_its_owner_row() -> None:
    order, renamed = PageOrder(), head(OWNER.value, r.generation_at(PREFIX, OWNER.value))
    assert order.split("redis-1", Rows(0, (renamed, OWNER, PAGE))) == (Rows(0, (renamed,)), Rows(0, (PAGE,)))
    assert order.owners == {"redis-1": [OWNER]}
