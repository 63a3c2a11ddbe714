"""Faults in Raft: votes, leases, reads, replication, membership changes."""

from tests.mutants.mutant import Edit, Mutant

_TEST_SCENARIOS = "tests/scenarios/test_scenarios.py"
_LEADER = "zkv/core/raft/leader.py"
_REPLICA = "zkv/core/raft/replica.py"

FAULTS = (
    Mutant(
        "vote sent before its flush",
        "7",
        "a voter that crashes forgets its vote and votes again in the same term",
        (
            Edit(
                _REPLICA,
                "self._send(reply, to=self._ready.messages_after_flush if granted and not request.pre else "
                "self._ready.messages)",
                "self._send(reply, to=self._ready.messages)",
            ),
        ),
    ),
    Mutant(
        "vote while a leader is alive",
        "9",
        "a new leader is elected within the lease of the old one",
        (Edit(_REPLICA, "if not request.ordered and (", "if False and ("),),
        seeds=80,
    ),
    Mutant(
        "vote for a shorter log",
        "durable",
        "the new leader lacks committed entries",
        (
            Edit(
                "zkv/core/raft/replica.py",
                "fits = up_to_date(last, self.log.last) and (free or request.term > own.term)",
                "fits = free or request.term > own.term",
            ),
        ),
    ),
    Mutant(
        "vote requests sent before the flush",
        "7",
        "after a crash the candidate asks again in the same term with a shorter log, and a late vote counts",
        (
            Edit(
                _REPLICA,
                "self._send(request, to=self._ready.messages if pre else self._ready.messages_after_flush)",
                "self._send(request, to=self._ready.messages)",
            ),
        ),
    ),
    Mutant(
        "lease kept during a leader transfer",
        "10",
        "the old leader answers reads while the new leader writes",
        (
            Edit(
                _LEADER,
                "if self._log.applied < self.term_start or self.transfer.ordered or self._log.pending_range_changes:",
                "if self._log.applied < self.term_start or self._log.pending_range_changes:",
            ),
        ),
    ),
    Mutant(
        "lease kept after a pause of the process",
        "8",
        "a leader that was paused answers reads with old data",
        (
            Edit(
                _LEADER,
                "now_ms < self.rounds.answered_sent_ms + self._timing.lease_ms",
                "now_ms < max(self.rounds.answered_sent_ms + self._timing.lease_ms, self._check_quorum_from_ms)",
            ),
        ),
    ),
    Mutant(
        "lease longer than the election timeout",
        "8",
        "another leader is elected and writes within the lease",
        (
            Edit(
                _LEADER,
                "now_ms < self.rounds.answered_sent_ms + self._timing.lease_ms",
                "now_ms < self.rounds.answered_sent_ms + 2 * self._timing.lease_ms",
            ),
        ),
        seeds=80,
    ),
    Mutant(
        "lease used before the leader's first entry is applied",
        "8",
        "a new leader answers reads before it has applied all committed entries",
        (
            Edit(
                _LEADER,
                "if self._log.applied < self.term_start or self.transfer.ordered or self._log.pending_range_changes:",
                "if self.transfer.ordered or self._log.pending_range_changes:",
            ),
        ),
    ),
    Mutant(
        "read index without a heartbeat round",
        "8",
        "a deposed leader answers reads",
        (
            Edit(
                _LEADER,
                "if self.rounds.answered >= ticket.round and self._log.applied >= ticket.index:",
                "if self._log.applied >= ticket.index:",
            ),
        ),
        seeds=5,
        include=("deposed leader",),
    ),
    Mutant(
        "read index below the first entry of the term",
        "8",
        "a new leader answers reads without entries that were committed before its term",
        (
            Edit(
                _LEADER,
                "self.rounds.current + 1, max(self._log.committed, self.term_start))",
                "self.rounds.current + 1, self._log.committed)",
            ),
        ),
    ),
    Mutant(
        "staleness measured before the entries are applied",
        "19",
        "a read with r=any reports fresher data than it returns",
        (
            Edit(
                "zkv/core/raft/read_index.py",
                "if self._pending is not None and self._pending[0] <= applied:",
                "if self._pending is not None:",
            ),
            Edit("zkv/core/raft/read_index.py", " or self._pending[0] > applied:", ":"),
        ),
    ),
    Mutant(
        "entries sent to a follower with a full disk",
        "6",
        "the follower spends its disk reserve on entries that other replicas have",
        (
            Edit(
                _LEADER,
                "return {peer for peer in self.peers.values() if peer.disk_full and peer.match >= peer.catch_up_to}",
                "return set()",
            ),
        ),
        seeds=0,
        tests=(_TEST_SCENARIOS,),
        why="the fault has no effect until the reserve is used up, and then the simulated disk only waits",
    ),
    Mutant(
        "hibernating leader reads without a heartbeat round",
        "8",
        "the read misses writes that another leader has committed",
        (
            Edit(
                _LEADER,
                "or now_ms < self.rounds.answered_sent_ms",
                "or self.hibernation.last_request_ms or now_ms < self.rounds.answered_sent_ms",
            ),
        ),
        seeds=80,
    ),
    Mutant(
        "append acknowledged before its flush",
        "7",
        "an acknowledged write is lost in a power failure",
        (
            Edit(
                _REPLICA,
                "self._send(reply, to=self._ready.messages if durable else self._ready.messages_after_flush)",
                "self._send(reply, to=self._ready.messages)",
            ),
        ),
    ),
    Mutant(
        "leader counts its own copy before its flush",
        "7",
        "an acknowledged write is on the disks of a minority",
        (Edit(_LEADER, "indexes.append(self._log.persisted)", "indexes.append(self._log.last_index)"),),
    ),
    Mutant(
        "commit by counting copies of an old term's entry",
        "durable",
        "a committed entry is overwritten (figure 8 of the Raft paper)",
        (
            Edit(
                _REPLICA,
                "if index > self.log.committed and self.log.term_at(index) == self.term:",
                "if index > self.log.committed:",
            ),
        ),
        seeds=0,
        tests=(_TEST_SCENARIOS,),
        why="an old entry and the first entry of the new term travel in one append unless the old entry is large",
    ),
    Mutant(
        "late append truncates the log",
        "durable",
        "a delayed message removes acknowledged entries",
        (
            Edit(
                "zkv/core/raft/log.py",
                "if self.term_at(entry.index) != entry.term:",
                "if self.term_at(entry.index) != entry.term or entry.index > self.committed:",
            ),
        ),
    ),
    Mutant(
        "follower commits entries that the leader did not send",
        "durable",
        "the follower applies uncommitted entries of an old leader",
        (
            Edit(
                _REPLICA,
                "log.commit_to(min(request.commit, match))",
                "log.commit_to(min(request.commit, log.last.index))",
            ),
        ),
    ),
    Mutant(
        "two membership changes at once",
        "11",
        "two majorities have no common member",
        (
            Edit(
                _REPLICA,
                "if self.membership.version != expected:",
                "if False:",
            ),
            Edit(_LEADER, "if self._log.pending_memberships:\n            return", "if False:\n            return"),
        ),
    ),
    Mutant(
        "no other follower replaces a slow one",
        "available",
        "one slow disk of three delays every write that waits for it",
        (
            Edit(
                "zkv/core/raft/thrifty.py",
                "waits = now_ms < self.commit_overdue_ms if log.committed < log.last_index else notice_due",
                "waits = True",
            ),
        ),
        seeds=0,
        tests=("tests/core/raft/test_thrifty.py",),
        why="the other followers get the entries a moment later, with the next commit notice",
    ),
    Mutant(
        "clock read before the sockets are drained",
        "8",
        "a leader that was paused checks its lease against an old time",
        (
            Edit(
                "zkv/core/node/turn.py",
                "    received = io.receive()\n    now_ms = io.now_ms()",
                "    now_ms = io.now_ms()\n    received = io.receive()",
            ),
        ),
        seeds=0,
        tests=("tests/core/node/test_turn.py",),
        why="a pause must fall between two adjacent lines, which few seeds have",
    ),
)
