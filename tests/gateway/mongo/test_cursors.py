import pytest

from zkv.documents.errors import Code, DocumentError
from zkv.gateway.mongo import limits
from zkv.gateway.mongo.cursors import Cursors, OpenCursor
from zkv.gateway.mongo.limits import CURSOR_IDLE_S


def refusal(call):
    with pytest.raises(DocumentError) as caught:
        call()
    return caught.value.code


def test_a_cursor_ends_after_its_idle_time():
    now = 0.0
    cursors = Cursors(lambda: now)
    old, lasting = (
        cursors.add(OpenCursor("", "shop.people", b"", never_expires=never_expires)) for never_expires in (False, True)
    )
    now = CURSOR_IDLE_S / 2
    used = cursors.add(OpenCursor("", "shop.people", b""))
    now = CURSOR_IDLE_S + 1
    assert refusal(lambda: cursors.take(old, "shop.people")) == Code.CursorNotFound
    assert cursors.take(used, "shop.people").namespace == "shop.people"
    assert cursors.take(lasting, "shop.people").never_expires


def test_a_cursor_is_read_by_one_request_at_a_time():
    cursors = Cursors()
    cursor_id = cursors.add(OpenCursor("", "shop.people", b"session"))
    assert refusal(lambda: cursors.take(cursor_id, "shop.orders")) == Code.Unauthorized
    cursor = cursors.take(cursor_id, "shop.people")
    assert refusal(lambda: cursors.take(cursor_id, "shop.people")) == Code.CursorNotFound
    cursors.put_back(cursor_id, cursor)
    cursors.delete_of([b"session"])
    assert len(cursors) == 0


def test_the_number_of_cursors_is_bounded(monkeypatch):
    monkeypatch.setattr(limits, "CURSORS_MAX", 2)
    cursors = Cursors()
    for _ in range(2):
        cursors.add(OpenCursor("", "shop.people", b""))
    assert refusal(lambda: cursors.add(OpenCursor("", "shop.people", b""))) == Code.ExceededMemoryLimit
