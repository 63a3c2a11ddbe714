"""Client sessions: the latest results of each client, so that a retry is answered and not applied again (rules 12, 13).

Sessions are replicated state: only applied entries change them, in the same way on every replica. A session stores
results by sequence number, in runs of consecutive numbers, until its client no longer waits for them. A client id
without a session may have been evicted if its creation time is at or below the floor. It is then rejected.
"""

from bisect import bisect_left, bisect_right, insort
from collections.abc import Iterable, Iterator, Mapping

from zkv import limits
from zkv.core.shard.commands import EFFECT_NONE, EFFECT_UNKNOWN, Reason, Rejected, Result
from zkv.core.shard.key_layout import KvReader, numbered_range
from zkv.core.shard.metadata import is_metadata
from zkv.core.shard.records import SessionRecord, decode_session
from zkv.core.shard.request_groups import WritingGroup
from zkv.ids import ClientId

BIRTH_BYTES = 6
_OVERHEAD_BYTES = 64  # size of a record beside its results; the limit needs only an estimate


def client_id_birth_max(wall_ms: int) -> bytes:
    """The latest creation time of a client id that a leader accepts at this time of day.

    If a session from the far future were evicted, the floor would rise above all other client ids.
    """
    return (wall_ms + limits.CLIENT_ID_AHEAD_MS_MAX).to_bytes(BIRTH_BYTES, "big")


class Session:
    """The stored results of one client. Invariants: runs do not overlap; all their numbers are in [lowest, highest].

    A client with many transactions has many short runs. `_starts` has their first numbers in order, to find a run.
    """

    __slots__ = ("_starts", "highest", "lowest", "runs", "size")

    def __init__(self, record: SessionRecord | None = None) -> None:
        self.lowest = record.lowest if record else 1
        self.highest = record.highest if record else 0
        self.runs: dict[int, tuple[Result, ...]] = dict(record.runs) if record else {}
        self.size = sum(map(len, self.runs.values()))
        self._starts = sorted(self.runs)

    def record(self) -> SessionRecord:
        """The record for the state engine."""
        return SessionRecord(self.lowest, self.highest, tuple(self.runs.items()))

    def drop_below(self, lowest: int) -> None:
        """Drop the results below `lowest`, for which the client no longer waits.

        A late request can carry an older `lowest`, which is ignored.
        """
        if lowest <= self.lowest:
            return
        self.lowest = lowest
        if lowest > self.highest:
            self.runs, self.size, self._starts = {}, 0, []
            return
        count = bisect_left(self._starts, lowest)
        dropped, self._starts = self._starts[:count], self._starts[count:]
        for first in dropped:
            results = self.runs.pop(first)
            self.size -= len(results)
            if first + len(results) > lowest:
                self.store(lowest, results[lowest - first :])

    def store(self, first: int, results: tuple[Result, ...]) -> None:
        """Store the results of the operations from the sequence number `first` on. They must not have results yet."""
        if self._starts and first < self._starts[-1]:
            insort(self._starts, first)
        else:
            self._starts.append(first)
        self.runs[first] = results
        self.size += len(results)
        self.highest = max(self.highest, first + len(results) - 1)

    def results(self, first: int, count: int) -> dict[int, Result]:
        """Return the stored results of `count` operations from `first` on, by sequence number.

        Operations that were never applied are missing. The result can also have neighbouring operations of the same
        runs.
        """
        known: dict[int, Result] = {}
        if first > self.highest:
            return known
        place = max(0, bisect_right(self._starts, first) - 1)
        for begin in self._starts[place : bisect_left(self._starts, first + count, lo=place)]:
            results = self.runs[begin]
            if first < begin + len(results):
                known.update(enumerate(results, begin))
        return known


class Sessions:
    """The client sessions of one shard, the least recently used first.

    `floor` is the newest creation time of an evicted client id. It never falls. A client without a session is accepted
    only if its id is newer, so no retry is applied twice after an eviction (rule 13).
    """

    def __init__(self, floor: bytes, records: Iterator[tuple[ClientId, SessionRecord]]) -> None:
        self.floor = floor  # a creation time, BIRTH_BYTES long
        self._sessions = {client: Session(record) for client, record in records}

    def __len__(self) -> int:
        return len(self._sessions)

    def find(self, client: ClientId) -> Session | None:
        """Return the client's session, and mark it as the most recently used. A new client gets a new session.

        Return None if the client has none and may have been evicted (rule 13).
        """
        session = self._sessions.pop(client, None)
        if session is None:
            if client[:BIRTH_BYTES] <= self.floor:
                return None
            session = Session()
        self._sessions[client] = session
        return session

    def known(self, client: ClientId) -> bool:
        """Whether the client has a session, or has an id above the floor and so can get one. Changes nothing."""
        return client in self._sessions or client[:BIRTH_BYTES] > self.floor

    def expired(self, group: WritingGroup) -> Rejected:
        """Return the rejection of a write whose client has no session and an id at or below the floor (rule 13).

        Its effect is unknown if the write is a retry, because the session may have been evicted with its result.
        """
        effect = EFFECT_UNKNOWN if group.retry else EFFECT_NONE
        return Rejected(group.id, Reason.SESSION_EXPIRED, effect, "the client session was evicted", floor=self.floor)

    def result(self, client: ClientId, sequence: int) -> Result | None:
        """Return the stored result of one operation of the client, or None if there is none. Changes nothing."""
        session = self._sessions.get(client)
        return None if session is None else session.results(sequence, 1).get(sequence)

    def lowest(self, client: ClientId) -> int:
        """Return the lowest sequence number still accepted from the client; 1 without a session. Changes nothing."""
        session = self._sessions.get(client)
        return 1 if session is None else session.lowest

    def records(self) -> dict[ClientId, SessionRecord]:
        """The records of all sessions, to be copied to another shard."""
        return {client: session.record() for client, session in self._sessions.items()}

    def get(self, client: ClientId) -> Session:
        """The session of a client that has one. Changes nothing."""
        return self._sessions[client]

    def merge(self, records: Mapping[ClientId, SessionRecord], floor: bytes) -> tuple[list[ClientId], list[ClientId]]:
        """Add the sessions of another shard with that floor.

        Returns the clients with changed and with deleted sessions. If only one shard has a session, the other may have
        evicted it: the client id's creation time is then at or below the other's floor. The client's results are then
        incomplete, so its session is deleted and the higher floor rejects it.
        """
        deleted = [one for one in self._sessions if one not in records and one[:BIRTH_BYTES] <= floor]
        for client in deleted:
            del self._sessions[client]
        changed: list[ClientId] = []
        for client, record in records.items():
            current = self._sessions.get(client)
            if current is None and client[:BIRTH_BYTES] <= self.floor:
                continue
            self._sessions[client] = Session(record) if current is None else _union(current, Session(record))
            changed.append(client)
        self.floor = max(self.floor, floor)
        return changed, deleted

    def size_bytes(self) -> int:
        """Estimated size of the records."""
        return sum(_OVERHEAD_BYTES + 8 * session.size for session in self._sessions.values())

    def evictable(self) -> tuple[ClientId, ...]:
        """Return the least recently used tenth of the clients if the sessions are too many or too large, else ()."""
        count = len(self)
        if count <= limits.SESSIONS_PER_SHARD_MAX and (
            count < 64 or self.size_bytes() <= limits.SESSION_BYTES_PER_SHARD_MAX
        ):
            return ()
        return self.least_recently_used(max(1, count // 10))

    def least_recently_used(self, count: int) -> tuple[ClientId, ...]:
        """The `count` least recently used clients, which a leader proposes to evict."""
        return tuple(client for client, _ in zip(self._sessions, range(count), strict=False))

    def evict(self, clients: tuple[ClientId, ...]) -> tuple[ClientId, ...]:
        """Delete these sessions, and raise the floor to the newest creation time among them.

        Returns the clients that had one.
        """
        known = tuple(client for client in clients if self._sessions.pop(client, None) is not None)
        self.floor = max([self.floor, *(client[:BIRTH_BYTES] for client in known)])
        return known


def stored_sessions(space: int, rows: KvReader) -> Iterator[tuple[ClientId, SessionRecord]]:
    """The sessions that are stored in a space."""
    return ((ClientId(key), decode_session(value)) for key, value in _stored(space, rows) if not is_metadata(key))


def stored_metadata(space: int, rows: KvReader) -> Iterator[tuple[bytes, bytes]]:
    """The metadata records that are stored in a space."""
    return ((key, value) for key, value in _stored(space, rows) if is_metadata(key))


def _stored(space: int, rows: KvReader) -> Iterator[tuple[bytes, bytes]]:
    start, end = numbered_range(b"s", space)
    return ((key[len(start) :], value) for key, value in rows.scan(start, end))


def _union(one: Session, other: Session) -> Session:
    """Return a session with the results of both sessions, from the higher of their `lowest` numbers on.

    An operation in both was applied before the shard was split, so its result is the same.
    """
    lowest = max(one.lowest, other.lowest)
    results = {
        first + place: result
        for session in (one, other)
        for first, found in session.runs.items()
        for place, result in enumerate(found)
    }
    known = sorted(sequence for sequence in results if sequence >= lowest)
    runs = tuple((run[0], tuple(results[sequence] for sequence in run)) for run in _runs(known))
    return Session(SessionRecord(lowest, max(one.highest, other.highest), runs))


def _runs(numbers: Iterable[int]) -> list[list[int]]:
    """Group rising numbers into runs of consecutive ones."""
    runs: list[list[int]] = []
    for number in numbers:
        if runs and number == runs[-1][-1] + 1:
            runs[-1].append(number)
        else:
            runs.append([number])
    return runs
