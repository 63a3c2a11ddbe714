"""What the metadata row of a hash records about the TTLs of its fields."""

import struct
from typing import Final, NamedTuple

_STORED: Final = struct.Struct(">4Q")  # of a fixed size, because a full table refuses a write that adds bytes


class FieldTimes(NamedTuple):
    """Times are in ms since the epoch; 0: none.

    `key_ms`: the expiry time of the key itself. The header of the row has that of the last field if it is earlier.
    `expired`: the number of stored fields that have expired for all gateways: those with times up to `expired_ms`.
    `next_ms`: the earliest expiry time of the other fields.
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
        """From when on there are fields to delete."""
        return self.expired_ms or self.next_ms

    def encode(self) -> bytes:
        """The `extra` of the hash."""
        return _STORED.pack(*self)


NO_TIMES: Final = FieldTimes()


def decode_times(extra: bytes | None) -> FieldTimes:
    """The reverse of `FieldTimes.encode`."""
    return NO_TIMES if extra is None else FieldTimes(*_STORED.unpack(extra))


def earliest(*times_ms: int) -> int:
    """The earliest of the times that are not 0, or else 0."""
    return min(filter(None, times_ms), default=0)
