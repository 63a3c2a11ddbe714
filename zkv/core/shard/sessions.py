"""Client sessions: the latest results of each client, so that a retry is answered and not applied again (rules 12, 13).

Sessions are replicated state: only applied entries change them, in the same way on every replica. A session stores
results by sequence number, in runs of consecutive numbers, until its client no longer waits for them. A client id
without a session may have been evicted if its creation time is at or below the floor. It is then rejected.
"""

from bisect import bisect_left, bisect_right, insort
from collections.abc import Iterable, Iterator, Mapping
from itertools import chain, islice

from zkv import limits
from zkv.core.shard.commands import EFFECT_NONE, EFFECT_UNKNOWN, Reason, Rejected, Result
from zkv.core.shard.key_layout import KvReader, numbered_range
from zkv.core.shard.metadata import is_metadata
from zkv.core.shard.records import SessionRecord, decode_session, encode
from zkv.core.shard.request_groups import WritingGroup
from zkv.ids import ClientId

BIRTH_BYTES = 6
IDLE_PERIODS = 4  # a session is idle after so many whole periods without use
_OVERHEAD_BYTES = 160  # the memory of a packed session beside its record; the limits need only an estimate
_KEPT_MIN = 64  # fewer sessions are not evicted for their size
_IDLE_EVICTED_MAX = 2_048  # by one entry


def client_id_birth_max(wall_ms: int) -> bytes:
    """The latest creation time of a client id that a leader accepts at this time of day.

    If a session from the far future were evicted, the floor would rise above all other client ids.
    """
    return (wall_ms + limits.CLIENT_ID_AHEAD_MS_MAX).to_bytes(BIRTH_BYTES, "big")


def wall_ms_of(birth_max: bytes) -> int:
    """The time of day at which `client_id_birth_max` has this result."""
    return int.from_bytes(birth_max, "big") - limits.CLIENT_ID_AHEAD_MS_MAX


def idle_birth_max(birth_max: bytes) -> bytes:
    """The creation time of a client id that is SESSION_IDLE_MS old, given the result of `client_id_birth_max`."""
    return max(wall_ms_of(birth_max) - limits.SESSION_IDLE_MS, 0).to_bytes(BIRTH_BYTES, "big")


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
    """The client sessions of one shard.

    `floor` is the newest creation time of an evicted client id. It never falls. A client without a session is accepted
    only if its id is newer, so no retry is applied twice after an eviction (rule 13).

    A session is an object only while it is in use. Otherwise it is *packed*: it is kept as its encoded record, which is
    much smaller and costs the garbage collector nothing. Each replica packs at its own times, so no result of an entry
    may depend on whether a session is packed, or in which period.
    """

    def __init__(self, floor: bytes, stored: Iterable[tuple[ClientId, bytes]]) -> None:
        self.floor = floor  # a creation time, BIRTH_BYTES long
        packed = dict(stored)
        self.count = len(packed)
        self.packed_bytes = _OVERHEAD_BYTES * len(packed) + sum(map(len, packed.values()))
        self._used: dict[ClientId, Session] = {}
        self._periods = [packed]  # the packed sessions by the period of their last use, the present one first
        self._may_have_idle = False

    def __len__(self) -> int:
        return self.count

    def find(self, client: ClientId) -> Session | None:
        """Return the client's session for a change, and mark it as used. A new client gets a new session.

        Return None if the client has none and may have been evicted (rule 13).
        """
        session = self._used.get(client)
        if session is None and self.known(client):
            session = self._look(client)
            if session is None:
                self._replace(client, session := Session())
        return session

    def known(self, client: ClientId) -> bool:
        """Whether the client has a session, or has an id above the floor and so can get one. Changes nothing."""
        return client in self._used or client[:BIRTH_BYTES] > self.floor or self._period_of(client) is not None

    def expired(self, group: WritingGroup) -> Rejected:
        """Return the rejection of a write whose client has no session and an id at or below the floor (rule 13).

        Its effect is unknown if the write is a retry, because the session may have been evicted with its result.
        """
        effect = EFFECT_UNKNOWN if group.retry else EFFECT_NONE
        return Rejected(group.id, Reason.SESSION_EXPIRED, effect, "the client session was evicted", floor=self.floor)

    def result(self, client: ClientId, sequence: int) -> Result | None:
        """Return the stored result of one operation of the client, or None if there is none."""
        session = self._look(client)
        return None if session is None else session.results(sequence, 1).get(sequence)

    def peek(self, client: ClientId) -> Session | None:
        """Return the client's session or None, only for reading. A packed session stays packed."""
        period = self._period_of(client)
        return self._used.get(client) if period is None else Session(decode_session(period[client]))

    def lowest(self, client: ClientId) -> int:
        """Return the lowest sequence number still accepted from the client; 1 without a session."""
        session = self._look(client)
        return 1 if session is None else session.lowest

    def records(self) -> dict[ClientId, SessionRecord]:
        """The records of all sessions, to be copied to another shard."""
        packed = {client: decode_session(record) for period in self._periods for client, record in period.items()}
        return packed | {client: session.record() for client, session in self._used.items()}

    def get(self, client: ClientId) -> Session:
        """The session of a client that has one."""
        session = self._look(client)
        assert session is not None
        return session

    def merge(self, records: Mapping[ClientId, SessionRecord], floor: bytes) -> tuple[list[ClientId], list[ClientId]]:
        """Add the sessions of another shard with that floor.

        Returns the clients with changed and with deleted sessions. If only one shard has a session, the other may have
        evicted it: the client id's creation time is then at or below the other's floor. The client's results are then
        incomplete, so its session is deleted and the higher floor rejects it.
        """
        deleted = [one for one in self._clients() if one not in records and one[:BIRTH_BYTES] <= floor]
        for client in deleted:
            self._remove(client)
        changed: list[ClientId] = []
        for client, record in records.items():
            current = self._look(client)
            if current is None and client[:BIRTH_BYTES] <= self.floor:
                continue
            self._replace(client, Session(record) if current is None else _union(current, Session(record)))
            changed.append(client)
        self.floor = max(self.floor, floor)
        return changed, deleted

    def pack(self) -> None:
        """Pack the sessions that were used since the last call."""
        for client, session in self._used.items():
            self._periods[0][client] = record = encode(session.record())
            self.packed_bytes += _OVERHEAD_BYTES + len(record)
        self._used.clear()

    def end_period(self) -> None:
        """Begin a new period. The last place of `_periods` collects the sessions that have become idle."""
        periods = self._periods
        periods.insert(0, {})
        if len(periods) > IDLE_PERIODS + 2:
            periods[-2:] = [periods[-1] | periods[-2]]
        self._may_have_idle = len(periods) == IDLE_PERIODS + 2

    def idle(self, birth_max: bytes) -> tuple[ClientId, ...]:
        """Return clients with idle sessions whose eviction raises the floor at most to `birth_max`."""
        if not self._may_have_idle:
            return ()
        latest = max(birth_max, self.floor)
        clients = [client for client in self._periods[-1] if client[:BIRTH_BYTES] <= latest]
        self._may_have_idle = bool(clients)
        return tuple(clients[:_IDLE_EVICTED_MAX])

    def surplus(self, bytes_max: int) -> tuple[ClientId, ...]:
        """Return the least recently used tenth of the clients if the sessions are too many or too large, else ()."""
        if self.count <= limits.SESSIONS_PER_SHARD_MAX and (self.count < _KEPT_MIN or self.packed_bytes <= bytes_max):
            return ()
        return tuple(islice(self._clients(), max(1, self.count // 10)))

    def evict(self, clients: tuple[ClientId, ...]) -> tuple[ClientId, ...]:
        """Delete these sessions, and raise the floor to the newest creation time among them.

        Returns the clients that had one.
        """
        known = tuple(client for client in clients if self._remove(client))
        self.floor = max([self.floor, *(client[:BIRTH_BYTES] for client in known)])
        return known

    def _clients(self) -> Iterator[ClientId]:
        """All clients with a session, the least recently used first."""
        return chain(*reversed(self._periods), self._used)

    def _period_of(self, client: ClientId) -> dict[ClientId, bytes] | None:
        for period in self._periods:
            if client in period:
                return period
        return None

    def _look(self, client: ClientId) -> Session | None:
        """The client's session or None. One that is unpacked stays so, because a batch asks for each operation."""
        session = self._used.get(client)
        if session is None and (period := self._period_of(client)) is not None:
            session = Session(decode_session(period[client]))
            self._replace(client, session)
        return session

    def _replace(self, client: ClientId, session: Session) -> None:
        self._remove(client)
        self._used[client] = session
        self.count += 1

    def _remove(self, client: ClientId) -> bool:
        period = self._period_of(client)
        if period is not None:
            self.packed_bytes -= _OVERHEAD_BYTES + len(period.pop(client))
        elif self._used.pop(client, None) is None:
            return False
        self.count -= 1
        return True


def packed_sessions(space: int, rows: KvReader) -> Iterator[tuple[ClientId, bytes]]:
    """The encoded records of the sessions that are stored in a space."""
    return ((ClientId(key), value) for key, value in _stored(space, rows) if not is_metadata(key))


def stored_sessions(space: int, rows: KvReader) -> Iterator[tuple[ClientId, SessionRecord]]:
    """The sessions that are stored in a space."""
    return ((client, decode_session(record)) for client, record in packed_sessions(space, rows))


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
