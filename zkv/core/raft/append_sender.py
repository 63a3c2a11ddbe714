"""How a leader builds appends and heartbeats, and when it must send without entries (Raft 5.3)."""

from collections.abc import Collection
from typing import Final, NamedTuple

from zkv import limits
from zkv.core.raft.log import Log
from zkv.core.raft.messages import AppendRequest, Entry
from zkv.core.raft.progress import Phase, Progress
from zkv.core.raft.ready import Ready, Timing
from zkv.ids import ReplicaId, ShardId

_PROBE_BYTES_MAX: Final = 4 * 1024


class ReplicaTerm(NamedTuple):
    """Shard, replica and term: the sender fields of each message."""

    shard: ShardId
    replica: ReplicaId
    term: int


class HeartbeatTimer:
    """When a leader must send although it has no new entries.

    Heartbeats are due at multiples of their interval. All leaders of a node therefore send them together, in one frame
    for each peer, however many shards there are.

    A commit is announced by the next append. Without an append, a commit notice is due at the next multiple of
    `Timing.commit_notify_ms`. Followers then apply the commit soon, and under load it rarely costs a message, even if
    the load is spread over many shards.
    """

    __slots__ = (
        "_commit_notify_ms",
        "_heartbeat_ms",
        "_round",
        "commit_notice_at_ms",
        "commit_notice_due",
        "commit_to_announce",
        "heartbeat",
        "heartbeat_at_ms",
    )

    def __init__(self, timing: Timing, now_ms: int) -> None:
        self._heartbeat_ms = timing.heartbeat_ms
        self._commit_notify_ms = timing.commit_notify_ms
        self.heartbeat_at_ms = self._next_heartbeat_ms(now_ms)
        self.commit_notice_at_ms: int | None = None
        self.commit_to_announce = 0  # the commit index that the notice must announce
        self.heartbeat = False
        self.commit_notice_due = False
        self._round = 0  # the last heartbeat's round, or the last round before a skipped heartbeat

    @property
    def due_ms(self) -> int:
        """When `tick` is needed next."""
        return (
            self.heartbeat_at_ms
            if self.commit_notice_at_ms is None
            else min(self.heartbeat_at_ms, self.commit_notice_at_ms)
        )

    def tick(self, now_ms: int) -> None:
        """Set `heartbeat` and `commit_notice_due` if their time has come. The next `ready` sends the messages."""
        if self.commit_notice_at_ms is not None and now_ms >= self.commit_notice_at_ms:
            self.commit_notice_due = True
            self.commit_notice_at_ms = None
        if now_ms >= self.heartbeat_at_ms:
            self.heartbeat = True
            self.heartbeat_at_ms = self._next_heartbeat_ms(now_ms)

    def skip(self, peers: Collection[Progress], round_: int) -> None:
        """Cancel the due heartbeat if there are `peers`, and all have answered a round after the last heartbeat.

        With many shards that are rarely written, most messages would otherwise be heartbeats. `round_` is the last
        round sent.
        """
        skipped = bool(peers) and all(peer.has_answered_since(self._round) for peer in peers)
        self._round = round_ + (not skipped)
        self.heartbeat = not skipped

    def _next_heartbeat_ms(self, now_ms: int) -> int:
        return now_ms - now_ms % self._heartbeat_ms + self._heartbeat_ms

    def send_now(self, now_ms: int) -> None:
        """Make a heartbeat due at once and schedule the next one, when the leader wakes from hibernation."""
        self.heartbeat = True
        self.heartbeat_at_ms = self._next_heartbeat_ms(now_ms)

    def resume(self, now_ms: int, round_: int) -> None:
        """End a quiet time after `round_`: the next `tick` sends a heartbeat, which no earlier reply cancels."""
        self.heartbeat_at_ms, self._round = now_ms, round_

    def commit_moved(self, now_ms: int, commit: int, *, at_once: bool = False) -> None:
        """Schedule a notice that tells the followers the new commit index, unless one is scheduled already.

        With `at_once`, it is due now, because other nodes wait until the followers have applied the entry.
        """
        if at_once:
            self.commit_notice_due, self.commit_to_announce = True, commit
        if self.commit_notice_at_ms is None:
            self.commit_to_announce = commit
            self.commit_notice_at_ms = now_ms - now_ms % self._commit_notify_ms + self._commit_notify_ms


class AppendSender:
    """Builds the appends and heartbeats of one round."""

    __slots__ = ("_entries", "_hibernate", "_lease", "_log", "_round", "_sender", "_since_ms")

    def __init__(
        self, sender: ReplicaTerm, log: Log, round_: int, since_ms: int, *, lease: bool, hibernate: bool
    ) -> None:
        """Prepare one round. A peer counts as up if it has answered after `since_ms`.

        With `lease`, the messages echo the peers' timestamps. With `hibernate`, they offer hibernation.
        """
        self._sender = sender
        self._log = log
        self._round = round_
        self._since_ms = since_ms
        self._lease = lease
        self._hibernate = hibernate
        self._entries: dict[int, tuple[Entry, ...]] = {}  # by previous index: most peers get the same entries

    def send_entries(self, peer: Progress, out: Ready) -> bool:
        """Add appends with all entries that the peer's window allows to `out`. Return whether there was any append.

        A probe can be an append without entries. If the peer needs compacted entries, request a snapshot for it
        instead, or only probe it by heartbeats if it is down.
        """
        log = self._log
        was_sent = False
        while peer.may_send(log):
            after = peer.next - 1
            term = log.term_at(after)
            if term is None:
                self._request_snapshot(peer, out)
                break
            entries = self._entries.get(after)
            if entries is None:
                entries = self._entries[after] = log.take(after, limits.APPEND_BYTES_MAX)
            if peer.last_index_max:
                entries = entries[: peer.last_index_max - after]
            if peer.phase is Phase.PROBE and log.bytes_between(after, after + len(entries)) > _PROBE_BYTES_MAX:
                entries = ()  # a heartbeat would pass them, and its reply would have them sent again
            self._send(peer, after, term, entries, out)
            peer.sent(after + len(entries))
            was_sent = True
        return was_sent

    def heartbeat(self, peer: Progress, out: Ready) -> None:
        """Add an append without entries to `out`. It names the last entry sent, so the reply shows a lost append.

        If that entry is compacted, it names the position before every log.
        """
        after = peer.next - 1
        term = self._log.term_at(after)
        if term is None:
            # the position before every log: always accepted, and the reply contains the peer's match index
            after = term = 0
        self._send(peer, after, term, (), out)

    def _request_snapshot(self, peer: Progress, out: Ready) -> None:
        """The peer needs compacted entries: request a snapshot if the peer is up, else probe it by heartbeats."""
        if peer.is_active(self._since_ms):
            peer.phase = Phase.SNAPSHOT
            out.snapshots.append(peer.member)
        else:
            peer.become_probe(peer.next, paused=True)

    def _send(self, peer: Progress, after: int, term: int, entries: tuple[Entry, ...], out: Ready) -> None:
        commit = self._log.committed
        peer.sent_commit = commit
        shard, own, own_term = self._sender
        echo_ms = peer.stamp_ms if self._lease else -1
        target = peer.member.replica
        message = AppendRequest(
            shard, own, target, own_term, after, term, commit, self._round, echo_ms, entries, self._hibernate
        )  # positional arguments are twice as fast, and this runs for each peer in each turn
        out.messages.append((peer.member, message))
