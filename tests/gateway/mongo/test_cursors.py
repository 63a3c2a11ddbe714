import asyncio

import pytest

from zkv.documents.errors import Code, DocumentError
from zkv.gateway.mongo.cursors import Cursors, OpenCursor
from zkv.gateway.mongo.limits import CURSOR_IDLE_S
from zkv.gateway.mongo.owners_and_user_shares import memory_shares, owner_of

OWNER = owner_of(None, "client")


def refusal(call):
    with pytest.raises(DocumentError) as caught:
        call()
    return caught.value.code


def add(cursors, **options):
    cursor_id = cursors.add(OpenCursor("", "shop.people", OWNER, b"session", **options))
    asyncio.run(cursors.put_back(cursor_id))
    return cursor_id


def test_a_cursor_ends_after_its_idle_time():
    now = 0.0
    cursors = Cursors(memory_shares(), lambda: now)
    old, lasting = add(cursors), add(cursors, never_expires=True)
    now = CURSOR_IDLE_S / 2
    used = add(cursors)
    now = CURSOR_IDLE_S + 1
    assert refusal(lambda: cursors.take(old, "shop.people", OWNER)) == Code.CursorNotFound
    assert cursors.take(used, "shop.people", OWNER).namespace == "shop.people"
    assert cursors.take(lasting, "shop.people", OWNER).never_expires


def test_a_cursor_is_read_by_one_request_at_a_time():
    memory = memory_shares()
    cursors = Cursors(memory)
    cursor_id = add(cursors)
    assert refusal(lambda: cursors.take(cursor_id, "shop.orders", OWNER)) == Code.Unauthorized
    cursors.take(cursor_id, "shop.people", OWNER)
    assert refusal(lambda: cursors.take(cursor_id, "shop.people", OWNER)) == Code.CursorNotFound
    cursors.delete_of(lambda _, session: session == b"session")
    asyncio.run(cursors.put_back(cursor_id))
    assert (len(cursors), memory.total) == (0, 0)
