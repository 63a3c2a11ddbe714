"""Records and log entry of transactions over several shards (rules 26 and 30).

A transaction has one atomic batch for each shard. All shards but one prepare: they check the conditions, lock the keys
and store the writes. The last one, the commit shard, applies its batch. That is the commit, and it leaves a commit
record there. The other shards then apply their prepared writes, and the record is deleted.

A large transaction has several parts for each shard. One part commits, and all others prepare, also in the commit
shard. Each has a record of its own, and each log entry applies only one of them.
"""

from bisect import bisect_right
from collections.abc import Iterable
from enum import IntEnum
from hashlib import blake2b
from typing import Annotated, Final, NamedTuple

import msgspec
from msgspec import Meta
from msgspec.structs import replace

from zkv import limits
from zkv.core.message import Message
from zkv.core.shard.commands import Bound, ClientIdBytes, Count
from zkv.core.shard.large_values.messages import StoredValue
from zkv.ids import TableId

PREPARED: Final = b"h"  # kinds of shard metadata
COMMITTED_RECORD: Final = b"d"
DECIDED: Final = b"o"  # the outcome of a large transaction, while the shard has parts of it
TIME_RECORD: Final = b"W"  # see `TransactionTable.times`
_TIMED_RESOLVE: Final = b"\x94"  # its first byte: in msgpack, an array of four
_TRANSACTION_KEY_BYTES: Final = 25
Sequence = Annotated[int, Meta(ge=1, lt=2**62)]


class TransactionId(NamedTuple):
    """The client, and the sequence number of its first operation in the commit shard."""

    client: ClientIdBytes
    sequence: Sequence


def masked(transaction: TransactionId) -> TransactionId:
    """Return a substitute that does not reveal the client's id. With that id, a sender could end the transaction."""
    return TransactionId(
        blake2b(transaction.client, digest_size=len(transaction.client)).digest(), transaction.sequence
    )


class Outcome(IntEnum):
    """What the commit shard knows about a transaction. The number is the wire format."""

    UNDECIDED = 0
    COMMITTED = 1
    ABORTED = 2


class CommitShard(Message, frozen=True, gc=False):
    """The shard that commits: the owner of this partition key. `sequence`: see TransactionId.

    `map_version`: a version of the shard map that has the table. If a later one lacks it, the table was dropped.
    """

    table: TableId
    key: Bound
    sequence: Sequence
    map_version: Count


class Participant(Message, frozen=True, gc=False):
    """Partition keys [start, end) of a table that may be locked for the transaction. An `end` of b"" means no end."""

    table: TableId
    start: Bound
    end: Bound

    def without(self, start: bytes, end: bytes) -> tuple["Participant", ...]:
        """What remains if the keys [start, end) are removed."""
        parts = []
        if self.start < start:
            parts.append(replace(self, end=_earlier(self.end, start)))
        if end and (not self.end or end < self.end):
            parts.append(replace(self, start=max(self.start, end)))
        return tuple(parts)


class PreparedWrites(Message, frozen=True, gc=False):
    """What a shard has prepared. It stays until the commit shard has decided.

    `table`, `key` and `map_version` are those of CommitShard. `reads` are ranges of partition keys that must not
    change. `writes` are the new values by partition key; None: deleted. The rows get their versions when they change
    (rule 33). `ttls`: the rows whose TTL changes, with the new one in ms, which begins when they change; 0: the
    row has none after the commit. The other rows keep their expiry times. A negative number is `~ttl_ms` of a blind
    put: the transaction does not rely on that row, so it may expire under the lock (rule 34).
    """

    table: TableId
    key: bytes
    reads: tuple[tuple[bytes, bytes], ...]
    writes: tuple[tuple[bytes, StoredValue | None], ...]
    map_version: int
    ttls: tuple[tuple[bytes, int], ...] = ()

    def new_ttls(self) -> dict[bytes, int]:
        """The new TTL in ms of each row whose TTL changes."""
        return {key: ttl_ms if ttl_ms >= 0 else ~ttl_ms for key, ttl_ms in self.ttls}

    def united(self, other: "PreparedWrites") -> "PreparedWrites":
        """Return one record for two parts of a transaction that have come into one shard by a merge."""
        reads, writes, ttls = self.reads + other.reads, self.writes + other.writes, self.ttls + other.ttls
        return replace(self, reads=reads, writes=writes, ttls=ttls)


class CommitRecord(Message, frozen=True, gc=False):
    """A committed transaction, in its commit shard, and the participants that may still have locks for it."""

    key: bytes
    participants: tuple[Participant, ...]


class ResolveTransactions(Message, frozen=True, gc=False):
    """Log entry. Each part that no longer matches the shard has no effect.

    - `outcomes`: apply the prepared writes (True: committed), or drop them; of a large transaction, its next part.
    - `aborted`: abort these in their commit shard, unless they are decided. A late commit then fails.
    - `released`: these participants have no locks any more.
    """

    outcomes: tuple[tuple[TransactionId, bool], ...] = ()
    aborted: tuple[TransactionId, ...] = ()
    released: tuple[tuple[TransactionId, Participant], ...] = ()


class TimedResolve(ResolveTransactions, frozen=True, gc=False):
    """The same entry with the commit times of its outcomes."""

    times: tuple[tuple[TransactionId, int], ...] = ()


encode = msgspec.msgpack.Encoder().encode
_prepared = msgspec.msgpack.Decoder(PreparedWrites)
_commit = msgspec.msgpack.Decoder(CommitRecord)
_resolve = msgspec.msgpack.Decoder(ResolveTransactions)
_timed_resolve = msgspec.msgpack.Decoder(TimedResolve)


def decode_prepared(data: bytes) -> PreparedWrites:
    """Decode a record of kind PREPARED. Raises ValueError for anything else."""
    return _prepared.decode(data)


def decode_commit(data: bytes) -> CommitRecord:
    """Decode a record of kind COMMITTED_RECORD. Raises ValueError for anything else."""
    return _commit.decode(data)


def decode_resolve(payload: bytes) -> ResolveTransactions:
    """Decode the payload of a RESOLVE entry. Raises ValueError for anything else."""
    return _timed_resolve.decode(payload) if payload.startswith(_TIMED_RESOLVE) else _resolve.decode(payload)


def metadata_key(kind: bytes, transaction: TransactionId) -> bytes:
    """The key of a transaction's record in the shard metadata."""
    return kind + transaction.client + transaction.sequence.to_bytes(8, "big")


def transaction_of(key: bytes) -> TransactionId:
    """The transaction of a record in the shard metadata."""
    return TransactionId(key[1:17], int.from_bytes(key[17:_TRANSACTION_KEY_BYTES], "big"))


def prepared_key(transaction: TransactionId, first: int, part_count: int) -> bytes:
    """The key of prepared writes. Parts sort by their first sequence number. `part_count` 0: there are no parts."""
    key = metadata_key(PREPARED, transaction)
    return key + first.to_bytes(8, "big") + part_count.to_bytes(4, "big") if part_count else key


def part_count_of(key: bytes) -> int:
    """Return the `part_count` that `prepared_key` has put into this key."""
    return int.from_bytes(key[_TRANSACTION_KEY_BYTES + 8 :], "big")


def parts_ms(part_count: int) -> int:
    """Return the additional time that a large transaction may take for its parts."""
    return min(part_count * limits.PART_MS, limits.PARTS_MS_MAX)


def united(participants: Iterable[Participant]) -> list[Participant]:
    """The same keys as ranges that neither overlap nor touch, in order."""
    found: list[Participant] = []
    for one in sorted(participants, key=_place):
        last = found[-1] if found else None
        if last is None or last.table != one.table or (last.end and last.end < one.start):
            found.append(one)
        elif last.end and (not one.end or one.end > last.end):
            found[-1] = replace(last, end=one.end)
    return found


def remaining(participants: Iterable[Participant], released: Iterable[Participant]) -> tuple[Participant, ...]:
    """The participants without the released keys."""
    gaps: dict[TableId, list[Participant]] = {}
    for gap in united([one for one in released if not one.end or one.start < one.end]):
        gaps.setdefault(gap.table, []).append(gap)
    left: list[Participant] = []
    for one in participants:
        of_table = gaps.get(one.table, [])
        first = max(0, bisect_right(of_table, _place(one), key=_place) - 1)
        pieces = [one]
        for place in range(first, len(of_table)):
            gap = of_table[place]
            if not pieces or (one.end and one.end <= gap.start):
                break
            pieces[-1:] = pieces[-1].without(gap.start, gap.end)
        left += pieces
    return tuple(left)


def _place(participant: Participant) -> tuple[TableId, bytes]:
    return participant.table, participant.start


def split_record(key: bytes, value: bytes, at: bytes) -> tuple[bytes | None, bytes | None]:
    """The record for the keys below `at`, and for the rest. None: that side has none.

    Locks belong to the shard of their keys, a commit record to the shard of its `key`.
    """
    if key.startswith(COMMITTED_RECORD):
        return (value, None) if decode_commit(value).key < at else (None, value)
    if not key.startswith(PREPARED):
        return value, value
    held = decode_prepared(value)
    left = replace(
        held,
        reads=tuple((start, _earlier(end, at)) for start, end in held.reads if start < at),
        writes=tuple(write for write in held.writes if write[0] < at),
        ttls=tuple(one for one in held.ttls if one[0] < at),
    )
    right = replace(
        held,
        reads=tuple((max(start, at), end) for start, end in held.reads if not end or at < end),
        writes=tuple(write for write in held.writes if write[0] >= at),
        ttls=tuple(one for one in held.ttls if one[0] >= at),
    )
    return _encoded(left), _encoded(right)


def merge_record(key: bytes, mine: bytes, other: bytes) -> bytes:
    """Return the record to keep if two merged shards have one under `key`. Of most kinds, that is `other`."""
    if key.startswith(TIME_RECORD):
        return max(mine, other)
    if key.startswith(PREPARED):
        one, two = decode_prepared(mine), decode_prepared(other)
        return encode(one.united(two))
    return other


def _encoded(held: PreparedWrites) -> bytes | None:
    return encode(held) if held.reads or held.writes else None


def _earlier(end: bytes, other: bytes) -> bytes:
    """The lower of two ends, of which b"" is the highest."""
    return min(filter(None, (end, other)), default=b"")
