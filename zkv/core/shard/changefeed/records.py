"""The log entry and the records of changefeeds: for how long a shard keeps its changes, and each change.

A change is stored beside the rows, under its version and partition key. So changes are read in the order of their
versions, and a position in them is a prefix of such a key.
"""

from collections.abc import Iterable
from struct import Struct
from typing import Annotated, Final, NamedTuple

import msgspec
from msgspec import Meta

from zkv import limits
from zkv.core.message import Message
from zkv.core.shard.changefeed.messages import REQUESTED
from zkv.core.shard.commands import Count
from zkv.core.shard.key_layout import TTL_BYTES, VERSION_BYTES
from zkv.core.shard.large_values.messages import LargeValue, StoredValue, decode_header

RETENTION_RECORD: Final = b"k"  # key in the shard metadata
APP_RETENTION_RECORD: Final = b"ka"  # the same for the changes of app rows, once the shard keeps them apart
SIZE_RECORD: Final = b"kz"  # HistorySize
TENANTS_RECORD: Final = b"kt"  # KeptParts: from which version on the main sequence has the documents of tenants
DROPPED_GROUPS_RECORD: Final = b"kd"  # see `dropped_groups`
APP_OFFSET: Final = 1 << 63  # is added to the version in the engine key of a change that is kept apart
_TOGETHER_BYTES: Final = 2
_DELETED: Final = b"\0"
_STORED: Final = b"\1"
_LARGE: Final = b"\2"  # a header follows
PACK: Final = bytes(_TOGETHER_BYTES) + b"\3"  # begins a row with several changes; see `packs`
_KIND_BITS: Final = 3  # the bits that have one of these kinds; the flags below share their byte
_EXPIRES: Final = 4  # an expiry time follows that byte
_ONLY_TTL: Final = 8
_CAUSE_SHIFT: Final = 4
_HAS_TIMES: Final = 128  # the change ends with its commit time and a resolved time
_TIMES: Final = Struct(">QQ")
_pack_together = Struct(">H").pack
_TIMED_PUT: Final = bytes([_STORED[0] | _HAS_TIMES])
_SINGLE: Final = bytes(_TOGETHER_BYTES) + _STORED
_DATA_AT: Final = _TOGETHER_BYTES + 1


class SetChangeRetention(Message, frozen=True, gc=False):
    """Log entry: keep all further changes for `keep_ms`; 0: none. Drop the changes up to the version `drop_to`.

    It has no effect if the shard has another range version: after a merge, `drop_to` could mean other changes.
    """

    range_version: int
    keep_ms: Annotated[int, Meta(ge=0, le=limits.KEEP_CHANGES_MS_MAX)]
    drop_to: Count


class HistorySize(Message, frozen=True, gc=False):
    """The setting `history_bytes`, as of this version of the shard map."""

    version: int
    bytes_max: int


class SetHistoryOptions(SetChangeRetention, frozen=True, gc=False):
    """The same log entry with further fields. Their defaults change nothing.

    With `separates_apps`, the shard keeps the further changes of app rows apart from those of documents.
    """

    separates_apps: bool = False
    size: HistorySize | None = None


class GroupDrop(Message, frozen=True, gc=False):
    """Drop the main sequence up to `version`. `groups` has each key group's last such change, if above `unlisted`."""

    version: int
    groups: tuple[tuple[bytes, int], ...]
    unlisted: int


class SetGroupOptions(SetHistoryOptions, frozen=True, gc=False):
    """The same log entry with further fields for the table `documents`.

    With `joins_tenants`, the further changes of tenants' documents and catalogues go into the main sequence. With
    `lists_groups`, the shard remembers the key groups of the changes that it drops, which `drop` tells it.
    """

    joins_tenants: bool = False
    lists_groups: bool = False
    drop: GroupDrop | None = None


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
    `expires_at`: the row's expiry time by the shard clock. `is_only_ttl`: the row has kept its value and its version,
    so only a continuous backup gets the change.
    `time`: the commit time, or 0. No change of the shard from this one on has a time from 1 up to `resolved`.
    """

    version: int
    key: bytes  # the partition key
    value: StoredValue | None
    last: int
    cause: int = REQUESTED
    expires_at: int | None = None
    is_only_ttl: bool = False
    time: int = 0
    resolved: int = 0


pack_times = _TIMES.pack
encode = msgspec.msgpack.Encoder().encode
_set_retention = msgspec.msgpack.Decoder(SetGroupOptions)
decode_size = msgspec.msgpack.Decoder(HistorySize).decode
decode_parts = msgspec.msgpack.Decoder(tuple[KeptPart, ...]).decode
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


def version_at(position: bytes) -> int:
    """The version with which a position begins."""
    return int.from_bytes(position[:VERSION_BYTES].ljust(VERSION_BYTES, b"\0"), "big")


def position_after(version: int, key: bytes) -> bytes:
    """The position after a change."""
    return position_of(version, key) + b"\0"


def pack_change(
    value: StoredValue | None,
    together: int,
    cause: int = REQUESTED,
    expires_at: int | None = None,
    *,
    is_only_ttl: bool = False,
) -> bytes:
    """Encode a change. `together`: how many versions of the same batch follow."""
    if cause or expires_at is not None or is_only_ttl:
        plain = pack_change(value, together)
        kind = plain[_TOGETHER_BYTES] | cause << _CAUSE_SHIFT | (_ONLY_TTL if is_only_ttl else 0)
        kind, expiry = (kind, b"") if expires_at is None else (kind | _EXPIRES, _packed_time(expires_at))
        return b"%b%c%b%b" % (plain[:_TOGETHER_BYTES], kind, expiry, plain[_DATA_AT:])
    if isinstance(value, LargeValue):
        return together.to_bytes(_TOGETHER_BYTES, "big") + _LARGE + encode(value)
    if value is not None and not together:
        return _SINGLE + value
    return together.to_bytes(_TOGETHER_BYTES, "big") + (_DELETED if value is None else _STORED + value)


def with_times(stored: bytes, times: bytes) -> bytes:
    """Return the encoded change with a result of `pack_times`."""
    return b"%b%c%b%b" % (stored[:_TOGETHER_BYTES], stored[_TOGETHER_BYTES] | _HAS_TIMES, stored[_DATA_AT:], times)


def pack_timed_put(value: bytes, together: int, times: bytes) -> bytes:
    """As `pack_change` and `with_times` for the most frequent change, in one step."""
    return b"".join((together.to_bytes(_TOGETHER_BYTES, "big"), _TIMED_PUT, value, times))


def pack_timed_puts(values: list[bytes], times: bytes, *, is_batch: bool) -> list[bytes]:
    """As `pack_timed_put` for consecutive versions. With `is_batch`, they are the end of an atomic batch."""
    together = range(len(values) - 1, -1, -1) if is_batch else [0] * len(values)
    return [b"".join((_pack_together(together[place]), _TIMED_PUT, value, times)) for place, value in enumerate(values)]


def unpack_change(position: bytes, stored: bytes) -> StoredChange:
    """Decode a change. `position` is its version and partition key."""
    version = int.from_bytes(position[:VERSION_BYTES], "big")
    last = version + int.from_bytes(stored[:_TOGETHER_BYTES], "big")
    bits, expires_at = stored[_TOGETHER_BYTES], expiry_of_change(stored)
    time = resolved = 0
    if bits & _HAS_TIMES:
        time, resolved = _TIMES.unpack(stored[-_TIMES.size :])
        bits, stored = bits - _HAS_TIMES, stored[: -_TIMES.size]
    kind, data = bits & _KIND_BITS, stored[_DATA_AT if expires_at is None else _DATA_AT + TTL_BYTES :]
    value = data if kind == _STORED[0] else decode_header(data) if kind == _LARGE[0] else None
    key, is_only_ttl = position[VERSION_BYTES:], bool(bits & _ONLY_TTL)
    return StoredChange(version, key, value, last, bits >> _CAUSE_SHIFT, expires_at, is_only_ttl, time, resolved)


def expiry_of_change(stored: bytes) -> int | None:
    """The expiry time in an encoded change."""
    if not stored[_TOGETHER_BYTES] & _EXPIRES:
        return None
    return int.from_bytes(stored[_DATA_AT : _DATA_AT + TTL_BYTES], "big", signed=True)


def shifted_change(stored: bytes, by_ms: int) -> bytes:
    """The encoded change, with this time added to its expiry time."""
    expires_at = expiry_of_change(stored)
    if expires_at is None:
        return stored
    return stored[:_DATA_AT] + _packed_time(expires_at + by_ms) + stored[_DATA_AT + TTL_BYTES :]


def _packed_time(time_ms: int) -> bytes:
    return time_ms.to_bytes(TTL_BYTES, "big", signed=True)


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
