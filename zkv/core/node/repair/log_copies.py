"""Passes the log of a damaged replica, which cannot lead, to a sound voter that needs its vote.

A voter may take any log that is more up to date than its own. By leader completeness, that log has each entry of the
voter that is committed or can be committed by the voter's acknowledgements.
"""

from zkv import limits
from zkv.core.protocol.repairs import LogCopy, LogCopyRequest, RepairRequest
from zkv.core.raft.election import NO_REPLICA, is_more_up_to_date
from zkv.core.raft.log import is_valid_append
from zkv.core.raft.messages import AppendRequest
from zkv.core.raft.ready import EntryId
from zkv.core.raft.replica import Replica


def copy_request(replica: Replica, offered: RepairRequest) -> LogCopyRequest | None:
    """Return a sound replica's request for the damaged one's entries, if it needs them and they continue its log."""
    start = EntryId(*offered.start)
    if not _needs(replica, EntryId(*offered.last)) or not (
        replica.committed >= start.index or replica.log.holds(start)
    ):
        return None
    return LogCopyRequest(replica.id, offered.sender, max(replica.committed, start.index))


def copy_parts(replica: Replica, request: LogCopyRequest) -> list[LogCopy]:
    """Return the requested entries of a damaged replica, or none if it has a leader."""
    log, after = replica.log, request.after
    parts: list[LogCopy] = []
    while replica.leader == NO_REPLICA and after < log.last_index and (term := log.term_at(after)) is not None:
        entries = log.take(after, limits.APPEND_BYTES_MAX)
        append = AppendRequest(
            replica.shard, replica.id, request.sender, replica.term, after, term, log.committed, 0, -1, entries
        )
        parts.append(LogCopy(append, (log.last_index, log.last_term)))
        after += len(entries)
    return parts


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
