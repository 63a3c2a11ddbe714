"""The byte format of log segments: headers, records, and the detection of damage. This module does no I/O.

A segment file is a header, then records without gaps, then zeros. Numbers are little-endian:

    segment header  magic (8, with the format's version), salt (4), head (4: 0 or 1), number (8), base (8), CRC-32 (4)
    record          magic (4), CRC-32 of the next 16 bytes (4), position (8), CRC-32 of the body (4), length (4), body

A position counts the bytes of all records ever written to this log. Base is the position of a segment's first record.
So each record states where it belongs, and a stale one from a truncated tail or another file is never accepted.

A record is written only after all earlier ones were flushed. Its position is therefore the offset that was known to be
durable when it was written (rule 4). One intact record header proves that everything before it was on disk, even if its
own body is torn.

A record without a body is an end mark. It says that the next segment exists, and does not count for positions. Each
other record leaves room for an end mark after it. So the file shows whether the log ends in it, or has lost its end.

The salt is random and seeds the CRCs of record headers, so that no stored value can imitate a record.
"""

import struct
from collections.abc import Iterator
from dataclasses import dataclass

from zkv.core.shard.blocks import crc32

_MAGIC = b"zkvlog\x00\x01"
_HEADER = struct.Struct("<8sIIQQ")
_RECORD_MAGIC = b"\xf5zkR"
_PREFIX = struct.Struct("<4sIQ")
_BODY = struct.Struct("<II")
_CRC = struct.Struct("<I")
_POSITION = struct.Struct("<Q")

HEADER_BYTES = _HEADER.size + _CRC.size
RECORD_BYTES = _PREFIX.size + _BODY.size
BODY_BYTES_MAX = 1 << 30
END_MARK = _BODY.pack(crc32(b"", 0), 0)  # as a sealed body
END_MARK_BYTES = RECORD_BYTES


@dataclass(frozen=True, slots=True)
class SegmentHeader:
    """Identifies a segment. `head`: its first record is a checkpoint, so no older segment is needed."""

    salt: int
    head: bool
    number: int
    base: int

    def encode(self) -> bytes:
        """The first HEADER_BYTES bytes of the file."""
        fields = _HEADER.pack(_MAGIC, self.salt, self.head, self.number, self.base)
        return fields + _CRC.pack(crc32(fields, 0))

    def position_of(self, offset: int) -> int:
        """The position in the log of the record at this file offset."""
        return self.base + offset - HEADER_BYTES


def decode_header(data: bytes) -> SegmentHeader | None:
    """The header at the start of `data`, or None if it is damaged or of another format."""
    if len(data) < HEADER_BYTES:
        return None
    fields = data[: _HEADER.size]
    magic, salt, head, number, base = _HEADER.unpack(fields)
    if magic != _MAGIC or _CRC.unpack_from(data, _HEADER.size)[0] != crc32(fields, 0):
        return None
    return SegmentHeader(salt, bool(head), number, base)


def seal(body: bytes) -> bytes:
    """Return the body with its CRC and length before it: the part of a record that is independent of position."""
    assert len(body) < BODY_BYTES_MAX, "the batch of one turn is far smaller"
    return _BODY.pack(crc32(body, 0), len(body)) + body


def room_for(sealed: bytes) -> int:
    """The bytes that a segment needs for a record with this sealed body, and for an end mark after it."""
    return _PREFIX.size + len(sealed) + END_MARK_BYTES


def prefix(sealed: bytes, position: int, salt: int) -> bytes:
    """Return the bytes that precede a sealed body in its record: the magic, a salted CRC and `position`.

    The cost does not depend on the size of the body.
    """
    return _PREFIX.pack(_RECORD_MAGIC, crc32(_POSITION.pack(position) + sealed[: _BODY.size], salt), position)


def records(data: bytes, header: SegmentHeader) -> Iterator[tuple[int, bytes]]:
    """Yield the end offset and the body of each record in a segment's bytes, until damage, zeros or an end mark."""
    offset = HEADER_BYTES
    while True:
        length = _length_at(data, offset, header)
        if not length:
            return
        start = offset + RECORD_BYTES
        body = data[start : start + length]
        (expected,) = _CRC.unpack_from(data, offset + _PREFIX.size)
        if len(body) != length or crc32(body, 0) != expected:
            return
        offset = start + length
        yield offset, body


def has_end_mark(data: bytes, header: SegmentHeader, end: int) -> bool:
    """Whether an end mark follows the intact records, which end at the offset `end`."""
    return _length_at(data, end, header) == 0


def is_cut_short(data: bytes, header: SegmentHeader, end: int) -> bool:
    """Whether the file was shortened so far that it may have lost records after the offset `end`.

    A torn write never changes the size of the file, so even a torn record has room for an end mark after it.
    """
    torn_length = _length_at(data, end, header)
    if torn_length:
        end += RECORD_BYTES + torn_length
    return end + END_MARK_BYTES > len(data)


def next_record_header(data: bytes, header: SegmentHeader, offset: int) -> int | None:
    """The offset of an intact record header after `offset`, or None.

    Such a header proves that everything before it was on disk. A header at `offset` itself does not count, because its
    own body may be torn.
    """
    while (offset := data.find(_RECORD_MAGIC, offset + 1)) >= 0:
        if _length_at(data, offset, header) is not None:
            return offset
    return None


def _length_at(data: bytes, offset: int, header: SegmentHeader) -> int | None:
    """The body length of the record at `offset`, or None if its header is damaged or belongs elsewhere."""
    if offset + RECORD_BYTES > len(data):
        return None
    magic, crc, position = _PREFIX.unpack_from(data, offset)
    checked = data[offset + _PREFIX.size - _POSITION.size : offset + RECORD_BYTES]
    if magic != _RECORD_MAGIC or position != header.position_of(offset) or crc != crc32(checked, header.salt):
        return None
    length: int = _BODY.unpack_from(data, offset + _PREFIX.size)[1]
    return length
