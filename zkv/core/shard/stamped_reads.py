"""The reads of transactions, whose replies say since when their rows are unchanged (rule 88).

A client must also accept the ordinary reply, which has no stamp and has all values. It comes from a leader that
cannot give a stamp.
"""

from zkv.core.message import Message
from zkv.core.shard.commands import Page, ReadGroup, ScanGroup, Values
from zkv.core.shard.grants.messages import Keys
from zkv.core.shard.grants.reservations import Reserve, Reserved


class ReadStamp(Message, frozen=True, gc=False):
    """The state of a shard that a reply shows. Only stamps with the same `epoch` can be compared.

    `version` is the shard's version counter at the read. The keys without a row in the reply have had none from the
    version `absent_since` on. If the leader does not know such a version, `absent_since` is above `version`.
    """

    epoch: int
    version: int
    absent_since: int


class StampedRead(ReadGroup, tag=60, frozen=True, gc=False):
    """As ReadGroup. The reply is StampedValues. Without `has_values`, its rows have empty values."""

    has_values: bool


class StampedScan(ScanGroup, tag=61, frozen=True, gc=False):
    """As ScanGroup. The reply is a StampedPage. Without `has_values`, its rows have empty values."""

    has_values: bool


class StampedReserve(Reserve, tag=62, frozen=True, gc=False):
    """As Reserve. The reply is StampedReserved, and can also have the rows of the `unreserved` keys.

    `is_only_shard`: the holder reserves nothing in other shards, so it can let a younger holder finish first.
    """

    unreserved: Keys
    is_only_shard: bool = False


class StampedValues(Values, tag=60, frozen=True, gc=False):
    """The reply to a StampedRead."""

    stamp: ReadStamp | None = None


class StampedPage(Page, tag=61, frozen=True, gc=False):
    """The reply to a StampedScan."""

    stamp: ReadStamp | None = None


class StampedReserved(Reserved, tag=62, frozen=True, gc=False):
    """The reply to a StampedReserve."""

    stamp: ReadStamp | None = None


def keys_to_read(group: Reserve) -> tuple[bytes, ...]:
    """Return the keys whose rows the reply to a reservation can have."""
    return group.unreserved + group.read if type(group) is StampedReserve else group.read
