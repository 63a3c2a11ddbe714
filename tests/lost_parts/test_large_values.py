"""A large value is deleted if it lacks a piece, wherever its header lies."""

import pytest

from tests.documents.store.memory import MemoryStore
from tests.lost_parts.ranges import table_named
from zkv.core.client.request import PIECE
from zkv.core.shard.large_values.messages import LargeValue
from zkv.core.shard.large_values.rows import piece_key, upload_key
from zkv.lost_parts.large_values import delete_incomplete_values
from zkv.lost_parts.losses import Loss, has_key

pytestmark = pytest.mark.rule(85)

APPENDED = [b"log" + number.to_bytes(8) for number in (5, 2**60)]
VALUES = {
    key: LargeValue(upload, 3, 1, b"", is_appended=key in APPENDED)
    for upload, key in enumerate([b"a", b"a\0", b"ab", b"b" * 4_096, *APPENDED, b"z"], 1)
}
PIECES = {
    key: [piece_key(upload_key(key, one), one.upload, place) for place in range(3)] for key, one in VALUES.items()
}


def store_after(loss):
    store = MemoryStore()
    store.has_table = True
    for key, value in VALUES.items():
        store.store(key, None if has_key([loss], key) else (1, value))
        if not any(has_key([loss], piece) for piece in PIECES[key]):
            store.pieces[upload_key(key, value), value.upload] = [b"x"] * 3
    return store


@pytest.mark.parametrize("length", [1, 2, 7])
def test_exactly_the_values_with_a_lost_piece_are_deleted(length):
    keys = [b"", *sorted([*VALUES, *[piece for pieces in PIECES.values() for piece in pieces]]), b""]
    for before, after in zip(keys, keys[length + 1 :], strict=False):
        loss, deleted = Loss(1, before + b"\0", after), []
        store = store_after(loss)
        broken = [key for key in store.keys if any(has_key([loss], piece) for piece in PIECES[key])]
        whole = [key for key in store.keys if key not in broken]
        store.run(delete_incomplete_values(table_named("files"), loss, deleted.append))
        assert (deleted, store.keys) == (broken, whole)


def test_a_value_that_a_client_has_replaced_stays():
    loss, deleted = Loss(1, b"z\0", b""), []
    store = store_after(loss)
    store.before = lambda request: request.kind == PIECE and store.store(b"z", (2, b"new"))
    store.run(delete_incomplete_values(table_named("files"), loss, deleted.append))
    assert (deleted, store.rows[b"z"]) == ([], (2, b"new"))
