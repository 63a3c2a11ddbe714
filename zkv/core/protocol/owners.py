"""Messages by which a node learns the databases of collections (rule 79).

Both may be lost, delayed or duplicated.
"""

from typing import Final

from zkv.core.commit_times import Time
from zkv.core.message import Message
from zkv.ids import TableId

OWNER_LEASE_MS: Final = 3_000  # an answer counts for this long after its question was sent
OWNER_LEASE_END_MS: Final = OWNER_LEASE_MS * 5 // 4  # by the clock of another process; both may be wrong by 10 %
UNLISTED_BUDGET_MS: Final = 2_000  # a request for an unlisted id waits at most this long; then its client repeats it
UNLISTED_END_MS: Final = (OWNER_LEASE_MS + UNLISTED_BUDGET_MS) * 5 // 4
RESTORING: Final = ("",)  # the owners of each unlisted id during a restore


class OwnerQuestion(Message, tag=210, frozen=True, gc=False):
    """To the leader of the catalogue's shard: which databases have these ids? `asked_ms` is by the sender's clock."""

    table: TableId
    asked_ms: int
    ids: tuple[bytes, ...]


class OwnerAnswer(Message, tag=211, frozen=True, gc=False):
    """For each id, the databases in which the catalogue lists it: usually one, and none for a new id."""

    question: OwnerQuestion
    owners: tuple[tuple[str, ...], ...]


class OwnersAndMoves(OwnerAnswer, tag=218, frozen=True, gc=False):
    """The answer that nodes send. See `features.KNOWN_MOVES`.

    `moves` has for each id a time after which the collection was in no other database, or 0 if none of its changes
    can be from there.
    """

    moves: tuple[Time, ...]
