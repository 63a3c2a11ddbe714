"""The log entry and the records of rows with a TTL (rule 34).

The shard clock counts milliseconds. Only AdvanceClock entries move it, and never back. It has no relation to the time
of day, so the clocks of two shards differ. A row expires at a reading of its shard's clock.
"""

from collections.abc import Iterable, Mapping
from typing import Final

import msgspec

from zkv.core.message import Message
from zkv.core.shard.commands import Count

CLOCK_RECORD: Final = b"t"  # kinds of shard metadata
EXPIRY_RECORD: Final = b"e"
_LONG_EXPIRY_RECORD: Final = b"f\0"  # for partition keys of 15 bytes: otherwise the record would look like a session
_LONG_KEY_BYTES: Final = 15


class AdvanceClock(Message, frozen=True, gc=False):
    """Log entry: the shard clock has reached `clock_ms`. Deletes the rows that expire up to then."""

    clock_ms: Count


encode = msgspec.msgpack.Encoder().encode
_advance = msgspec.msgpack.Decoder(AdvanceClock)


def decode_advance(payload: bytes) -> AdvanceClock:
    """Decode the payload of an ADVANCE_CLOCK entry. Raises ValueError for anything else."""
    return _advance.decode(payload)


def expiry_key(partition_key: bytes) -> bytes:
    """The key of the record with the expiry time of a row."""
    return (_LONG_EXPIRY_RECORD if len(partition_key) == _LONG_KEY_BYTES else EXPIRY_RECORD) + partition_key


def partition_key_of(key: bytes) -> bytes | None:
    """The partition key of the row to which this expiry record belongs. None: the record is of another kind."""
    if key.startswith(EXPIRY_RECORD):
        return key[len(EXPIRY_RECORD) :]
    return key[len(_LONG_EXPIRY_RECORD) :] if key.startswith(_LONG_EXPIRY_RECORD) else None


def encode_ms(clock_ms: int) -> bytes:
    """Encode a reading of the shard clock."""
    return clock_ms.to_bytes(8, "big", signed=True)


def decode_ms(value: bytes | None) -> int:
    """Decode a reading of the shard clock. Without a record, the clock has never moved."""
    return int.from_bytes(value, "big", signed=True) if value is not None else 0


def expirations_of(records: Iterable[tuple[bytes, bytes]]) -> dict[bytes, int]:
    """The expiry time of each row with a TTL, by partition key."""
    found = ((partition_key_of(key), value) for key, value in records)
    return {key: decode_ms(value) for key, value in found if key is not None}


def rebased(records: Mapping[bytes, bytes], clock_ms: int) -> dict[bytes, bytes]:
    """The metadata of a merged shard, with expiry times by the clock of the target. Each row keeps its TTL."""
    shift_ms = clock_ms - decode_ms(records.get(CLOCK_RECORD))
    return {
        key: value if partition_key_of(key) is None else encode_ms(decode_ms(value) + shift_ms)
        for key, value in records.items()
        if key != CLOCK_RECORD
    }
