"""Passes the log of a damaged replica, which cannot lead, to a sound voter that needs its vote.

A voter may take any log that is more up to date than its own. By leader completeness, that log has each entry of the
voter that is committed or can be committed by the voter's acknowledgements.
"""

from zkv import limits
from zkv.core.multiraft.kept_log import Block
from zkv.core.multiraft.multiraft import MultiRaft
from zkv.core.protocol.repairs import LogCopy, LogCopyRequest, RepairRequest
from zkv.core.raft.election import NO_REPLICA, is_more_up_to_date
from zkv.core.raft.log import is_valid_append
from zkv.core.raft.messages import AppendRequest, Entry
from zkv.core.raft.ready import EntryId
from zkv.core.raft.replica import Replica
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.ids import NodeId, ReplicaId


class LogCopies:
    """Answers the requests for the logs of a node's damaged replicas, from the memory or from the kept log.

    One request gets a bounded part of the kept log. The voter asks for the rest after the next RepairRequest.
    """

    def __init__(self, host: MultiRaft[ShardStateMachine]) -> None:
        self._host = host
        self._kept = host.log_cache.kept
        self._reading: dict[tuple[Block, ReplicaId], NodeId] = {}  # each block with its receiver

    def start(self, replica: Replica) -> EntryId:
        """Return the entry before the first one that the replica can send."""
        return self._kept.start(replica) or replica.start

    def answer(self, replica: Replica, request: LogCopyRequest, node: NodeId) -> None:
        """Send the requested entries, or have them read. A replica with a leader sends nothing."""
        log, after = replica.log, request.after
        if replica.leader != NO_REPLICA or after < self.start(replica).index:
            return
        room = limits.INFLIGHT_BYTES_PER_PEER_MAX - sum([block.size for block, _ in self._reading])
        while after < log.start_index and room > 0:
            block = self._kept.block_after(replica.id, after)
            self._reading[block, request.sender] = node
            self._kept.wanted.append(block)
            after, room = block.last, room - block.size
        if request.after < log.start_index:
            return
        while after < log.last_index and (term := log.term_at(after)) is not None:
            entries = log.take(after, limits.APPEND_BYTES_MAX)
            self._send(replica, request.sender, node, EntryId(after, term), entries)
            after += len(entries)

    def send_loaded(self) -> None:
        """Send the blocks that were read. A damaged block is given up, with all before it."""
        for block, target in [one for one in self._reading if one[0] in self._kept.loaded]:
            node, entries = self._reading.pop((block, target)), self._kept.loaded[block]
            if not entries:
                self._kept.release(block.replica, block.last)
            elif (hosted := self._host.lifecycle.replica(block.replica)) is not None:
                self._send(hosted.replica, target, node, EntryId(block.after, block.after_term), entries)

    def _send(
        self, replica: Replica, target: ReplicaId, node: NodeId, after: EntryId, entries: tuple[Entry, ...]
    ) -> None:
        log = replica.log
        append = AppendRequest(
            replica.shard, replica.id, target, replica.term, after.index, after.term, log.committed, 0, -1, entries
        )
        self._host.effects.bulk.setdefault((node, 0), []).append(LogCopy(append, (log.last_index, log.last_term)))


def copy_request(replica: Replica, offered: RepairRequest) -> LogCopyRequest | None:
    """Return a sound replica's request for the damaged one's entries, if it needs them and they continue its log."""
    start = EntryId(*offered.start)
    if replica.log.bytes_between(replica.applied, replica.committed) > limits.LAG_BYTES_MAX:
        return None  # a kept log may not fit into the memory
    if not _needs(replica, EntryId(*offered.last)) or not (
        replica.committed >= start.index or replica.log.holds(start)
    ):
        return None
    return LogCopyRequest(replica.id, offered.sender, max(replica.committed, start.index))


def take_copy(replica: Replica, copy: LogCopy) -> None:
    """Append the entries to a sound replica's log, if it still needs them.

    It first enters a new term, in which no leader and no vote relies on the entries that are replaced.
    """
    append = copy.append
    if not _needs(replica, EntryId(*copy.last)) or not is_valid_append(append):
        return
    replica.leave_term(append.term)
    match = replica.log.maybe_append(append.previous_index, append.previous_term, append.entries)
    if match is not None:
        replica.log.commit_to(min(append.commit, match))


def _needs(replica: Replica, last: EntryId) -> bool:
    return replica.leader == NO_REPLICA and not replica.has_leader_contact and is_more_up_to_date(last, replica.last)
