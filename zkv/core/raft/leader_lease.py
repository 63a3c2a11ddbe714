"""The rounds of heartbeats that give a leader its lease (rule 8).

A round is everything that a leader sends in one turn. If a majority of the voters answers a round, the leader has a
lease from the time of the send, because these voters refuse votes for a while (rule 9).
"""

from collections import deque
from typing import Protocol

from zkv.core.raft.messages import EntryKind
from zkv.core.raft.quorum import quorum_value
from zkv.ids import ReplicaId

NEVER_MS = -(10**15)  # earlier than any clock reading


class LeaseGuard(Protocol):
    """Stands for the caches that rely on a leader's lease (rule 58). It removes itself when none is left."""

    def permits(self, kind: EntryKind, payload: bytes) -> bool:
        """Whether the entry may be proposed now. If not, the guard asks the caches to release the rows."""
        ...

    def revoke(self) -> None:
        """Ask all caches to stop relying on the lease."""
        ...


class HeartbeatRounds:
    """The rounds of one leader in one term, numbered from 1.

    `answered`: the latest round that a majority of the voters answered, the leader included. `wanted`: a read waits for
    a round that is not sent yet. `promised_until_ms`: the end of the lease that longer promises give (rule 78).
    """

    __slots__ = (
        "_invalid_until",
        "_promises",
        "_sent",
        "answered",
        "answered_sent_ms",
        "current",
        "promised_until_ms",
        "wanted",
    )

    def __init__(self) -> None:
        self.current = 0
        self.answered = 0
        self.wanted = False
        # Time of the SEND of the latest answered round: the arrival of the replies proves nothing about the time since.
        self.answered_sent_ms = NEVER_MS
        self.promised_until_ms = NEVER_MS
        self._promises: dict[ReplicaId, int] = {}  # until when each peer supports a lease
        self._invalid_until = 0  # the send times up to this round are invalid
        # (round, send time), only the first round of each millisecond, and none before the latest answered one. A
        # leader without replies steps down within an election timeout, which bounds the queue.
        self._sent: deque[tuple[int, int]] = deque()

    def start(self, now_ms: int) -> int:
        """Start the next round and return its number. Its send time is kept for the lease."""
        self.current += 1
        self.wanted = False
        if not self._sent or self._sent[-1][1] != now_ms:
            self._sent.append((self.current, now_ms))
        return self.current

    def answer(self, majority_round: int) -> None:
        """Note that a majority has answered up to `majority_round`: the lease now counts from that round's send.

        An older round changes nothing. A round that was sent before `invalidate` gives no lease.
        """
        if majority_round <= self.answered:
            return
        self.answered = majority_round
        sent = self._sent
        while len(sent) > 1 and sent[1][0] <= majority_round:
            sent.popleft()
        self.answered_sent_ms = sent[0][1] if majority_round > self._invalid_until else NEVER_MS

    def promise(self, peer: ReplicaId, round_: int, lease_ms: int) -> None:
        """Note that the peer supports a lease of `lease_ms` from the send of this round, if that time is known."""
        for first, sent_ms in self._sent:
            if first > round_:
                break
            self._promises[peer] = sent_ms + lease_ms

    def count_promises(self, voters: list[ReplicaId], own: ReplicaId) -> None:
        """Set `promised_until_ms` from a majority of these voters. The leader votes only after its lease is gone."""
        self._promises = {peer: until_ms for peer, until_ms in self._promises.items() if peer in voters}
        latest_ms = max(self._promises.values(), default=NEVER_MS)
        ends_ms = [latest_ms if voter == own else self._promises.get(voter, NEVER_MS) for voter in voters]
        self.promised_until_ms = quorum_value(ends_ms)

    def invalidate(self) -> None:
        """The clock went back: the rounds sent so far grant no lease. They still prove reads."""
        self._invalid_until = self.current
        self._sent.clear()
        self._promises.clear()
        self.answered_sent_ms = self.promised_until_ms = NEVER_MS
