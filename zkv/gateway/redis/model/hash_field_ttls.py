"""What the metadata row of a hash records about the TTLs of its fields."""

import struct
from typing import Final, NamedTuple

_STORED: Final = struct.Struct(">4Q")  # the size is fixed, because a full table refuses a write that adds bytes


class FieldTimes(NamedTuple):
    """The summary of the TTLs of a hash's fields. Times are in ms since the epoch, and 0 means none.

    `key_ms` is the expiry time of the key itself. The header of the row has an earlier time if all fields expire before
    that. `expired` counts the stored fields that have expired for all gateways, which are those with times up to
    `expired_ms`. `next_ms` is the earliest expiry time of the other fields.
    """

    key_ms: int = 0
    expired: int = 0
    expired_ms: int = 0
    next_ms: int = 0

    def is_due(self, at_ms: int) -> bool:
        """Whether a field has expired at this time that is not counted in `expired`."""
        return 0 < self.next_ms <= at_ms

    @property
    def sweep_ms(self) -> int:
        """The time from which the hash has expired fields for the sweeper to delete; 0 means never."""
        return self.expired_ms or self.next_ms

    def encode(self) -> bytes:
        """Return the bytes that the hash stores as its `extra`."""
        return _STORED.pack(*self)


NO_TIMES: Final = FieldTimes()


def decode_times(extra: bytes | None) -> FieldTimes:
    """Decode the `extra` of a hash, which is None if no field has ever had a TTL."""
    return NO_TIMES if extra is None else FieldTimes(*_STORED.unpack(extra))


def earliest(*times_ms: int) -> int:
    """The earliest of the times that are not 0, or else 0."""
    return min(filter(None, times_ms), default=0)
