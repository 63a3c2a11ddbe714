"""The keyspace events of one execution, and the rows that carry them.

A changefeed does not say which command has changed a row. So a commit also writes its events to an event row, which has
a short TTL and lies in the slot of their keys. Gateways with subscribers read each version of that row from the
changefeed.
"""

from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

import msgspec

from zkv.core.shard.atomic_batch import PutWithTtl
from zkv.documents.meter import each
from zkv.gateway.redis.model import rows as r
from zkv.gateway.redis.model.row_store import Placed, RowAddress
from zkv.gateway.redis.protocol import limits

_KIND: Final = b"v"  # event rows sort after the metadata rows and pages of their slot
_EVENT_BYTES: Final = 32  # besides the key


class Event(NamedTuple):
    """A keyspace event. `flag` is the letter of its class in `notify-keyspace-events`."""

    flag: str
    name: str
    key: bytes


_pack = msgspec.msgpack.Encoder().encode
_unpack = msgspec.msgpack.Decoder(tuple[str, list[Event]]).decode


class EventLog:
    """Collects the events of one execution. It ignores the classes that are not in `flags`."""

    def __init__(self, flags: str) -> None:
        self.flags = flags
        self._by_slot: dict[tuple[int, bytes], list[Event]] = {}

    def add(self, address: RowAddress, flag: str, name: str) -> None:
        """Record an event of the key with this metadata row, unless its class `flag` is not in `flags`."""
        if flag in self.flags:
            event = Event(flag, name, key_of(address.key))
            self._by_slot.setdefault((address.database, address.key[: r.SLOT_BYTES]), []).append(event)

    def writes(self, expired: Sequence[RowAddress]) -> list[Placed]:
        """Return the writes of the event rows.

        `expired` has the metadata rows of expired keys that the commit removes. Their event `expired` comes first.
        """
        first = EventLog(self.flags)
        for address in expired:
            first.add(address, "x", "expired")
        slots = {one: first._by_slot.get(one, []) + events for one, events in each(self._by_slot.items())}
        return [
            (database, PutWithTtl(slot + _KIND + number.to_bytes(2, "big"), row, limits.EVENT_ROW_TTL_MS))
            for (database, slot), events in each((first._by_slot | slots).items())
            for number, row in enumerate(self._rows(events))
        ]

    def _rows(self, events: Sequence[Event]) -> Iterator[bytes]:
        count = max(limits.EVENT_ROW_BYTES // (_EVENT_BYTES + max([len(one.key) for one in events])), 1)
        for start in range(0, len(events), count):
            yield r.encode_string(_pack((self.flags, events[start : start + count])))


def key_of(row_key: bytes) -> bytes:
    """Return the name of the Redis key whose metadata row has this row key."""
    return row_key[r.SLOT_BYTES + 1 :]


def is_event_row(row_key: bytes) -> bool:
    """Whether this row key is that of an event row, which carries the keyspace events of a commit."""
    return row_key.startswith(_KIND, r.SLOT_BYTES)


def decode_events(row: bytes) -> tuple[str, list[Event]]:
    """Return the flags that the writer of an event row has used, and its events. Raises ValueError."""
    return _unpack(row[r.HEADER_BYTES :])
