"""One replica of a Raft group, without I/O (Raft: Ongaro and Ousterhout 2014, and Ongaro's thesis).

Input arrives through `tick`, `step`, `persisted` and `applied_to`. `ready` returns what to write, send and apply. Time
and randomness are passed in. Entries are opaque, except memberships.

Only this module changes terms and roles. The parts are in `leader`, `election`, `log`, `membership` and `read_index`.
"""

from collections.abc import Sequence

from zkv.core.raft.append_sender import ReplicaTerm
from zkv.core.raft.election import (
    FOREVER_MS,
    NO_REPLICA,
    ElectionTimer,
    ReplicaOrigin,
    Role,
    TermState,
    VoteTally,
    is_more_up_to_date,
    up_to_date,
)
from zkv.core.raft.election_gate import ElectionGate
from zkv.core.raft.eras import era_of, first_term_of_next_era
from zkv.core.raft.leader import LeaderState
from zkv.core.raft.log import Log, is_valid_append
from zkv.core.raft.membership import changed, decode_membership, encode_membership, find, voter_ids
from zkv.core.raft.messages import (
    AppendReply,
    AppendRequest,
    Entry,
    EntryKind,
    HardState,
    LogItem,
    Member,
    Membership,
    RaftMessage,
    TimeoutNow,
    VoteReply,
    VoteRequest,
)
from zkv.core.raft.progress import HeldEntries, Phase
from zkv.core.raft.quorum import majority
from zkv.core.raft.read_index import ReadState, ReadTicket, StalenessBound
from zkv.core.raft.ready import BEGINNING, EntryId, Ready, Rng, Timing
from zkv.ids import NodeId, ReplicaId, ShardId

__all__ = ["ReadState", "ReadTicket", "Replica", "Role"]


class Replica:
    """One voter or learner of one Raft group.

    Invariants:

    - applied <= committed <= last index
    - the term never falls
    - at most one vote in a term
    - `leader_state` exists exactly while the role is LEADER

    In each turn, the owner reads the clock after it has received the last message. It then calls `tick`, `step` for
    each message, and `ready`. It persists `hard_state` and `entries` in one flush, and sends `messages` at once. It
    sends `messages_after_flush` once everything handed out so far is on disk. It applies `committed`, and reports that
    by `applied_to`.

    A failed assertion is a bug in zkv. Late or invalid messages are dropped, and counted in `dropped`.

    This class is large because all its methods share the term, the role and the log.
    """

    def __init__(  # noqa: PLR0913  # the whole stored state and the environment; by keyword only
        self,
        *,
        id: ReplicaId,
        shard: ShardId,
        hard_state: HardState,
        membership: Membership,
        start: EntryId,
        entries: Sequence[Entry],
        commit: int,
        applied: int,
        timing: Timing,
        rng: Rng,
        now_ms: int,
        birth: ReplicaOrigin = ReplicaOrigin.RESTARTED,
        gate: ElectionGate | None = None,
    ) -> None:
        """Restore the replica from its stored state.

        `membership` is the one at `applied`; version 0 means an empty learner, which has none yet. `entries` are all
        flushed entries after `start`. `commit` is at least `applied`.

        A new replica has never acknowledged a leader, so it may vote without waiting an election timeout (rule 9).
        """
        self.id = id
        self.shard = shard
        self.membership = membership
        self.role = Role.FOLLOWER
        self.leader = NO_REPLICA
        self.log = Log(start, entries, committed=commit, applied=applied)
        self.leader_state: LeaderState | None = None
        self.disk_full = False  # the disk is nearly full: set by the owner, reported to the leader
        self.removed = False  # the removal of this replica is applied: it never campaigns again
        self.is_damaged = False  # set by the owner: it votes and appends, but never campaigns (rule 77)
        self.dropped = 0
        self._recovered: Membership | None = None  # see `recover_alone`
        self.leader_seen_ms: int | None = None  # when a leader last sent a message, or this replica last led
        self._timing = timing
        self._term_state = TermState(hard_state)
        self._voters = voter_ids(membership)
        if not birth and hard_state.term == 0:
            birth = ReplicaOrigin.CREATED
        self._election_timer = ElectionTimer(timing, rng, now_ms, origin=birth, only_voter=self._voters == {id})
        self._gate = gate or ElectionGate(timing)
        self._is_new = bool(birth)
        self._staleness = StalenessBound()
        self._tally = VoteTally()
        self._ready = Ready()
        self._is_hibernating = False  # as a follower
        self._held = HeldEntries()

    # Term, role and log

    @property
    def term(self) -> int:
        """The latest term that the replica has seen."""
        return self._term_state.term

    @property
    def published_term(self) -> int:
        """The latest term that no crash can undo: it has a leader, or is on disk here. Only this one is reported."""
        return self.term if self.leader != NO_REPLICA else self._term_state.durable_term

    @property
    def leadership(self) -> tuple[int, ReplicaId, bool]:
        """The published term, the leader, and whether this replica leads. The owner watches it for changes."""
        leader = self.leader
        term = self._term_state.term if leader != NO_REPLICA else self._term_state.durable_term
        return (term, leader, self.leader_state is not None)

    @property
    def leader_member(self) -> Member | None:
        """The member record of the leader, or None if it is unknown."""
        return find(self.membership, self.leader)

    @property
    def election_timer(self) -> ElectionTimer:
        """The election timer, which the node's heartbeats and its queue of campaigns also set."""
        return self._election_timer

    @property
    def has_leader_contact(self) -> bool:
        """Whether a leader's message, a restart or a promised lease lies within the minimum election timeout."""
        return self._election_timer.has_leader_contact

    @property
    def is_hibernating(self) -> bool:
        """Whether the replica neither sends nor expects heartbeats (`core.raft.hibernation`)."""
        return self._is_hibernating if self.leader_state is None else self.leader_state.hibernation.active

    @property
    def hard_state(self) -> HardState:
        """Term and vote, for a checkpoint of the log."""
        return HardState(self._term_state.term, self._term_state.vote)

    @property
    def committed(self) -> int:
        """The commit index. Entries are handed out only once they are also on this replica's disk."""
        return self.log.committed

    @property
    def applied(self) -> int:
        """The last index that the state machine has applied."""
        return self.log.applied

    @property
    def start(self) -> EntryId:
        """The entry before the first one in memory."""
        return self.log.start

    @property
    def last(self) -> EntryId:
        """The last entry, on disk or not."""
        return self.log.last

    @property
    def tail_bytes(self) -> int:
        """Size of the entries in memory."""
        return self.log.tail_bytes

    @property
    def uncommitted_bytes(self) -> int:
        """Size of the uncommitted entries. Above a limit, the owner returns Overloaded."""
        return self.log.uncommitted_bytes

    @property
    def has_pending_range_change(self) -> bool:
        """Whether the log has an unapplied split or merge entry."""
        return bool(self.log.pending_range_changes)

    def suffix(self, after: int) -> tuple[Entry, ...]:
        """The entries in memory with index > `after`."""
        return tuple(self.log.slice(after, self.log.last_index))

    def term_at(self, index: int) -> int | None:
        """Return the term of the entry at `index` if it is in memory or is `start`, and otherwise None."""
        return self.log.term_at(index)

    def log_bytes_between(self, after: int, until: int) -> int | None:
        """Size of the entries with after < index <= until, or None if some of them are no longer in memory."""
        return self.log.bytes_between(after, until) if after >= self.log.start_index else None

    # Input

    def tick(self, now_ms: int) -> None:
        """Set the clock before a turn's messages, and start what is due: a heartbeat, a step-down or an election."""
        paused = self._election_timer.advance(now_ms)
        if self.leader_state is not None:
            self._tick_leader(self.leader_state, paused=paused)
        elif self._election_timer.expired and not self._is_hibernating:
            needs_votes = len(self._voters) > 1 and self._can_campaign()
            if needs_votes and not self._gate.admits(self.id, self._election_timer, self.leader_member):
                return
            self._become_follower(self.term)
            self._election_timer.restart()
            if self._can_campaign():
                self._start_prevote()

    def clock_went_back(self) -> None:
        """Void the leases and staleness bounds, which rely on elapsed time (rules 8, 19)."""
        self._staleness.invalidate(self._election_timer.now_ms)
        if self.leader_state:
            self.leader_state.rounds.invalidate()

    def step(self, message: RaftMessage) -> None:
        """Act on an append, vote request, reply or TimeoutNow. Outdated or invalid messages count in `dropped`."""
        is_given_up = message.term < self._term_state.term and era_of(message.term) < era_of(self.term)  # rule 84
        if is_given_up or message.shard != self.shard or message.target != self.id or message.sender == self.id:
            self.dropped += 1
            return
        if not isinstance(message, AppendReply) and not (isinstance(message, AppendRequest) and message.hibernate):
            self.wake()
        match message:
            case AppendReply():
                is_valid = self._on_append_reply(message)
            case AppendRequest():
                is_valid = self._on_append_request(message)
            case VoteRequest():
                is_valid = self._on_vote_request(message)
            case VoteReply():
                is_valid = self._on_vote_reply(message)
            case TimeoutNow():
                is_valid = self._on_timeout_now(message)
        if not is_valid:
            self.dropped += 1

    def persisted(self, term: int, last: EntryId) -> None:
        """Count the entries up to `last` as on disk after their flush. That can commit them, or win an election.

        The call has no effect if the term is no longer `term`. It counts no entries if the log was truncated since: the
        index may name another entry. The next flush then covers the later state.
        """
        if not self._term_state.flushed(term):
            return
        self.log.stable_to(last)
        if self.role is Role.CANDIDATE:
            self._tally.count(self.id, granted=True)
            self._check_votes()
        elif self.leader_state is not None:
            self._advance_commit(self.leader_state)

    def applied_to(self, index: int) -> None:
        """Note that the state machine has applied up to `index`, and put those memberships into effect (rule 11)."""
        for entry in self.log.applied_to(index):
            self._apply_membership(decode_membership(entry.payload))

    def wake(self, *, is_leader_silent: bool = False) -> None:
        """End hibernation, or postpone it. `is_leader_silent`: its node has sent nothing for an election timeout.

        A leader wakes its followers. A follower expects heartbeats again, and campaigns soon if none arrives.
        """
        if self.leader_state is not None:
            self.leader_state.wake(self._election_timer.now_ms)
            if self.leader_state.is_quiet and not self.has_quorum_contact:
                self.leader_state.rounds.wanted = True
        elif self._is_hibernating:
            self._is_hibernating = False
            self._election_timer.retry_soon(has_waited=is_leader_silent)

    def leave_term(self, seen_term: int) -> None:
        """Become a follower in a term above both the present one and `seen_term`."""
        self._become_follower(max(self.term, seen_term) + 1)

    # Output

    def has_ready(self) -> bool:
        """Whether `ready` may return anything.

        Cheaper than `ready`: in many turns, a busy leader has nothing to return.
        """
        out = self._ready
        if out.messages or out.messages_after_flush or out.snapshots or self._term_state.is_new or self.log.has_work:
            return True
        return self.leader_state is not None and self.leader_state.has_messages(self._election_timer.now_ms)

    def ready(self, *, applies: bool = True) -> Ready:
        """Return what the owner must do now, each item once. `committed` is filled only with `applies`."""
        out, self._ready = self._ready, Ready()
        if self.leader_state is not None:
            self.leader_state.send(out, self._election_timer.now_ms)
        out.hard_state = self._term_state.to_write()
        out.entries = self.log.take_unstable()
        if applies:
            out.committed = self.log.take_committed()
        return out

    @property
    def may_apply_later(self) -> bool:
        """Whether no request, election or other shard waits until this replica applies its committed entries."""
        return self.leader_state is None and not self.log.pending_memberships and not self.log.pending_range_changes

    def next_deadline_ms(self) -> int:
        """When `tick` is needed next if no message arrives before."""
        leader = self.leader_state
        if leader is not None:
            return FOREVER_MS if leader.hibernation.active else leader.next_deadline_ms()
        return self._election_timer.hibernating_deadline_ms if self._is_hibernating else self._election_timer.due_ms

    @property
    def deferred_until_ms(self) -> int:
        """Return when `ready` must be called to send the deferred appends, if they are not committed by then.

        If this replica does not lead, or no deferred append can be sent now, the result is 0.
        """
        return 0 if self.leader_state is None else self.leader_state.thrifty.retry_at_ms()

    @property
    def needs_no_turn_after_flush(self) -> bool:
        """Whether the end of a flush gives this replica nothing to do.

        All committed entries must already be on its disk. It must also follow a leader, or lead peers that hold no
        uncommitted entry.
        """
        if self.leader == NO_REPLICA or self.log.committed > self.log.persisted:
            return False
        return self.leader_state is None or self.leader_state.no_peer_has_uncommitted()

    def log_item(self, entries: tuple[Entry, ...], hard_state: HardState | None = None) -> LogItem:
        """Return the log record for these entries and a new term or vote, with the present commit index."""
        return LogItem(self.id, None, hard_state, entries, self.log.committed)

    # Shortcut turns: each method does the usual case, or returns nothing and changes nothing

    def send_by_shortcut(self) -> tuple[Member, AppendRequest, int] | None:
        """Return the peer, the append and `deferred_until_ms` after a proposal, or None if `ready` is needed."""
        leader = self.leader_state
        if leader is None or self._ready.messages:  # a leader has none that wait for a flush
            return None
        sent = leader.send_by_shortcut(self._election_timer.now_ms)
        return None if sent is None else (sent[0], sent[1], leader.thrifty.commit_overdue_ms)

    def append_by_shortcut(self, request: AppendRequest, now_ms: int) -> tuple[Member, AppendReply] | None:
        """Append at a follower; return the leader and the reply to send after the flush. None: `step` is needed."""
        timer, log, term, sender = self._election_timer, self.log, request.term, request.sender
        if sender != self.leader or self.role is not Role.FOLLOWER or request.shard != self.shard:
            return None
        if self._is_hibernating or request.hibernate:
            return None
        if now_ms >= timer.deadline_ms or not timer.allows_shortcut(now_ms):
            return None
        leader = find(self.membership, sender)
        if leader is None or not self._term_state.allows_shortcut(term) or not log.append_by_shortcut(request):
            return None
        timer.now_ms = self.leader_seen_ms = now_ms
        timer.heartbeat_received()
        self._staleness.timestamp_echoed(request.commit, request.echo_ms, log.applied)
        stamp_ms, match, full = self._staleness.stamp(now_ms), log.last_index, self.disk_full
        reply = AppendReply(self.shard, self.id, sender, term, True, match, 0, 0, request.round, stamp_ms, full, False)
        return leader, reply

    def commit_by_shortcut(self, reply: AppendReply, now_ms: int) -> tuple[Entry, ...]:
        """Commit and return the entries that the reply to the last shortcut append accepts. (): `step` is needed."""
        leader = self.leader_state
        if leader is None or reply.term != self.term or reply.shard != self.shard:
            return ()
        entries = leader.commit_by_shortcut(reply, now_ms)
        if entries:
            self._election_timer.now_ms = now_ms
        return entries

    # Proposals

    def propose(self, kind: EntryKind, payload: bytes) -> Entry | None:
        """Append an entry. None: this replica does not lead, transfers its leadership, or waits for caches."""
        leader = self.leader_state
        if leader is None or leader.transfer.target is not None:
            return None
        return leader.propose(kind, payload, self._election_timer.now_ms)

    def send_to_all(self) -> None:
        """Send the latest entries to all voters at once: they need more copies than a majority."""
        if self.leader_state is not None:
            self.leader_state.thrifty.send_to_all()

    def propose_membership(self, change: str, member: Member, expected: int, kept: int = 0) -> str | None:
        """Propose "learn", "promote", "remove" or "renew" if the membership has version `expected`.

        Returns None if the change is proposed or already in effect, else the reason for the rejection. `kept`: see
        `LeaderState.quorum_without`.
        """
        leader = self.leader_state
        if leader is None:
            return "this replica is not the leader"
        wanted = changed(self.membership, change, member)
        if isinstance(wanted, str):
            return wanted
        if wanted is self.membership:
            return None
        if self.membership.version != expected:
            return f"the membership has version {self.membership.version}, not {expected}"
        self.wake()
        leader.hibernation.hold(self._election_timer.now_ms)
        reason = leader.reject_reason(change, member.replica, kept, self._election_timer.now_ms)
        if reason is None:
            leader.append(EntryKind.MEMBERSHIP, encode_membership(wanted), self._election_timer.now_ms)
        return reason

    def recover_alone(self, version: int) -> bool:
        """All other voters are lost: elect this replica without them. Its first entries make it the only voter.

        `version`: of the new membership. Returns False if nothing is to be done now. Until the entries are on disk, a
        crash undoes everything. All entries of this log become committed, also those that no majority had.
        """
        own = find(self.membership, self.id)
        self.wake()  # a hibernating leader would never notice that its followers are gone
        if own is None or self.membership.version >= version or self.role in (Role.CANDIDATE, Role.LEADER):
            return False
        self.membership = Membership(self.membership.version, (own,), ())
        self._voters = voter_ids(self.membership)
        self._recovered = Membership(version, (own,), ())
        self._term_state.advance(first_term_of_next_era(self.term))
        self._campaign(ordered=True)
        return True

    def split_reject_reason(self) -> str | None:
        """Return why a split cannot start now, or None. A replica that does not lead always returns a reason.

        A split must find the members that it was planned for.
        If only the leases of read caches prevent the split, this call revokes them.
        """
        if self.leader_state is None:
            return "this replica is not the leader"
        if self.log.pending_range_changes:
            return "another split or merge is in progress"
        return self.leader_state.reject_reason("split", self.id, 0, self._election_timer.now_ms)

    def transfer_leadership(self, target: ReplicaId) -> bool:
        """Transfer the leadership once the target has all entries; aborted after an election timeout (rule 10).

        Returns False if this replica does not lead, another transfer is in progress, or the target is not a live voter.
        """
        self.wake()
        return self.leader_state is not None and self.leader_state.start_transfer(target, self._election_timer.now_ms)

    # Reads

    def request_read_index(self) -> ReadTicket | None:
        """Request a read-index: the next `ready` sends a round. Returns None if this replica does not lead."""
        self.wake()
        return None if self.leader_state is None else self.leader_state.ask_read()

    def read_state(self, ticket: ReadTicket) -> ReadState:
        """Return READY if the ticket's read can be served now, WAIT if not yet, or LOST if the leadership ended."""
        if self.leader_state is None or ticket.term != self.term:
            return ReadState.LOST
        return self.leader_state.read_state(ticket)

    def holds_lease(self) -> bool:
        """Whether reads of the applied state are linearizable at the time of the last tick (rules 8 and 10).

        Never without `Timing.lease_reads`: each read then needs a read-index.
        """
        leader, timing = self.leader_state, self._timing
        return leader is not None and timing.lease_reads and leader.holds_lease(self._election_timer.now_ms)

    def holds_lease_at(self, now_ms: int) -> bool:
        """Whether the lease will still hold at that time if nothing else happens."""
        return self.leader_state is not None and self._timing.lease_reads and self.leader_state.holds_lease(now_ms)

    def promise_lease(self) -> int:
        """Return when a lease for caches ends, or 0. Refuse votes until then, even as a follower (rule 58)."""
        return 0 if self.leader_state is None else self.leader_state.promise_lease(self._election_timer)

    def complete_as_of_ms(self) -> int | None:
        """The time, on this clock, up to which the applied state is complete (rule 19), or None if unknown."""
        if self.holds_lease():
            return self._election_timer.now_ms
        return self._staleness.as_of_ms(self.log.applied)

    # Compaction and snapshots

    def compact(self, index: int) -> None:
        """Drop the applied entries up to `index` from memory. `Ready.snapshots` names the peers that need them."""
        self.log.compact(index)

    def wants_snapshot(self, snapshot: EntryId) -> bool:
        """Whether this replica is not removed, lacks this entry, and has committed less than it (rule 21)."""
        if era_of(snapshot.term) < era_of(self.log.last.term):  # rule 84
            return False
        if self.is_damaged:  # it needs any snapshot that does not set it back
            return self.log.applied <= snapshot.index
        return not self.removed and self.log.committed < snapshot.index and not self.log.holds(snapshot)

    def restore(self, snapshot: EntryId, membership: Membership) -> None:
        """Become a follower with this membership and a log that begins after `snapshot`, now installed on disk."""
        assert self.leader_state is None, "a leader has all committed entries and needs no snapshot"
        if self.role is not Role.FOLLOWER:
            self._become_follower(self.term)
        self.log.restore(snapshot)
        self.membership = membership
        self._voters = voter_ids(membership)

    def snapshot_sent(self, peer: ReplicaId, index: int) -> None:
        """The peer has installed a snapshot at `index`: continue with the entries after it."""
        self._resume_after_snapshot(peer, index + 1, paused=False)

    def snapshot_failed(self, peer: ReplicaId) -> None:
        """The peer did not install the snapshot: probe it by the next heartbeat.

        The probe names the first entry in memory. A probe before that would return only the peer's commit index. If the
        peer rejects the probe, `ready` names it for a snapshot again.
        """
        self._resume_after_snapshot(peer, self.log.start_index + 1, paused=True)

    def _resume_after_snapshot(self, peer: ReplicaId, next_index: int, *, paused: bool) -> None:
        progress = self.leader_state.peers.get(peer) if self.leader_state is not None else None
        if progress is not None and progress.phase is Phase.SNAPSHOT:
            progress.become_probe(next_index, paused=paused)

    # What a leader knows of its Raft group

    @property
    def has_quorum_contact(self) -> bool:
        """Whether this replica leads, and a majority has answered a round that was sent within the lease time."""
        return self.leader_state is not None and self.leader_state.has_quorum_contact(self._election_timer.now_ms)

    @property
    def is_current(self) -> bool:
        """Leader: whether all entries from before its term, and all splits and merges in its log, are applied."""
        return (
            self.leader_state is not None
            and self.log.applied >= self.leader_state.term_start
            and not self.log.pending_range_changes
        )

    def progress(self) -> tuple[tuple[ReplicaId, int], ...]:
        """Leader: each member and the last index known to be on its disk. Otherwise empty."""
        leader = self.leader_state
        if leader is None:
            return ()
        members = (*self.membership.voters, *self.membership.learners)
        own, persisted = self.id, self.log.persisted
        return tuple(
            [(one.replica, persisted if one.replica == own else leader.peers[one.replica].match) for one in members]
        )

    def holders(self, index: int) -> tuple[ReplicaId, ...]:
        """Leader: the voters known to have all entries up to `index` on disk. Otherwise empty."""
        leader = self.leader_state
        if leader is None:
            return ()
        own, peers, persisted = self.id, leader.peers, self.log.persisted
        return tuple([one for one in leader.voters if (persisted if one == own else peers[one].match) >= index])

    @property
    def all_voters_caught_up(self) -> bool:
        """Whether this replica leads, and every member is known to have the whole log on disk.

        The members include this replica and the learners.
        """
        last = self.log.last_index
        return bool(self.leader_state) and all(match == last for _, match in self.progress())

    @property
    def majority_is_ahead(self) -> bool:
        """Leader: whether a majority has more of the log on disk than this replica.

        One of them can then be elected, and needs this replica's vote. If all disks stall (they may be one disk), or
        one voter is down, a transfer gains nothing and interrupts reads.
        """
        stored, voters = dict(self.progress()), self.membership.voters
        own = stored.get(self.id, 0)
        return sum(stored[voter.replica] > own for voter in voters) >= majority(len(voters))

    def lacks_disk_quorum(self) -> bool:
        """Whether a peer's disk is full, and the voters that answer and have space are no majority (rule 6).

        The leader counts itself as having space. A replica that does not lead returns False.
        """
        return self.leader_state is not None and self.leader_state.lacks_disk_quorum(self._election_timer.now_ms)

    def peers_without_disk_space(self) -> list[ReplicaId]:
        """Return the peers that reported a full disk. A replica that does not lead returns an empty list.

        These peers get entries only while `lacks_disk_quorum` is true, or until they reach their `catch_up_to`.
        """
        return [] if self.leader_state is None else self.leader_state.peers_without_disk_space()

    # Appends

    def _on_append_request(self, request: AppendRequest) -> bool:
        if request.term < self.term:
            # The reply tells an old leader the new term. Round and match are 0, so it counts for no lease or commit.
            self._reply_to_append(request, accepted=False, match=0, hint=BEGINNING, round_=0)
            return False
        if not is_valid_append(request) or (request.term == self.term and self.leader_state is not None):
            return False
        if request.term > self.term or self.role is not Role.FOLLOWER:
            self._become_follower(request.term)
        self.leader = request.sender
        self.leader_seen_ms = self._election_timer.now_ms
        self._election_timer.heartbeat_received()
        log = self.log
        match = log.maybe_append(request.previous_index, request.previous_term, request.entries)
        if match is None:
            hint = log.find_conflict(request.previous_index, request.previous_term)
            self._reply_to_append(
                request, accepted=False, match=request.previous_index, hint=hint, round_=request.round
            )
            return True
        log.commit_to(min(request.commit, match))
        self._staleness.timestamp_echoed(request.commit, request.echo_ms, log.applied)
        if not request.entries:
            match = min(match, log.persisted)  # the reply to a heartbeat waits for no flush
        match = max(match, min(log.committed, log.persisted))  # committed entries are in every later leader's log
        may_hibernate = request.hibernate and request.previous_index == log.last_index and log.is_idle
        if may_hibernate:
            self._held.group_is_idle(self._voters, log.last_index)
        self._is_hibernating = may_hibernate and self._staleness.as_of_ms(log.applied) is not None
        hint = BEGINNING if request.entries or not self._timing.promise_ms else EntryId(self._timing.promise_ms, 0)
        self._reply_to_append(request, accepted=True, match=match, hint=hint, round_=request.round)
        return True

    def _reply_to_append(
        self, request: AppendRequest, *, accepted: bool, match: int, hint: EntryId, round_: int
    ) -> None:
        """Reply at once, or after the flush if the reply relies on unflushed state (rule 7)."""
        stamp_ms = self._staleness.stamp(self._election_timer.now_ms)
        shard, own, to, term = self.shard, self.id, request.sender, self.term
        full, hibernating = self.disk_full, accepted and self._is_hibernating
        round_ = round_ if self.membership.version else 0  # an empty learner must not extend a lease
        reply = AppendReply(
            shard, own, to, term, accepted, match, hint.index, hint.term, round_, stamp_ms, full, hibernating
        )
        durable = self._term_state.durable and (not accepted or match <= self.log.persisted)
        self._send(reply, to=self._ready.messages if durable else self._ready.messages_after_flush)

    def _on_append_reply(self, reply: AppendReply) -> bool:
        if reply.term > self.term and self._is_member(reply.sender):
            self._become_follower(reply.term)
            return True
        leader = self.leader_state
        if leader is None or reply.term != self.term or not leader.on_reply(reply, self._election_timer.now_ms):
            return False
        if reply.match > self.log.committed:
            self._advance_commit(leader)
        return True

    def _advance_commit(self, leader: LeaderState) -> None:
        """Commit the entries on a majority's disks if the last of them is of this term.

        An older entry on a majority can still be overwritten by another leader (Raft 5.4.2, figure 8).
        """
        index = leader.quorum_match_index()
        if index > self.log.committed and self.log.term_at(index) == self.term:
            self.log.commit_to(index)
            leader.committed(self._election_timer.now_ms)

    # Votes

    def _on_vote_request(self, request: VoteRequest) -> bool:
        last = EntryId(request.last_index, request.last_term)
        if not self._is_member(request.sender) and not is_more_up_to_date(last, self.log.last):
            return False  # a more up-to-date candidate may have joined by an entry that this log lacks
        if request.term < self.term:
            self._reply_vote(request, granted=False)
            return True
        if not request.ordered and (self.leader_state is not None or self._election_timer.has_leader_contact):
            return False  # rule 9: a leader may hold a lease that this replica acknowledged
        if not request.pre and request.term > self.term:
            self._become_follower(request.term)
        granted = self._can_vote_for(request)
        if granted and not request.pre:
            self._term_state.vote_for(request.sender)
            self._election_timer.restart()
        self._reply_vote(request, granted=granted)
        return True

    def _can_vote_for(self, request: VoteRequest) -> bool:
        """Whether the candidate can have this replica's vote in the term of the request.

        An empty learner never votes. It may be deleted at any time and created again by a late split, and would then
        vote twice. It has acknowledged no entry, so the Raft group does not need its vote.
        """
        own = self._term_state
        free = own.vote == request.sender or (own.vote == NO_REPLICA and self.leader == NO_REPLICA)
        last = EntryId(request.last_index, request.last_term)
        fits = up_to_date(last, self.log.last) and (free or request.term > own.term)
        return fits and bool(self.membership.version)

    def _reply_vote(self, request: VoteRequest, *, granted: bool) -> None:
        """Send a granted vote after its flush. Refusals and pre-votes are sent at once, because they bind nothing."""
        term = request.term if granted else self.term
        reply = VoteReply(self.shard, self.id, request.sender, term, granted, request.pre)
        self._send(reply, to=self._ready.messages_after_flush if granted and not request.pre else self._ready.messages)

    def _on_vote_reply(self, reply: VoteReply) -> bool:
        if reply.term > self.term and not reply.granted and self._is_member(reply.sender):
            self._become_follower(reply.term)
            return True
        expected_role = Role.PRE_CANDIDATE if reply.pre else Role.CANDIDATE
        current = reply.term == self.term + reply.pre or (reply.pre and not reply.granted)
        if self.role is not expected_role or not current:
            return False
        self._tally.count(reply.sender, granted=reply.granted)
        self._check_votes()
        return True

    def _on_timeout_now(self, order: TimeoutNow) -> bool:
        fits = order.term == self.term and order.sender == self.leader and order.last_index == self.log.last_index
        if not fits or self.role is not Role.FOLLOWER or not self._can_campaign():
            return False
        self._campaign(ordered=True)
        return True

    # Roles

    def _can_campaign(self) -> bool:
        """Whether the replica is a sound voter without a committed, unapplied membership change (rule 11)."""
        if self.is_damaged:
            return False
        changes = self.log.pending_memberships
        return self.id in self._voters and not self.removed and not (changes and changes[0] <= self.log.committed)

    def _start_prevote(self) -> None:
        """Become a pre-candidate: ask the voters for a pre-vote in the next term (Raft 9.6). Term and vote stay."""
        self.role = Role.PRE_CANDIDATE
        self._election_timer.retry_prevote()
        self._tally = VoteTally()
        self._tally.count(self.id, granted=True)
        self._request_votes(self.term + 1, pre=True, ordered=False)
        self._check_votes()

    def _campaign(self, *, ordered: bool) -> None:
        """Start an election. The own vote counts, and the requests are sent, once term and log are on disk.

        Requests before the flush would be unsafe. After a crash, the replica may ask again in the same term with a
        shorter log. A late vote for the first campaign would then count in the second.
        """
        self._term_state.advance(self.term + 1)
        self._term_state.vote_for(self.id)
        self.role = Role.CANDIDATE
        self.leader = NO_REPLICA
        self._tally = VoteTally()
        self._election_timer.await_votes(ordered=ordered)
        self._request_votes(self.term, pre=False, ordered=ordered)

    def _request_votes(self, term: int, *, pre: bool, ordered: bool) -> None:
        for voter in self.membership.voters:
            if voter.replica != self.id:
                request = VoteRequest(self.shard, self.id, voter.replica, term, *self.log.last, pre, ordered)
                self._send(request, to=self._ready.messages if pre else self._ready.messages_after_flush)

    def _check_votes(self) -> None:
        if self._tally.lost(self._voters):
            self.role = Role.FOLLOWER
        elif self._tally.won(self._voters):
            if self.role is Role.PRE_CANDIDATE:
                self._gate.elections += int(self.leader_seen_ms is not None or not self._is_new)
                self._campaign(ordered=False)
            elif self._term_state.durable:
                self._become_leader()

    def _become_leader(self) -> None:
        sender = ReplicaTerm(self.shard, self.id, self.term)
        self.role = Role.LEADER
        self.leader = self.id
        self.leader_state = LeaderState(sender, self.log, self.membership, self._timing, self._election_timer.now_ms)
        self._held.elected(self.leader_state.peers)
        self.leader_state.grace_ms = self._gate.own_grace_ms
        self.leader_state.append(EntryKind.NOOP, b"", self._election_timer.now_ms)
        if self._recovered is not None:
            # In one flush with the first entry, so no write and no other change comes before it. After a crash, the
            # entry may be there already.
            is_applied = self.membership.version >= self._recovered.version
            recovered, self._recovered = encode_membership(self._recovered), None
            if not is_applied and all(entry.payload != recovered for entry in self._pending_memberships()):
                self.leader_state.append(EntryKind.MEMBERSHIP, recovered, self._election_timer.now_ms)

    def _become_follower(self, term: int) -> None:
        """Become a follower in `term`, without a known leader."""
        if term > self.term:
            self._term_state.advance(term)
        leader = self.leader_state
        if leader is not None:
            self.leader_seen_ms = leader.rounds.answered_sent_ms
            self._held.stepped_down(leader.peers, self.log.committed)
            self._staleness.stepped_down(self.log.committed, leader.term_start, leader.rounds.answered_sent_ms)
            self.leader_state = None
            self._election_timer.restart()
        self.role, self.leader, self._is_hibernating = Role.FOLLOWER, NO_REPLICA, False

    def _tick_leader(self, leader: LeaderState, *, paused: bool) -> None:
        if not leader.tick(self._election_timer.now_ms, paused=paused):
            self._become_follower(self.term)
        elif leader.transfer_failed:
            self._become_follower(self.term)
            if self._can_campaign():
                self._campaign(ordered=True)  # it has no lease any more, so voters need not wait for one to expire

    # Members

    def _is_member(self, replica: ReplicaId) -> bool:
        """Whether the replica is a member, as far as this log shows. An empty learner accepts all senders.

        Unapplied changes count: one of two remaining voters may know the other only from such an entry.
        """
        if not self.membership.version or find(self.membership, replica) is not None:
            return True
        return self._find_pending_member(replica) is not None

    def _pending_memberships(self) -> list[Entry]:
        return [entry for index in self.log.pending_memberships for entry in self.log.slice(index - 1, index)]

    def _find_pending_member(self, replica: ReplicaId) -> Member | None:
        for entry in self._pending_memberships():
            member = find(decode_membership(entry.payload), replica)
            if member is not None:
                return member
        return None

    def _apply_membership(self, membership: Membership) -> None:
        """Use this membership from now on. A leader notifies removed peers, and steps down if it is no voter.

        A removed replica keeps answering: a voter that has not applied the removal may need its vote.
        """
        assert membership.version > self.membership.version, f"membership {membership} follows {self.membership}"
        self.membership = membership
        self._voters = voter_ids(membership)
        self.removed = find(membership, self.id) is None
        leader, now_ms = self.leader_state, self._election_timer.now_ms
        if leader is not None and self.id in self._voters:
            leader.notify_removed(leader.set_membership(membership, now_ms), self._ready, now_ms)
            self._advance_commit(leader)
        elif leader is not None:
            leader.notify_removed(list(leader.peers.values()), self._ready, now_ms)
            self._become_follower(self.term)

    def _send(self, message: RaftMessage, *, to: list[tuple[Member, RaftMessage]]) -> None:
        """Append the message with its target's member record to `to`. An unknown target gets the node ""."""
        target = message.target
        member = find(self.membership, target) or self._find_pending_member(target)
        to.append((member or Member(replica=target, node=NodeId(""), incarnation=0), message))
