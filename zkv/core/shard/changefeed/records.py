"""The log entry and the records of changefeeds: for how long a shard keeps its changes, and each change.

A change is stored beside the rows, under its version and partition key. So changes are read in the order of their
versions, and a position in them is a prefix of such a key.
"""

from collections.abc import Iterable
from typing import Annotated, Final, NamedTuple

import msgspec
from msgspec import Meta

from zkv import limits
from zkv.core.message import Message
from zkv.core.shard.changefeed.messages import REQUESTED
from zkv.core.shard.commands import Count
from zkv.core.shard.key_layout import VERSION_BYTES
from zkv.core.shard.large_values.messages import LargeValue, StoredValue, decode_header

RETENTION_RECORD: Final = b"k"  # key in the shard metadata
_TOGETHER_BYTES: Final = 2
_DELETED: Final = b"\0"
_STORED: Final = b"\1"
_LARGE: Final = b"\2"  # a header follows
_CAUSE_SHIFT: Final = 4  # in the byte of these kinds
_SINGLE: Final = bytes(_TOGETHER_BYTES) + _STORED


class SetChangeRetention(Message, frozen=True, gc=False):
    """Log entry: keep all further changes for `keep_ms`; 0: none. Drop the changes up to the version `drop_to`.

    It has no effect if the shard has another range version: after a merge, `drop_to` could mean other changes.
    """

    range_version: int
    keep_ms: Annotated[int, Meta(ge=0, le=limits.KEEP_CHANGES_MS_MAX)]
    drop_to: Count


class KeptPart(Message, frozen=True, gc=False):
    """From the partition key `start` on, the shard has all changes with a version above `dropped`."""

    start: bytes
    dropped: int


class ChangeRetention(Message, frozen=True, gc=False):
    """Which changes a shard has, as a record in its metadata.

    `parts` are in key order. There are several after a merge. `steps`: versions, each with the bytes of the changes
    since the step before. `new_bytes`: the bytes of the changes since the last step.
    """

    keep_ms: int
    parts: tuple[KeptPart, ...]
    steps: tuple[tuple[int, int], ...] = ()
    new_bytes: int = 0

    @property
    def size(self) -> int:
        """The bytes of all changes."""
        return sum(size for _, size in self.steps) + self.new_bytes


class StoredChange(NamedTuple):
    """A change of one row. `value` None: the row was deleted, or has ended.

    `last`: the highest version of the atomic batch or transaction that the change belongs to.
    """

    version: int
    key: bytes  # the partition key
    value: StoredValue | None
    last: int
    cause: int = REQUESTED


encode = msgspec.msgpack.Encoder().encode
_set_retention = msgspec.msgpack.Decoder(SetChangeRetention)
_retention = msgspec.msgpack.Decoder(ChangeRetention)


def decode_set_retention(payload: bytes) -> SetChangeRetention:
    """Decode the payload of a CHANGE_RETENTION entry. Raises ValueError for anything else."""
    return _set_retention.decode(payload)


def decode_retention(data: bytes) -> ChangeRetention:
    """Decode the record in the shard metadata. Raises ValueError for anything else."""
    return _retention.decode(data)


def position_of(version: int, key: bytes = b"") -> bytes:
    """The position before the changes of this version, or of this version from the partition key on."""
    return version.to_bytes(VERSION_BYTES, "big") + key


def position_after(version: int, key: bytes) -> bytes:
    """The position after a change."""
    return position_of(version, key) + b"\0"


def pack_change(value: StoredValue | None, together: int, cause: int = REQUESTED) -> bytes:
    """Encode a change. `together`: how many versions of the same batch follow. Protocol 3 knows no other cause."""
    if cause:
        plain = pack_change(value, together)
        kind = plain[_TOGETHER_BYTES] | cause << _CAUSE_SHIFT
        return b"%b%c%b" % (plain[:_TOGETHER_BYTES], kind, plain[_TOGETHER_BYTES + 1 :])
    if isinstance(value, LargeValue):
        return together.to_bytes(_TOGETHER_BYTES, "big") + _LARGE + encode(value)
    if value is not None and not together:
        return _SINGLE + value
    return together.to_bytes(_TOGETHER_BYTES, "big") + (_DELETED if value is None else _STORED + value)


def unpack_change(position: bytes, stored: bytes) -> StoredChange:
    """Decode a change. `position` is its version and partition key."""
    version = int.from_bytes(position[:VERSION_BYTES], "big")
    last = version + int.from_bytes(stored[:_TOGETHER_BYTES], "big")
    (cause, kind), data = divmod(stored[_TOGETHER_BYTES], 1 << _CAUSE_SHIFT), stored[_TOGETHER_BYTES + 1 :]
    value = data if kind == _STORED[0] else decode_header(data) if kind == _LARGE[0] else None
    return StoredChange(version, position[VERSION_BYTES:], value, last, cause)


def has_all(parts: Iterable[KeptPart], start: bytes, end: bytes, position: bytes) -> bool:
    """Whether no change of the partition keys [start, end) from `position` on was dropped. An `end` of b"": no end.

    Two shards can have used the same version. After their merge, a position can lie between two such changes.
    """
    version, key = int.from_bytes(position[:VERSION_BYTES], "big"), position[VERSION_BYTES:]
    own = list(parts)
    for place, part in enumerate(own):
        is_before = place + 1 < len(own) and own[place + 1].start <= start
        if is_before or (end and part.start >= end):
            continue
        is_read = bool(key) and part.start <= key  # its change of this version, if any, is before the position
        if part.dropped >= version + is_read:
            return False
    return True
