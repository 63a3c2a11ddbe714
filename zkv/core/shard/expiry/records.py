"""The log entries and the records of rows with a TTL (rule 34).

The shard clock counts milliseconds. Only these entries move it, and never back. It has no relation to the time of
day, so the clocks of two shards differ. A row expires at a reading of its shard's clock.
"""

from collections.abc import Iterable
from typing import Final

import msgspec

from zkv.core.message import Message
from zkv.core.shard.commands import Count

CLOCK_RECORD: Final = b"t"  # kinds of shard metadata
HIGHEST_RECORD: Final = b"x"  # see Expirations
MERGE_CLOCK_RECORD: Final = b"y"
EXPIRY_RECORD: Final = b"e"  # see OldRecords
_LONG_EXPIRY_RECORD: Final = b"f\0"  # for partition keys of 15 bytes: otherwise the record would look like a session
_LONG_KEY_BYTES: Final = 15


class AdvanceClock(Message, frozen=True, gc=False):
    """Entry of old logs: the shard clock has reached `clock_ms`. Deletes the rows of expired old records."""

    clock_ms: Count


class Expire(Message, frozen=True, gc=False):
    """Log entry: advance the shard clock to `clock_ms`, and delete expired rows.

    From its first such entry on, a shard stores expiry times in its rows.

    It deletes the rows with these partition keys whose expiry time is not after `horizon_ms`, unless they are locked.
    The horizon is normally the clock. It also moves some old records into their rows.
    """

    clock_ms: Count
    horizon_ms: Count
    keys: tuple[bytes, ...]


encode = msgspec.msgpack.Encoder().encode
_advance = msgspec.msgpack.Decoder(AdvanceClock)
_expire = msgspec.msgpack.Decoder(Expire)


def decode_advance(payload: bytes) -> AdvanceClock:
    """Decode the payload of an ADVANCE_CLOCK entry. Raises ValueError for anything else."""
    return _advance.decode(payload)


def decode_expire(payload: bytes) -> Expire:
    """Decode the payload of an EXPIRE entry. Raises ValueError for anything else."""
    return _expire.decode(payload)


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
