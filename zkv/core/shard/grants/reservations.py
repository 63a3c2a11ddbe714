"""The messages of reservations, by which a repeated transaction keeps other writes off its keys.

A holder is one attempt of a transaction. A reservation is a leader's record for one holder and shard. It is only a
hint: the commit checks what the transaction has read, with or without one.
"""

from typing import Annotated, Final

from msgspec import Meta

from zkv import limits
from zkv.core.message import Message
from zkv.core.shard.commands import Bound, Count, Key, StoredRow
from zkv.core.shard.grants.messages import Keys
from zkv.ids import ShardId

# With the key, the detail of OVERLOADED for a commit that meets a reservation. If the client sends it again, it waits.
RESERVED: Final = "another transaction has reserved key "
AGE_CLOCK_MS_MAX: Final = 2**62
_SHOWN_BYTES_MAX: Final = 100


class ReservationRequest(Message, frozen=True, gc=False):
    """A request about the reservation of a holder."""

    id: Count
    shard: ShardId
    range_version: Count
    budget_ms: Annotated[int, Meta(ge=0, le=limits.DEADLINE_MS_MAX)]
    holder: Count

    @property
    def count(self) -> int:
        """The number of operations."""
        return 1


class Reserve(ReservationRequest, tag=50, frozen=True, gc=False):
    """Begin or extend the holder's reservation. The reply comes within `budget_ms`.

    Other holders can share the `read` keys and the `ranges` [start, end) of user keys, but not the `written` keys.
    `began_ms`: when the first attempt began, by the client's age clock. The older transaction goes first.
    """

    began_ms: Count
    read: Keys
    written: Keys
    ranges: Annotated[tuple[tuple[Bound, Bound], ...], Meta(max_length=limits.RESERVED_RANGES_MAX)]


class Reserved(Message, tag=50, frozen=True, gc=False):
    """The reply to Reserve. With `is_held`, the keys are reserved, and earlier writes to them are applied.

    `rows`: a linearizable read of some of the `read` keys. None: there is no row.
    """

    id: int
    is_held: bool
    rows: tuple[tuple[Key, StoredRow | None], ...] = ()


class EndReservation(ReservationRequest, tag=51, frozen=True, gc=False):
    """End the holder's reservation now, or with its commit. It gets no reply.

    The commit is the request group of the session `client` that begins with the sequence number `first`. It follows in
    the same frame, and does not wait for this reservation.
    """

    client: Annotated[bytes, Meta(max_length=16)] = b""
    first: Count = 0


class RenewReservation(ReservationRequest, tag=52, frozen=True, gc=False):
    """Keep the holder's reservation, because its work takes long. It gets no reply."""


class CompareAgeClock(ReservationRequest, tag=54, frozen=True, gc=False):
    """State the client's age clock.

    That clock begins as the time since 1970. Clients and leaders advance theirs to the latest that they learn of, so a
    wrong time of day gives a client no lasting precedence.
    """

    now_ms: Count


class AgeClock(Message, tag=54, frozen=True, gc=False):
    """The reply to CompareAgeClock: the age clock of the leader's node."""

    id: int
    now_ms: int


def shown_key(key: bytes) -> str:
    """A key as the message of a conflict names it."""
    return repr(key[:_SHOWN_BYTES_MAX]) + ("..." if len(key) > _SHOWN_BYTES_MAX else "")
