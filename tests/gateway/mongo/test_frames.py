import struct
import subprocess
import sys

import bson
import pytest

from tests.gateway.mongo.frames import message, section, sequence
from zkv.documents.errors import Code
from zkv.errors import BadFrame
from zkv.gateway.mongo import frames
from zkv.gateway.mongo.limits import MESSAGE_BYTES_MAX
from zkv.gateway.mongo.raw_replies import cursor_reply

DOCUMENTS = [bson.encode({"_id": number, "text": "x" * number}) for number in range(3)]


def test_documents_of_a_sequence_stay_as_they_were_sent():
    insert = section({"insert": "people", "$db": "shop"})
    for sections in ([insert, sequence(b"documents", DOCUMENTS)], [sequence(b"documents", DOCUMENTS), insert]):
        request = frames.parse_request(message(*sections))
        assert (request.id, request.name, request.body["$db"]) == (7, "insert", "shop")
        assert request.sequences == {"documents": DOCUMENTS}


def test_documents_in_the_body_of_an_insert_stay_as_they_were_sent():
    body = {"insert": "people", "documents": [bson.decode(document) for document in DOCUMENTS], "$db": "shop"}
    request = frames.parse_request(message(section(body)))
    assert request.sequences == {"documents": DOCUMENTS}
    assert "documents" not in request.body


@pytest.mark.parametrize("size", [4_000, 4_100, 100_000])
def test_large_documents_in_the_body_of_an_insert_are_bytes(size):
    document = {"_id": 1, "text": "x" * size}
    request = frames.parse_request(message(section({"insert": "people", "documents": [document], "$db": "shop"})))
    assert [(type(one), one) for one in request.sequences["documents"]] == [(bytes, bson.encode(document))]


def test_a_checksum_is_no_section_and_an_unacknowledged_write_has_no_reply():
    flags = frames.CHECKSUM_PRESENT | frames.MORE_TO_COME
    request = frames.parse_request(message(section({"ping": 1, "$db": "x"}), flags=flags, trailer=b"\1\2\3\4"))
    assert request.name == "ping"
    assert not request.wants_reply


def test_the_oldest_form_of_a_command():
    query = struct.pack("<I", 0) + b"admin.$cmd\0" + struct.pack("<ii", 0, -1) + bson.encode({"isMaster": 1})
    frame = frames.HEADER.pack(len(query) + 16, 3, 0, frames.OP_QUERY) + query
    request = frames.parse_request(frame)
    assert (request.name, request.body["$db"], request.is_legacy) == ("isMaster", "admin", True)
    reply = frames.encode_legacy_reply({"ok": 1.0}, request.id, reply_id=9)
    assert frames.HEADER.unpack_from(reply) == (len(reply), 9, 3, frames.OP_REPLY)
    assert bson.decode(reply[36:]) == {"ok": 1.0}


def test_a_cut_or_changed_frame_raises_no_other_error():
    insert = section({"insert": "c", "$db": "d"})
    frame = message(insert, sequence(b"documents", DOCUMENTS))
    refused = 0
    for at in range(20, len(frame)):
        for broken in (frame[:at], frame[:at] + b"\xff" + frame[at + 1 :], frame[:at] + b"\0" + frame[at + 1 :]):
            try:
                frames.parse_request(broken)
            except BadFrame, frames.InvalidCommand:
                refused += 1
    assert refused > len(frame)


@pytest.mark.parametrize(
    "header",
    [
        (MESSAGE_BYTES_MAX + 1, 1, 0, frames.OP_MSG),
        (16, 1, 0, frames.OP_MSG),
        (-5, 1, 0, frames.OP_MSG),
        (100, 1, 0, 2012),
        (0x20544547, 0x2F, 0, 0x50545448),  # HTTP
    ],
)
def test_an_impossible_header_is_refused_before_its_body_arrives(header):
    with pytest.raises(BadFrame):
        frames.frame_length(frames.HEADER.pack(*header), 0)


def test_deep_nesting_is_an_error_of_the_command_alone():
    depth = 200_000  # how many levels the decoder manages depends on the version of Python
    beginnings = [struct.pack("<i", 5 + 8 * levels) + b"\3a\0" for levels in range(depth, 0, -1)]
    document = b"".join(beginnings) + b"\5\0\0\0\0" + b"\0" * depth
    with pytest.raises(frames.InvalidCommand) as caught:
        frames.parse_request(message(b"\0" + document))
    assert caught.value.cause.code == Code.InvalidBSON


@pytest.mark.parametrize("count", [0, 1, 1_500])
def test_spliced_documents_are_what_bson_encodes(count):
    batch = [DOCUMENTS[number % 3] for number in range(count)]
    reply = bson.encode(cursor_reply("shop.people", 12, batch, is_first=False))
    documents = [bson.decode(document) for document in batch]
    cursor = {"nextBatch": documents, "id": bson.Int64(12), "ns": "shop.people"}
    assert reply == bson.encode({"cursor": cursor, "ok": 1.0})


_WITHOUT_EXTENSION = """
import sys
sys.modules["bson._cbson"] = None
import bson
from zkv.gateway.mongo.raw_replies import cursor_reply
assert not bson.has_c()
sys.stdout.buffer.write(bson.encode(cursor_reply("shop.people", 12, [bson.encode({"_id": 1})])))
"""


@pytest.mark.slow
def test_bson_without_its_c_extension_encodes_spliced_documents():
    reply = subprocess.run([sys.executable, "-c", _WITHOUT_EXTENSION], stdout=subprocess.PIPE, check=True).stdout
    assert bson.decode(reply) == {"cursor": {"firstBatch": [{"_id": 1}], "id": 12, "ns": "shop.people"}, "ok": 1.0}
