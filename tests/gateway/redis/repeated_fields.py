"""A payload of RESTORE that is far smaller than its value."""

from zkv.gateway.redis.model.rdb.packs import encode_listpack
from zkv.gateway.redis.model.rdb.strings import encode_length, encode_string

_STREAM, _SAME_FIELDS = b"\x0f", 2
_FOOTER = (9).to_bytes(2, "little") + bytes(8)  # without a checksum


def stream_with_shared_field(entries: int, name_bytes: int) -> bytes:
    elements: list[bytes | int] = [entries, 0, 1, b"f" * name_bytes, 0]
    for number in range(1, entries + 1):
        elements += (_SAME_FIELDS, number, 0, b"v", 4)
    node = encode_string(bytes(16)) + encode_string(encode_listpack(elements))
    return _STREAM + encode_length(1) + node + b"".join(map(encode_length, (entries, entries, 0, 0))) + _FOOTER
