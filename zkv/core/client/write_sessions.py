"""Sequence numbers, by which a shard recognises a retried write (rules 12 and 13).

A session is a client id and the numbers allotted under it. A write keeps its number on every retry. Each request group
carries the lowest number that still awaits a reply. No number is allotted a whole window or more above that one, which
bounds the results that a shard must keep.

A client id serves new writes only for CLIENT_ID_MS. So it stays above the floors of the shards, which rise as they
evict the idle sessions of other clients.
"""

from collections import deque
from collections.abc import Callable

from zkv import limits
from zkv.core.raft.ready import Rng
from zkv.ids import ClientId

TIMESTAMP_BYTES = 6
_TIMESTAMP_MS_MAX = (1 << 8 * TIMESTAMP_BYTES) - 1
_ABOVE_ALL_NUMBERS = 1 << 48


class SequenceRange:
    """Consecutive numbers that were allotted together. `unanswered`: how many of them await a reply."""

    __slots__ = ("first", "session", "unanswered")

    def __init__(self, session: "ClientSession", first: int, unanswered: int) -> None:
        self.session = session
        self.first = first
        self.unanswered = unanswered


class ClientSession:
    """One client id and its numbers. Invariant: lowest <= every unanswered number < lowest + window."""

    __slots__ = ("_next", "_ranges", "_window", "client")

    def __init__(self, client: ClientId, window: int = 0, *, first: int = 1) -> None:
        self.client = client
        self._window = window  # 0: WINDOW_SEQUENCES
        self._next = first
        self._ranges: deque[SequenceRange] = deque()

    @property
    def lowest(self) -> int:
        """The lowest unanswered number; the next number if all are answered."""
        ranges = self._ranges
        while ranges and not ranges[0].unanswered:
            ranges.popleft()
        return ranges[0].first if ranges else self._next

    def room(self) -> int:
        """How many numbers can be allotted now."""
        return self.lowest + (self._window or limits.WINDOW_SEQUENCES) - self._next

    @property
    def is_blocked(self) -> bool:
        """Whether the window is full although at most half of its numbers are unanswered."""
        return self.room() <= 0 and sum([one.unanswered for one in self._ranges]) <= limits.WINDOW_SEQUENCES // 2

    def allot(self, count: int) -> SequenceRange:
        """Allot the next `count` numbers. The caller lowers `unanswered` for each that is answered or abandoned."""
        assert 0 < count <= self.room(), f"{count} numbers requested, {self.room()} available"
        sequences = SequenceRange(self, self._next, count)
        self._ranges.append(sequences)
        self._next += count
        return sequences


def last_number_of(client: ClientId) -> SequenceRange:
    """Return a number for a write under another client's id. A shard that applies it refuses all earlier numbers."""
    return ClientSession(client, first=_ABOVE_ALL_NUMBERS).allot(1)


def client_id(created_ms: int, rng: Rng) -> ClientId:
    """A new client id: 6 bytes with the creation time (big-endian, ms since 1970), then 10 random bytes."""
    random = bytes([rng.randrange(0, 256) for _ in range(10)])
    return ClientId(created_ms.to_bytes(TIMESTAMP_BYTES, "big") + random)


def timestamp_above(floor: bytes, wall_ms: int) -> int:
    """Return a creation time for a client id above the shard's `floor`, up to which it has evicted sessions.

    That is `wall_ms`, unless this clock is behind. Leaders reject ids that are more than a hundred years ahead, so no
    floor comes near the largest timestamp.
    """
    return min(max(wall_ms, int.from_bytes(floor[:TIMESTAMP_BYTES], "big") + 1), _TIMESTAMP_MS_MAX)


class ClientSessions:
    """The write sessions of one client. New writes get their numbers from `current`.

    When a session is replaced, its unfinished writes keep it. Large transactions use a session of their own.
    `announce` gets the id of each further `current` session before its first write, and can prevent that by raising.
    """

    def __init__(self, rng: Rng, wall_ms: int, now_ms: int) -> None:
        self._rng = rng
        self._wall_offset_ms = wall_ms - now_ms  # timestamps count from 1970, `now_ms` does not
        self.current = ClientSession(client_id(wall_ms, rng))
        self.announce: Callable[[ClientId], None] | None = None
        self._of_parts: ClientSession | None = None
        self._renew_ms = now_ms + limits.CLIENT_ID_MS

    def open(self, now_ms: int) -> ClientSession:
        """Return the session for new writes.

        An old one is replaced first. So is a blocked one, so that a stuck write delays no others.
        """
        if now_ms >= self._renew_ms or self.current.is_blocked:
            self._renew_all(now_ms)
        return self.current

    def _renew_all(self, now_ms: int) -> None:
        self.renew(self.current, self.current.client, now_ms)
        self._renew_ms = now_ms + limits.CLIENT_ID_MS
        self._of_parts = None

    def for_parts(self, count: int, now_ms: int) -> ClientSession:
        """Return the session for large transactions, and replace it first if it has no room for `count` numbers.

        It is not the current session, so other writes need not wait.
        """
        if now_ms >= self._renew_ms:
            self._renew_all(now_ms)
        if self._of_parts is None or self._of_parts.room() < count:
            self._of_parts = ClientSession(self.id_above(self.current.client, now_ms), limits.PARTS_WINDOW_SEQUENCES)
        return self._of_parts

    def renew(self, expired: ClientSession, floor: bytes, now_ms: int) -> None:
        """Replace the session `expired` by one whose id is above `floor`, unless it has been replaced already.

        Callers use this after a shard has evicted the session, and when its window is blocked.
        """
        if expired is self.current:
            client = self.id_above(floor, now_ms)
            if self.announce is not None:
                self.announce(client)
            self.current = ClientSession(client)
        elif expired is self._of_parts:
            self._of_parts = ClientSession(self.id_above(floor, now_ms), limits.PARTS_WINDOW_SEQUENCES)

    def wall_ms(self, now_ms: int) -> int:
        """Convert the router's time `now_ms` to milliseconds since 1970."""
        return self._wall_offset_ms + now_ms

    def id_above(self, floor: bytes, now_ms: int) -> ClientId:
        """A new client id, created after this floor. It changes no session."""
        return client_id(timestamp_above(floor, self.wall_ms(now_ms)), self._rng)
