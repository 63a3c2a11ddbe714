"""Elections: term and vote, the election timer, the tally of votes, and leader transfers.

Sources: Raft 5.2, 5.4.1 and 9.6; rules 7, 9 and 10.
"""

from enum import Enum

from zkv.core.raft.leader_lease import NEVER_MS
from zkv.core.raft.messages import HardState
from zkv.core.raft.quorum import majority
from zkv.core.raft.ready import EntryId, Rng, Timing
from zkv.ids import ReplicaId

NO_REPLICA = ReplicaId(0)
FOREVER_MS = 10**15  # after any clock reading


class Role(Enum):
    """The role of a replica. Learners are followers that never campaign."""

    FOLLOWER = 0
    PRE_CANDIDATE = 1  # asks for pre-votes; other replicas keep their term
    CANDIDATE = 2
    LEADER = 3


class ReplicaOrigin(Enum):
    """How a replica came to exist in this process, which decides when it may first vote and campaign.

    A member of this enum is true for a new replica, and false for a restarted one. A new replica has never acknowledged
    a leader, so it may vote at once (rule 9).
    """

    RESTARTED = 0
    CREATED = 1  # by a create command, with all replicas of its shard: the first candidate leads
    SPLIT = 2  # by a split, beside a follower
    SPLIT_LEADER = 3  # by a split, beside the leader: it campaigns at once
    RESTARTED_AFTER_LEASES = 4  # caches may rely on its earlier lease: even as the only voter, it waits (rule 58)

    def __bool__(self) -> bool:
        return self is not ReplicaOrigin.RESTARTED and self is not ReplicaOrigin.RESTARTED_AFTER_LEASES


class TermState:
    """Term and vote, and whether they are on disk.

    The term never falls, and a replica gives one vote in a term.
    """

    __slots__ = ("_durable_term", "_unflushed_term", "is_new", "term", "vote")

    def __init__(self, hard_state: HardState) -> None:
        self.term = hard_state.term
        self.vote = hard_state.vote
        self.is_new = False
        self._unflushed_term = hard_state.term
        self._durable_term = hard_state.term

    @property
    def durable(self) -> bool:
        """Whether the current term is on disk."""
        return self._durable_term == self.term

    @property
    def durable_term(self) -> int:
        """The latest term that is on disk."""
        return self._durable_term

    def allows_shortcut(self, term: int) -> bool:
        """Whether `term` is the current one, and is on disk."""
        return term == self.term == self._durable_term

    def advance(self, term: int) -> None:
        """Enter a later term, without a vote."""
        assert term > self.term, f"the term would fall from {self.term} to {term}"
        self.term = term
        self.vote = NO_REPLICA
        self.is_new = True

    def vote_for(self, candidate: ReplicaId) -> None:
        """Vote in the current term."""
        assert self.vote in (NO_REPLICA, candidate), f"two votes in term {self.term}: {self.vote} and {candidate}"
        if self.vote != candidate:
            self.vote = candidate
            self.is_new = True

    def to_write(self) -> HardState | None:
        """Return term and vote for the log if they have changed since the last call, and otherwise None."""
        if not self.is_new:
            return None
        self.is_new = False
        self._unflushed_term = self.term
        return HardState(term=self.term, vote=self.vote)

    def flushed(self, term: int) -> bool:
        """Record that the state of `term` is on disk, and return True.

        Return False and change nothing if a later term has begun, or if `to_write` has not returned this term yet.
        """
        if term != self.term or term != self._unflushed_term:
            return False
        self._durable_term = term
        return True


class ElectionTimer:
    """The election timeout, and the clock as of the last `tick`.

    Until an election timeout after `last_contact_ms`, the replica refuses votes. Leases rely on that. A restart counts
    as contact: the previous leader may still hold a lease that this replica acknowledged (rule 9).
    """

    __slots__ = (
        "_fast_retry_until_ms",
        "_rng",
        "_started_ms",
        "_timeout_ms",
        "_timing",
        "deadline_ms",
        "last_contact_ms",
        "now_ms",
    )

    def __init__(self, timing: Timing, rng: Rng, now_ms: int, *, origin: ReplicaOrigin, only_voter: bool) -> None:
        """Start the timer. With `only_voter`, no other replica can lead, so it usually expires at once."""
        self._timing = timing
        self._rng = rng
        self.now_ms = now_ms
        self.last_contact_ms = NEVER_MS if origin else now_ms
        self._fast_retry_until_ms = now_ms + timing.election_ms if origin is ReplicaOrigin.SPLIT_LEADER else now_ms
        self.restart()
        self._started_ms = NEVER_MS  # the first timeout of a new replica is not extended
        if only_voter and origin is ReplicaOrigin.RESTARTED_AFTER_LEASES:
            self.deadline_ms = now_ms + timing.election_ms_min
        elif only_voter or origin is ReplicaOrigin.SPLIT_LEADER:
            self.deadline_ms = now_ms
        elif origin is ReplicaOrigin.CREATED:
            self.deadline_ms = now_ms + rng.randrange(timing.heartbeat_ms, timing.election_ms)

    @property
    def has_leader_contact(self) -> bool:
        """Whether the last contact with a leader was within the minimum election timeout, so votes are refused.

        A restart and a lease promised to caches count as contact too.
        """
        return self.now_ms - self.last_contact_ms < self._timing.election_ms

    @property
    def expired(self) -> bool:
        """Whether the election timeout has passed."""
        return self.now_ms >= self.deadline_ms

    @property
    def follows_split(self) -> bool:
        """Whether a split has just created this replica beside the leader, so that requests wait for its campaign."""
        return self.now_ms < self._fast_retry_until_ms

    @property
    def silent_since_ms(self) -> int:
        """The time of the last contact with a leader, vote, campaign or step-down."""
        return max(self.last_contact_ms, self._started_ms)

    @property
    def campaign_ms(self) -> int:
        """How long a campaign keeps its place at the gate: on average, half of the minimum timeout.

        With a fixed time, distant nodes would serve their queues in step, and split the votes again and again.
        """
        return self._timeout_ms // 3

    def extend(self, grace_ms: int) -> bool:
        """Lengthen the timeout that began at `silent_since_ms` by `grace_ms`. Return whether it is still running."""
        self.deadline_ms = max(self.deadline_ms, self.silent_since_ms + self._timeout_ms + grace_ms)
        return not self.expired

    @property
    def due_ms(self) -> int:
        """When `tick` is needed next: at the deadline, or earlier to detect a pause of the process.

        All replicas of a node share the times of these checks, so that the node wakes up rarely.
        """
        now_ms, timing = self.now_ms, self._timing
        check_ms = now_ms - now_ms % timing.commit_notify_ms + timing.election_ms_min // 4
        return check_ms if check_ms < self.deadline_ms else self.deadline_ms

    @property
    def hibernating_deadline_ms(self) -> int:
        """When `tick` is needed next while no heartbeat is expected.

        The checks go on until the leader's lease has surely expired, and then end. Every second one shares the turn of
        the node's keepalives.
        """
        if not self.has_leader_contact:
            return FOREVER_MS
        interval_ms = self._timing.keepalive_ms // 2
        return (self.now_ms // interval_ms + 1) * interval_ms

    def advance(self, now_ms: int) -> bool:
        """Set the clock to `now_ms`; it never goes back. Returns whether the process was paused in between.

        After a pause, the messages in the queue are handled first, so the deadline moves. A pause cannot be told from a
        clock that jumped. The remaining time of the leader contact therefore stays the same (rule 9). It is not
        renewed: a process that is paused repeatedly must detect a failed leader.
        """
        elapsed_ms = now_ms - self.now_ms
        if elapsed_ms <= self._timing.election_ms_min // 2:
            if elapsed_ms > 0:
                self.now_ms = now_ms
            return False
        had_contact = self.has_leader_contact
        self.now_ms = now_ms
        wait_ms = 2 * self._timing.heartbeat_ms
        if had_contact:
            self.last_contact_ms += elapsed_ms
            # The replica's own vote would break that leader's lease like any other vote.
            wait_ms = max(wait_ms, self.last_contact_ms + self._timing.election_ms - now_ms)
        self.deadline_ms = max(self.deadline_ms, self.now_ms + wait_ms)
        return True

    def allows_shortcut(self, now_ms: int) -> bool:
        """Whether `advance` would only set the clock, because the process was not paused."""
        return now_ms - self.now_ms <= self._timing.election_ms_min // 2

    def heartbeat_received(self) -> None:
        """Note a message of a leader: it counts as contact, and the election timeout begins again."""
        self.last_contact_ms = self.now_ms
        self.deadline_ms = self.now_ms + self._timeout_ms

    def lease_promised(self, round_ms: int) -> None:
        """Count `round_ms` as contact with a leader, so that this leader refuses votes as long as its voters do.

        Caches rely on the lease from the round that was sent at that time.
        """
        self.last_contact_ms = max(self.last_contact_ms, round_ms)

    def retry_prevote(self) -> None:
        """Schedule the next pre-vote round.

        A replica created beside the leader of a split retries sooner: its peers are still being created, and a pre-vote
        disturbs no replica.
        """
        if self.follows_split:
            self.deadline_ms = self.now_ms + self._timing.heartbeat_ms // 4
        else:
            self.retry_soon()

    def await_votes(self, *, ordered: bool) -> None:
        """Set the end of a campaign. One after a transfer or split has no rival, so it waits longer for far voters."""
        if ordered or self.follows_split:
            self.restart()
        else:
            self.retry_soon()

    def retry_soon(self, *, has_waited: bool = False) -> None:
        """Set the deadline half to one minimum timeout from now, because the Raft group already lacks a leader.

        `has_waited`: the leader's node has been silent for a timeout, so only the random half of that wait remains. The
        replica still waits a full timeout after its last contact with a leader: its own vote counts too (rule 9).
        """
        timeout_ms_min = self._timing.election_ms
        wait_ms = self._rng.randrange(timeout_ms_min // 2, timeout_ms_min)
        if has_waited:
            wait_ms -= timeout_ms_min // 2
        self.deadline_ms = max(self.now_ms + wait_ms, self.last_contact_ms + timeout_ms_min)

    def draw_timeout(self) -> None:
        """Draw the random timeout that follows each contact. Equal ones would split the votes (Raft 5.2)."""
        self._timeout_ms = self._rng.randrange(self._timing.election_ms, 2 * self._timing.election_ms)

    def restart(self) -> None:
        """Draw a new election timeout and start it now."""
        self.draw_timeout()
        self._started_ms = self.now_ms
        self.deadline_ms = self.now_ms + self._timeout_ms


class LeaderTransfer:
    """State of a leadership transfer (rule 10).

    `ordered`: a TimeoutNow was sent in this term, so the leader has no lease for the rest of the term.
    """

    __slots__ = ("deadline_ms", "ordered", "sent", "target")

    def __init__(self) -> None:
        self.target: ReplicaId | None = None  # None: no transfer is in progress
        self.deadline_ms = 0
        self.sent = False  # whether the current target was sent a TimeoutNow
        self.ordered = False


class VoteTally:
    """The replies to one campaign, by voter. Only the first reply of each voter counts."""

    __slots__ = ("_votes",)

    def __init__(self) -> None:
        self._votes: dict[ReplicaId, bool] = {}

    def count(self, voter: ReplicaId, *, granted: bool) -> None:
        """Record a reply."""
        self._votes.setdefault(voter, granted)

    def won(self, voters: frozenset[ReplicaId]) -> bool:
        """Whether a majority of `voters` granted its vote."""
        return sum(self._votes.get(voter, False) for voter in voters) >= majority(len(voters))

    def lost(self, voters: frozenset[ReplicaId]) -> bool:
        """Whether so many voters refused that a majority is impossible."""
        refused = sum(not self._votes.get(voter, True) for voter in voters)
        return refused > len(voters) - majority(len(voters))


def up_to_date(candidate: EntryId, own: EntryId) -> bool:
    """Whether a candidate's log is at least as up to date as `own`: the later last term wins, then the longer log."""
    return (candidate.term, candidate.index) >= (own.term, own.index)


def is_more_up_to_date(candidate: EntryId, own: EntryId) -> bool:
    """Whether a candidate's log is more up to date than `own`, and so holds entries that `own` lacks."""
    return candidate != own and up_to_date(candidate, own)
