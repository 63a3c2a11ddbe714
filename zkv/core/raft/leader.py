"""The state of a leader: progress of its peers, heartbeats, lease, reads, and leader transfer.

It is created when a replica wins an election, and dropped when the replica steps down.
"""

from zkv.core.raft.append_sender import AppendSender, HeartbeatTimer, ReplicaTerm
from zkv.core.raft.election import FOREVER_MS, ElectionTimer, LeaderTransfer
from zkv.core.raft.hibernation import Hibernation
from zkv.core.raft.leader_lease import HeartbeatRounds, LeaseGuard
from zkv.core.raft.log import Log
from zkv.core.raft.messages import AppendReply, AppendRequest, Entry, EntryKind, Member, Membership, TimeoutNow
from zkv.core.raft.progress import Phase, Progress, limit_removed_peers
from zkv.core.raft.quorum import majority, quorum_value
from zkv.core.raft.read_index import ReadState, ReadTicket
from zkv.core.raft.ready import Ready, Timing
from zkv.core.raft.thrifty import ThriftyReplication
from zkv.ids import NodeId, ReplicaId


class LeaderState:
    """What a replica keeps while it leads, for one term: it replicates the log, and knows when reads are safe.

    Invariants:

    - `peers` has each member of the applied membership, except the leader
    - the leader has no lease before its first entry is applied, or after it has sent a TimeoutNow (rules 8, 10)
    - while there is a `guard`, no proposed entry changes a row that a cache may serve (rule 58)

    `term_start` is the index of its first entry. Once that entry is committed, all earlier entries are committed too.
    `rounds` numbers its sends, for the lease and for reads. `thrifty` decides which peers get new entries first.
    """

    __slots__ = (
        "_any_disk_full",
        "_awaited",
        "_check_quorum_from_ms",
        "_is_only_voter",
        "_is_voter",
        "_log",
        "_sender",
        "_timing",
        "_voting_peers",
        "_woke_ms",
        "grace_ms",
        "guard",
        "heartbeat_timer",
        "hibernation",
        "peers",
        "rolled_back",
        "rounds",
        "term_start",
        "thrifty",
        "transfer",
        "voters",
    )

    def __init__(self, sender: ReplicaTerm, log: Log, membership: Membership, timing: Timing, now_ms: int) -> None:
        """Begin to lead. `log` ends before the first entry of the term, which the caller appends next."""
        self._sender = sender
        self._log = log
        self._timing = timing
        self.term_start = log.last_index + 1
        self.peers: dict[ReplicaId, Progress] = {}
        self.rounds = HeartbeatRounds()
        self.guard: LeaseGuard | None = None
        self.rolled_back: dict[Member, int] = {}  # peers that lack entries up to this index, which they acknowledged
        self.thrifty = ThriftyReplication(log, timing.thrifty_timeout_ms)
        self.heartbeat_timer = HeartbeatTimer(timing, now_ms)
        self.hibernation = Hibernation(now_ms, timing.hibernate_after_ms)
        self.transfer = LeaderTransfer()
        self._check_quorum_from_ms = self._woke_ms = now_ms
        self.grace_ms = 0  # see `ElectionGate`
        self._any_disk_full = False
        self._awaited: tuple[Progress, tuple[Entry, ...]] | None = None  # the shortcut append since the last `tick`
        self.set_membership(membership, now_ms)

    def set_membership(self, membership: Membership, now_ms: int) -> list[Progress]:
        """Track the peers of this membership from now on, and return the peers that it no longer contains.

        This chooses the preferred peers again, and aborts a leader transfer whose target is no longer a voter.
        """
        own = self._sender.replica
        members = {member.replica: member for member in (*membership.voters, *membership.learners)}
        removed = [peer for replica, peer in self.peers.items() if replica not in members]
        next_index = self._log.last_index + 1
        self.peers = {
            replica: self.peers.get(replica) or Progress(member, next_index=next_index, now_ms=now_ms)
            for replica, member in members.items()
            if replica != own
        }
        self.voters = voters = [member.replica for member in membership.voters]
        self._is_voter = own in voters
        self._voting_peers = [self.peers[replica] for replica in voters if replica != own]
        self._is_only_voter = voters == [own]
        if self._is_voter:
            self.thrifty.choose(self._voting_peers, members[own].node)
        else:
            self.thrifty.choose((), NodeId(""))
        if self.transfer.target is not None and self.transfer.target not in voters:
            self.transfer.target = None
        self._any_disk_full = any(peer.disk_full for peer in self.peers.values())
        self._update_answered_round()
        self.rounds.count_promises(voters, own)
        return removed

    def propose(self, kind: EntryKind, payload: bytes, now_ms: int) -> Entry | None:
        """Append an entry and return it. Return None if it changes a row that a cache may serve (rule 58)."""
        if self.guard is not None and not self.guard.permits(kind, payload):
            return None
        return self.append(kind, payload, now_ms)

    def append(self, kind: EntryKind, payload: bytes, now_ms: int) -> Entry:
        """Append an entry of this term to the log and return it. This ends hibernation, and ignores `guard`."""
        self.wake(now_ms)
        log = self._log
        if log.committed == log.last_index:
            self.thrifty.entries_added(now_ms)
        entry = Entry(self._sender.term, log.last_index + 1, int(kind), payload)
        log.append((entry,))
        return entry

    def committed(self, now_ms: int) -> None:
        """Note that the commit index has advanced, and schedule the notice that tells the followers."""
        self.thrifty.committed(now_ms)
        self.heartbeat_timer.commit_moved(now_ms, self._log.committed, at_once=bool(self._log.pending_range_changes))

    # Time

    def next_deadline_ms(self) -> int:
        """When `tick` is needed next. Without peers, only hibernation needs the heartbeat timer."""
        return self.heartbeat_timer.due_ms if self.peers or self._timing.hibernate_after_ms else FOREVER_MS

    def tick(self, now_ms: int, *, paused: bool = False) -> bool:
        """Mark heartbeats and commit notices as due, offer hibernation if idle, and abort an overdue transfer.

        Return False if no majority answers, which is checked at each heartbeat: the caller must then step down. If the
        process was `paused`, that check is deferred.
        """
        self._awaited = None
        if paused:
            self.defer_quorum_check(now_ms + 2 * self._timing.heartbeat_ms)
        if self.hibernation.active:
            return True
        self.heartbeat_timer.tick(now_ms)
        if self.transfer.target is not None and now_ms >= self.transfer.deadline_ms:
            self.transfer.target = None
        if not self.heartbeat_timer.heartbeat:
            return True
        if self._may_hibernate(now_ms):
            self.hibernation.begin(self.rounds.current + 1)
        is_required = self.hibernation.offered or self.transfer.target is not None
        self.heartbeat_timer.skip(() if is_required else self.peers.values(), self.rounds.current)
        return self._has_quorum(now_ms)

    @property
    def transfer_failed(self) -> bool:
        """Whether a transfer was aborted after its TimeoutNow: the leader has no lease for the rest of this term."""
        return self.transfer.ordered and self.transfer.target is None

    def wake(self, now_ms: int) -> None:
        """A request arrived: end the hibernation of the Raft group, or postpone it."""
        if self.hibernation.end(now_ms):
            self._woke_ms = now_ms
            self.heartbeat_timer.send_now(now_ms)
            self.defer_quorum_check(now_ms + self._timing.election_ms)  # hibernating peers sent no replies

    @property
    def is_quiet(self) -> bool:
        """Whether the heartbeats of the node replace those of this leader (`core.multiraft.node_heartbeats`)."""
        return self.heartbeat_timer.heartbeat_at_ms == FOREVER_MS

    def _may_hibernate(self, now_ms: int) -> bool:
        """Whether the Raft group may hibernate: it has had no recent request, and nothing is left to send or apply.

        A leader transfer, a learner, or a peer with a full disk also prevents hibernation.
        """
        log = self._log
        if not self.hibernation.is_due(now_ms):
            return False
        if self.transfer.target is not None or self.rounds.wanted or not log.is_idle:
            return False
        has_learners = len(self._voting_peers) != len(self.peers)
        return not has_learners and all(peer.is_idle(log) and not peer.disk_full for peer in self._voting_peers)

    def defer_quorum_check(self, until_ms: int) -> None:
        """Skip the quorum check until `until_ms`: after a pause of the process, replies may wait in its queue."""
        self._check_quorum_from_ms = until_ms

    def _has_quorum(self, now_ms: int) -> bool:
        """Whether a majority of the voters answered within an election timeout (check-quorum, Raft 9.6).

        The result is always True while the check is deferred.
        """
        return now_ms < self._check_quorum_from_ms or self.is_followed(now_ms)

    def is_followed(self, now_ms: int) -> bool:
        """Whether a majority has answered, or the leader has woken, within an election timeout and its extension."""
        replies_ms = [peer.last_reply_ms for peer in self._voting_peers]
        if self._is_voter:
            replies_ms.append(now_ms)
        return now_ms - max(quorum_value(replies_ms), self._woke_ms) < self._timing.election_ms + self.grace_ms

    # Replies

    def on_reply(self, reply: AppendReply, now_ms: int) -> bool:
        """Update a peer's progress, the lease and hibernation from a reply of this term.

        A peer that lacks entries which it had acknowledged is added to `rolled_back`. Return False if the reply is
        invalid, or is an outdated rejection. The caller advances the commit index.
        """
        peer = self.peers.get(reply.sender)
        if peer is None or not 0 <= reply.round <= self.rounds.current or reply.match > self._log.last_index:
            return False
        peer.last_reply_ms = now_ms
        if reply.disk_full is not peer.disk_full:
            peer.disk_full = reply.disk_full
            self._any_disk_full = any(other.disk_full for other in self.peers.values())
        if reply.round > peer.round:
            peer.round = reply.round
            peer.stamp_ms = reply.stamp_ms
            self._update_answered_round()
        if reply.hibernating and self.hibernation.offered:
            peer.hibernating_round = max(peer.hibernating_round, reply.round)
            first = self.hibernation.first_round
            self.hibernation.active = all(other.hibernating_round >= first for other in self.peers.values())
        if not reply.accepted and peer.has_lost_entries(reply):
            self.rolled_back[peer.member] = max(peer.match, peer.held_before)
            return True
        if not reply.accepted:
            peer.missing, peer.missing_round = reply.match, reply.round
            return peer.rejected(reply.match, self._next_index_after(reply))
        if reply.hint_index:
            lease_ms = reply.hint_index * self._timing.lease_ms // self._timing.election_ms_min
            self.rounds.promise(reply.sender, reply.round, lease_ms)
            self.rounds.count_promises(self.voters, self._sender.replica)
        peer.accepted(reply.match, self.rounds.current)
        self.thrifty.answered(peer, now_ms)
        if peer.phase is Phase.PROBE or (peer.phase is Phase.SNAPSHOT and peer.match >= self._log.start_index):
            peer.become_replicate()
        return True

    def _next_index_after(self, rejection: AppendReply) -> int:
        """The next index to probe after a rejection: after the last entry on which the two logs may agree.

        If that entry is compacted, the result is at or below the log's start, and the peer needs a snapshot.
        """
        start = self._log.start
        if rejection.hint_index < start.index:
            return rejection.hint_index + 1
        agreed = self._log.find_conflict(rejection.hint_index, rejection.hint_term)
        return agreed.index + 1 if agreed.term <= rejection.hint_term else start.index

    def quorum_match_index(self) -> int:
        """The last index on the disks of a majority. The leader's own copy counts only after its flush."""
        indexes = [peer.match for peer in self._voting_peers]
        if self._is_voter:
            indexes.append(self._log.persisted)
        return quorum_value(indexes)

    def no_peer_has_uncommitted(self) -> bool:
        """Whether there are other voters, and none of them is known to hold an uncommitted entry."""
        committed = self._log.committed
        return not self._is_only_voter and not [peer for peer in self._voting_peers if peer.match > committed]

    # Full disks (rule 6)

    def lacks_disk_quorum(self, now_ms: int) -> bool:
        """Whether full disks leave no majority of voters that answer and have disk space.

        The full voters then get the entries of the log, for which they have a reserve. Client writes are refused.
        """
        if not self._any_disk_full:
            return False
        since_ms = self._active_since_ms(now_ms)
        with_space = sum(peer.is_active(since_ms) and not peer.disk_full for peer in self._voting_peers)
        return with_space + self._is_voter < majority(len(self._voting_peers) + self._is_voter)

    @property
    def has_full_peer(self) -> bool:
        """Whether a peer has reported a full disk."""
        return self._any_disk_full

    def peers_without_disk_space(self) -> list[ReplicaId]:
        """The peers that reported a full disk. A damaged peer also reports that if it only lacks memory."""
        return [replica for replica, peer in self.peers.items() if peer.disk_full and not peer.is_damaged]

    def _peers_without_appends(self, now_ms: int) -> set[Progress]:
        """Return the peers that get no entries: their disks are full, and the others form a majority.

        A full peer that has not reached its `catch_up_to` still gets entries.
        """
        if not self._any_disk_full or self.lacks_disk_quorum(now_ms):
            return set()
        return {peer for peer in self.peers.values() if peer.disk_full and peer.match >= peer.catch_up_to}

    # Reads

    def holds_lease(self, now_ms: int) -> bool:
        """Whether no other leader can exist yet, and all entries committed before this term are applied (rule 8).

        An unapplied split or merge entry suspends the lease. Followers may have applied it, and another shard may
        already serve those keys.
        """
        if self._log.applied < self.term_start or self.transfer.ordered or self._log.pending_range_changes:
            return False
        return self.has_quorum_contact(now_ms)

    def takes_lease_read(self, now_ms: int) -> bool:
        """Whether a read can be served at this time without `tick` and `ready`. If so, it postpones hibernation."""
        if self.hibernation.offered or not self._timing.lease_reads or not self.holds_lease(now_ms):
            return False
        self.hibernation.last_request_ms = now_ms
        return True

    def promise_lease(self, timer: ElectionTimer) -> int:
        """Return the end of the lease for caches, and make this replica refuse votes until then.

        Return 0 if there is no lease, or while the leader or the members change. A cache never gets more than the
        default lease from now, because writes may have to wait for its end.
        """
        is_changing = self.transfer.target is not None or bool(self._log.pending_memberships)
        if is_changing or not self._timing.lease_reads or not self.holds_lease(timer.now_ms):
            return 0
        round_ms = timer.now_ms if self._is_only_voter else self.rounds.answered_sent_ms
        round_ms = max(round_ms, min(timer.now_ms, self.rounds.promised_until_ms - self._timing.lease_ms))
        timer.lease_promised(round_ms)
        return round_ms + self._timing.lease_ms

    def has_quorum_contact(self, now_ms: int) -> bool:
        """Whether this is the only voter, or a majority answered a round that was sent within the lease time."""
        return (
            self._is_only_voter
            or now_ms < self.rounds.answered_sent_ms + self._timing.lease_ms
            or now_ms < self.rounds.promised_until_ms
        )

    def ask_read(self) -> ReadTicket:
        """Return a ticket for a read that waits for the next round.

        The read also waits until the first entry of this term is applied, which commits all earlier entries.
        """
        self.rounds.wanted = True
        return ReadTicket(self._sender.term, self.rounds.current + 1, max(self._log.committed, self.term_start))

    def read_state(self, ticket: ReadTicket) -> ReadState:
        """Return READY once a majority has answered the ticket's round and its index is applied, else WAIT."""
        if self.rounds.answered >= ticket.round and self._log.applied >= ticket.index:
            return ReadState.READY
        return ReadState.WAIT

    # Members

    def reject_reason(self, change: str, member: ReplicaId, kept: int, now_ms: int) -> str | None:
        """Return why a membership change or a split cannot start now, or None (rule 11).

        `change` is "split" or the kind of change for `member`. A removal must leave `kept` live voters. If only the
        leases of read caches are in the way, this call revokes them.

        A split creates a Raft group from the voters of this one. A voter that lags could have to wait for its new
        leader.
        """
        if self._log.pending_memberships:
            return "another membership change is in progress"
        if self.transfer.target is not None:
            return "a leader transfer is in progress"
        if self._log.committed < self.term_start:
            return "the leader has not yet committed an entry of its own term"
        if change == "split" and not all(self.is_caught_up(peer.member.replica, now_ms) for peer in self._voting_peers):
            return "some voters do not answer or have not caught up"
        if change == "promote" and not self.is_caught_up(member, now_ms):
            return f"replica {member} has not caught up"
        if change == "remove" and not self.quorum_without(member, kept, now_ms):
            return f"without replica {member}, too few live and caught-up voters would remain"
        if self.guard is not None:
            self.guard.revoke()
            return "it waits for the leases of read caches"
        return None

    def quorum_without(self, member: ReplicaId, kept: int, now_ms: int) -> bool:
        """Whether a majority of the voters without `member`, and at least `kept`, are live and caught up."""
        since_ms = self._active_since_ms(now_ms)
        others = [peer for peer in self._voting_peers if peer.member.replica != member]
        healthy = sum(peer.is_active(since_ms) and peer.is_caught_up(self._log) for peer in others)
        leader_stays = self._is_voter and member != self._sender.replica
        count = len(others) + leader_stays
        return count > 0 and healthy + leader_stays >= max(majority(count), kept)

    def is_caught_up(self, member: ReplicaId, now_ms: int) -> bool:
        """Whether the member can become a voter: it answers, and lacks at most one append."""
        peer = self.peers.get(member)
        return peer is not None and peer.is_active(self._active_since_ms(now_ms)) and peer.is_caught_up(self._log)

    def start_transfer(self, target: ReplicaId, now_ms: int) -> bool:
        """Start a leader transfer to `target`, and return whether one to that replica is now in progress.

        The target must be another voter that answers. Its disk may be full only if no majority has space. A new
        transfer revokes the leases of caches, and appends an empty entry for all voters.
        """
        if self.transfer.target is not None:
            return self.transfer.target == target
        peer = self.peers.get(target)
        if peer is None or peer not in self._voting_peers or (peer.disk_full and not self.lacks_disk_quorum(now_ms)):
            return False
        if not peer.is_active(self._active_since_ms(now_ms)) and now_ms >= self._check_quorum_from_ms:
            return False
        if peer.is_damaged:
            return False
        self.transfer.target = target
        self.transfer.deadline_ms = now_ms + self._timing.election_ms
        self.transfer.sent = False
        if self.guard is not None:
            self.guard.revoke()
        self.append(EntryKind.NOOP, b"", now_ms)  # see `_send_timeout_now`
        self.thrifty.send_to_all()
        return True

    # Sending

    def _needs_append(self, peer: Progress, now_ms: int) -> bool:
        if not peer.may_send(self._log):
            return False
        timer = self.heartbeat_timer
        at_once = timer.heartbeat or timer.commit_notice_due or self._any_disk_full
        return at_once or not self.thrifty.defers(peer, now_ms, notice_due=timer.commit_notice_at_ms is not None)

    def has_messages(self, now_ms: int) -> bool:
        """Whether `send` may have messages."""
        timer = self.heartbeat_timer
        if timer.heartbeat or timer.commit_notice_due or self.rounds.wanted or self.transfer.target is not None:
            return True
        return bool([peer for peer in self.peers.values() if self._needs_append(peer, now_ms)])

    def send(self, out: Ready, now_ms: int) -> None:
        """Add the due appends, heartbeats, commit notices and rounds for reads to `out`, as one round.

        `out` also gets the TimeoutNow of a leader transfer, the peers that need a snapshot, and those in `rolled_back`.
        """
        if self.rolled_back:
            out.rolled_back, self.rolled_back = self.rolled_back, {}
        timer = self.heartbeat_timer
        heartbeat, notice, read_waits = timer.heartbeat, timer.commit_notice_due, self.rounds.wanted
        if self._log.pending_memberships:
            limit_removed_peers(self.peers, self._log, self.term_start)
        skipped = self._peers_without_appends(now_ms) if self._any_disk_full else ()
        waiting = [peer for peer in self.peers.values() if peer not in skipped and self._needs_append(peer, now_ms)]
        if heartbeat or notice or read_waits or waiting:
            timer.heartbeat = timer.commit_notice_due = False
            sender = self._start_round(now_ms)
            for peer in self.peers.values():
                got_append = peer in waiting and sender.send_entries(peer, out)
                needs_notice = notice and peer.sent_commit < timer.commit_to_announce
                # A heartbeat is sent even beside an append, because its reply waits for no flush.
                if heartbeat or (not got_append and (read_waits or needs_notice)):
                    sender.heartbeat(peer, out)
            if self._is_only_voter:
                self._update_answered_round()
                self.hibernation.active = self.hibernation.offered
            if notice and any(peer.sent_commit < self._log.committed for peer in self.peers.values()):
                timer.commit_moved(now_ms, self._log.committed)
        if self.transfer.target is not None and (heartbeat or not self.transfer.sent):
            self._send_timeout_now(self.transfer.target, out, now_ms)

    def notify_removed(self, removed: list[Progress], out: Ready, now_ms: int) -> None:
        """Send removed peers the commit index once more, so that they learn of their removal."""
        sender = self._start_round(now_ms)
        for peer in removed:
            sender.heartbeat(peer, out)

    def _start_round(self, now_ms: int) -> AppendSender:
        lease, since_ms = self.holds_lease(now_ms), self._active_since_ms(now_ms)
        round_, hibernate = self.rounds.start(now_ms), self.hibernation.offered
        return AppendSender(self._sender, self._log, round_, since_ms, lease=lease, hibernate=hibernate)

    def _send_timeout_now(self, target: ReplicaId, out: Ready, now_ms: int) -> None:
        """Send TimeoutNow once the target and a majority have all entries on disk, and no cache has a lease.

        The leader's own lease ends before the send. Each transfer starts with a new entry. Its acknowledgement proves
        that the target is up and can persist a vote. Otherwise the shard could lose its leader to a failed target or a
        stalled disk, and with it all reads.
        """
        peer, last = self.peers[target], self._log.last_index
        if peer.match != last or self._log.committed != last:
            return
        if self.guard is not None:
            return  # the target could accept writes while a cache serves the old rows (rule 58)
        if not self.transfer.sent:  # the target's request for a vote needs another round trip
            self.transfer.deadline_ms = now_ms + self._timing.election_ms
        self.transfer.sent = self.transfer.ordered = True
        shard, own, term = self._sender
        out.messages.append((peer.member, TimeoutNow(shard, own, target, term, last)))

    # Shortcut turns: each method does the usual case, or returns nothing and changes nothing

    def send_by_shortcut(self, now_ms: int) -> tuple[Member, AppendRequest] | None:
        """Return the only append of a shortcut turn and its peer, or None if `send` is needed.

        The peer must have all earlier entries, and nothing else may be due. The entries count as handed out for the
        disk. A term and a leader transfer need no check: each begins with an entry that the log allows in no shortcut,
        and a transfer allows no later one.
        """
        log, timer, rounds = self._log, self.heartbeat_timer, self.rounds
        if timer.heartbeat or timer.commit_notice_due or rounds.wanted:
            return None
        if len(self.peers) != 2 or self._any_disk_full or self.rolled_back or now_ms >= self.thrifty.commit_overdue_ms:
            return None
        peer, after = self.thrifty.shortcut_peer(), log.applied
        if peer is None or peer.match != after:
            return None
        entries = log.hand_out_by_shortcut()
        if not entries:
            return None
        echo_ms = peer.stamp_ms if self.has_quorum_contact(now_ms) else -1
        peer.next, peer.sent_commit, self._awaited = log.last_index + 1, after, (peer, entries)
        (shard, own, term), member, round_ = self._sender, peer.member, rounds.start(now_ms)
        request = AppendRequest(shard, own, member.replica, term, after, term, after, round_, echo_ms, entries, False)
        return member, request

    def commit_by_shortcut(self, reply: AppendReply, now_ms: int) -> tuple[Entry, ...]:
        """Commit and return the entries of the last shortcut append if `reply` accepts them, else return ().

        This is the usual case of `tick`, `on_reply` and `committed`. A full turn calls `tick` before it changes a
        leader. Without a tick, the checks of `send_by_shortcut` hold. After a pause of the process, a heartbeat is due.
        """
        awaited, log, rounds = self._awaited, self._log, self.rounds
        if awaited is None or now_ms >= self.heartbeat_timer.due_ms:
            return ()
        peer, entries = awaited
        if reply.sender != peer.member.replica or not reply.accepted or reply.disk_full:
            return ()
        if reply.round != rounds.current or not reply.match == log.last_index == log.persisted:
            return ()
        self._awaited = None
        peer.last_reply_ms, peer.round, peer.stamp_ms = now_ms, reply.round, reply.stamp_ms
        peer.accepted(reply.match, reply.round)
        rounds.answer(reply.round)
        log.committed = reply.match
        self.committed(now_ms)
        return entries

    def _active_since_ms(self, now_ms: int) -> int:
        """Return the time one election timeout ago. A peer that has answered since then counts as up."""
        return now_ms - self._timing.election_ms

    def _update_answered_round(self) -> None:
        answered = [peer.round for peer in self._voting_peers]
        if self._is_voter:
            answered.append(self.rounds.current)
        self.rounds.answer(quorum_value(answered))
