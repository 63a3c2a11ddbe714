"""A large MongoDB command is parsed with pauses, in which other clients are answered."""

import pytest

from tests.gateway.connections.clients import PING, PONG, MemoryGateway, command, documents, settle, until
from tests.gateway.connections.loops import in_loop
from tests.gateway.mongo.frames import message, section, sequence
from zkv.documents.store.layout import bson_pieces
from zkv.gateway import limits
from zkv.gateway.mongo.frames import has_large_body

LARGE = command(ping=1, comment=[{}] * 1_000)


@pytest.fixture(autouse=True)
def _small_pieces(monkeypatch):
    monkeypatch.setattr(bson_pieces, "WHOLE_BYTES_MAX", 1_000)
    monkeypatch.setattr(bson_pieces, "PIECE_BYTES", 100)
    monkeypatch.setattr("zkv.documents.limits.SLICE_STEPS", 0)
    monkeypatch.setattr("zkv.gateway.mongo.connection._MEASURED_BYTES", 1_000)


@in_loop
async def test_others_are_answered_and_replies_keep_their_order():
    gateway = MemoryGateway()
    large, other = gateway.connect("mongo"), gateway.connect("mongo")
    await large.send(LARGE + command(nothing=1))
    await other.send(PING["mongo"])
    assert (PONG["mongo"] in other.written, large.written) == (True, b"")
    await until(lambda: len(documents(large.written)) == 2)
    assert [reply["ok"] for reply in documents(large.written)] == [1, 0]


@in_loop
async def test_objects_of_all_slices_count(monkeypatch):
    monkeypatch.setattr(limits, "CONNECTION_BYTES_MAX", 3 * len(LARGE))
    client = MemoryGateway().connect("mongo")
    await client.send(LARGE)
    await until(lambda: client.written)
    assert documents(client.written)[0]["code"] == 146


@in_loop
async def test_connection_that_is_closed_while_it_waits_ends():
    gateway = MemoryGateway()
    first, second, third = (gateway.connect("mongo") for _ in range(3))
    for client in (first, second, third):
        await client.send(LARGE)
    second.connection.abort()
    await until(lambda: third.written)
    await settle()
    assert [PONG["mongo"] in client.written for client in (first, second, third)] == [True, False, True]
    assert gateway.connections.held_bytes == 0


def test_documents_beside_the_body_do_not_count():
    beside = sequence(b"documents", [section({"text": "x" * 2_000})[1:]])
    small, large = section({"insert": "c"}), section({"insert": "c" * 2_000})
    frames = [message(small, beside), message(beside, small), message(large, beside), message(beside, large)]
    assert [has_large_body(frame, len(frame)) for frame in frames] == [False, False, True, True]
