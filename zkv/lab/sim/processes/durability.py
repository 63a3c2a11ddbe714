"""Checks that votes and acknowledgements are on disk before they are sent (rule 7)."""

from collections.abc import Iterable

from zkv.core.protocol.frames import PeerMessage
from zkv.core.raft.messages import AppendReply, RaftMessage, VoteReply, VoteRequest
from zkv.core.shard.key_layout import prefixed_key
from zkv.core.shard.records import decode_applied
from zkv.ids import ReplicaId
from zkv.lab.sim.environment.storage import SimulatedDataDir
from zkv.lab.sim.environment.world import InvariantViolation
from zkv.storage.replay import RecoveredReplica


def check_durable(messages: Iterable[PeerMessage], data_dir: SimulatedDataDir) -> None:
    """Raise InvariantViolation if a power failure could still revoke a vote or acknowledgement in the messages.

    The last messages of a deleted replica are exempt. An acknowledged entry also counts as durable if the state engine
    has flushed its effect. That occurs after a snapshot if its end is not in the log yet.
    """
    for message in messages:
        if (
            isinstance(message, AppendReply | VoteReply | VoteRequest)
            and message.sender not in data_dir.deleted_replicas
        ):
            early = _early_promise(message, data_dir.expected_log.replicas.get(message.sender) or RecoveredReplica())
            if early and not (isinstance(message, AppendReply) and message.match <= _applied(data_dir, message.sender)):
                raise InvariantViolation(f"shard {message.shard}: {message.sender} {early} before that is on its disk")


def _early_promise(message: RaftMessage, durable: RecoveredReplica) -> str:
    """Describe the vote or acknowledgement in the message if it is not durable. Otherwise return ""."""
    match message:
        case AppendReply(accepted=True, match=index) if index > durable.last_index:
            return f"acknowledges entry {index}"
        case VoteReply(granted=True, pre=False, term=term, target=candidate):
            pass
        case VoteRequest(pre=False, term=term, sender=candidate):
            pass
        case _:
            return ""
    state = durable.hard_state
    is_durable = state.term > term or (state.term, state.vote) == (term, candidate)
    return "" if is_durable else f"votes for {candidate} in term {term}"


def _applied(data_dir: SimulatedDataDir, replica: ReplicaId) -> int:
    """Return the index of the last entry with an effect that the state engine has flushed."""
    stored = data_dir.engine.on_disk(prefixed_key(b"a", replica))
    return decode_applied(stored).index if stored is not None else 0
