"""Recorded and built RDB files, and the content of a key."""

from tests.gateway.redis.dumps import recorded
from zkv.gateway.redis.model.dump import open_payload
from zkv.gateway.redis.model.rdb.files import content_or_reason

DUMPS = recorded()


def content(payload):
    reader, version = open_payload(payload)
    result = content_or_reason(reader, reader.byte(), version)
    assert reader.is_at_end
    return result


def unchecked_file(body, version=12):
    return b"REDIS%04d" % version + body + b"\xff" + bytes(8)
