"""Thrifty replication: send appends to a bare majority first, and to the other voters later, in larger batches.

Source: "thrifty" in Moraru et al., There Is More Consensus in Egalitarian Parliaments, SOSP 2013, section 6.
"""

from collections.abc import Sequence
from typing import Final

from zkv import limits
from zkv.core.raft.log import Log
from zkv.core.raft.progress import Phase, Progress
from zkv.core.raft.quorum import majority
from zkv.ids import NodeId

SLOW_PEER_BACKOFF_MS: Final = 5_000  # how long a slow peer stays out of the preferred peers


class ThriftyReplication:
    """Decides which appends of one leader can wait.

    New entries go at once to the preferred peers: as many voters as form a majority with the leader. The other voters
    get them with the commit notice, or earlier if much has accumulated. That needs fewer messages, turns and flushes
    for the same guarantee. The preferred peers are on the next nodes by name, for all shards that a node leads. One
    message then carries the new entries of hundreds of shards, and one reply acknowledges them.

    If no entry is committed within the timeout, a preferred peer is slow. The others then get all entries at once, and
    a peer that answers replaces the slow one. The slow peer returns after it has answered and `SLOW_PEER_BACKOFF_MS`
    have passed. The timeout is `Timing.thrifty_timeout_ms`, or four times the usual commit time if that is longer: if
    all peers are slow, more messages would make them slower. It is never more than ten times `thrifty_timeout_ms`.
    """

    __slots__ = (
        "_commit_time",
        "_log",
        "_others",
        "_peers",
        "_preferred",
        "_replaced_ms",
        "_send_to_all_until",
        "_since_ms",
        "_timeout_ms",
        "commit_overdue_ms",
    )

    def __init__(self, log: Log, timeout_ms: int) -> None:
        self._log = log
        self._timeout_ms = timeout_ms
        self._peers: list[Progress] = []
        self._preferred: list[Progress] = []
        self._others: list[Progress] = []
        self._replaced_ms = 0  # when a preferred peer was replaced; 0: none was
        self._send_to_all_until = 0  # entries up to this index need more copies than a majority
        self._since_ms = 0  # time of the last commit, or of the first new entry after an idle time
        self._commit_time = 0  # smoothed time from there to the next commit, in eighths of a millisecond
        self.commit_overdue_ms = 0  # entries that are uncommitted at this time go to all voters

    def choose(self, voting: Sequence[Progress], here: NodeId) -> None:
        """Choose the preferred peers among `voting`, the other voters: those on the next nodes after `here`.

        `here` is the leader's node. `voting` is empty if the leader has no vote: it then needs all voters.
        """
        self._peers = sorted(voting, key=lambda peer: (peer.member.node <= here, peer.member.node))
        self._choose_preferred()

    def _choose_preferred(self) -> None:
        needed = majority(len(self._peers) + 1) - 1
        self._preferred, self._others = self._peers[:needed], self._peers[needed:]
        self._replaced_ms = 0

    def entries_added(self, now_ms: int) -> None:
        """Start the timeout for the next commit. Entries that are uncommitted at its end go to all voters."""
        self._since_ms = now_ms
        timeout_ms = self._timeout_ms
        self.commit_overdue_ms = now_ms + min(max(timeout_ms, self._commit_time // 2), 10 * timeout_ms)

    def committed(self, now_ms: int) -> None:
        """Note a commit: update the usual commit time, and start the timeout again.

        After SLOW_PEER_BACKOFF_MS, the first choice of preferred peers returns if all peers have answered meanwhile.
        """
        self._commit_time += now_ms - self._since_ms - self._commit_time // 8
        self.entries_added(now_ms)
        if self._replaced_ms and now_ms >= self._replaced_ms + SLOW_PEER_BACKOFF_MS:
            if all(peer.is_active(self._replaced_ms) for peer in self._peers):
                self._choose_preferred()
            else:
                self._replaced_ms = now_ms

    def send_to_all(self) -> None:
        """Stop deferring the entries so far, so that the next round sends them to all voters."""
        self._send_to_all_until = self._log.last_index

    def answered(self, peer: Progress, now_ms: int) -> None:
        """After the timeout, let this peer replace a preferred peer that has fewer entries."""
        if now_ms < self.commit_overdue_ms or peer not in self._others:
            return
        for place, first in enumerate(self._preferred):
            if first.match < peer.match:
                self._others[self._others.index(peer)] = first
                self._preferred[place] = peer
                self._replaced_ms = now_ms
                return

    def defers(self, peer: Progress, now_ms: int, *, notice_due: bool) -> bool:
        """Whether the new entries for this peer can wait. `notice_due`: a commit notice is scheduled.

        Only a voter in REPLICATE that is not preferred waits: until the commit is overdue, or after the commit until
        the notice. It does not wait if it lacks THRIFTY_BYTES_MAX, or entries that `send_to_all` has covered.
        """
        if peer not in self._others or peer.phase is not Phase.REPLICATE or peer.next <= self._send_to_all_until:
            return False
        log = self._log
        waits = now_ms < self.commit_overdue_ms if log.committed < log.last_index else notice_due
        return waits and log.bytes_between(peer.next - 1, log.last_index) < limits.THRIFTY_BYTES_MAX

    def shortcut_peer(self) -> Progress | None:
        """After a proposal among three voters, return the one peer that gets the entries now.

        The entries for the other peer are then deferred until `commit_overdue_ms`, or after their commit until the
        commit notice. None: the case is not that simple, and `defers` must decide for each peer.
        """
        if len(self._peers) != 2 or self._replaced_ms:
            return None
        second = self._others[0]
        if second.phase is not Phase.REPLICATE or not self._send_to_all_until <= second.match == second.next - 1:
            return None
        size = self._log.bytes_after(second.match)
        return self._preferred[0] if size < limits.THRIFTY_BYTES_MAX and size <= limits.APPEND_BYTES_MAX else None

    def retry_at_ms(self) -> int:
        """Return when the deferred entries must be sent, if they are not committed by then.

        If the whole log is committed, or no peer with deferred entries may get an append now, the result is 0.
        """
        last = self._log.last_index
        if self._log.committed < last:
            for peer in self._others:
                if peer.next <= last and peer.may_send(self._log):
                    return self.commit_overdue_ms
        return 0
