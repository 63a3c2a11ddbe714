"""The messages between a damaged replica and the other members of its shard (rule 77)."""

from zkv.core.message import Message
from zkv.core.raft.messages import AppendRequest
from zkv.ids import ReplicaId


class RepairRequest(Message, tag=235, frozen=True, gc=False):
    """Damaged replica to the voters, repeatedly: the leader must send a snapshot.

    Its log has the entries after `start` up to `last`. Both are an index and a term.
    """

    sender: ReplicaId
    target: ReplicaId
    start: tuple[int, int]
    last: tuple[int, int]


class LogCopyRequest(Message, tag=236, frozen=True, gc=False):
    """Sound voter without a leader to a damaged replica with a more up-to-date log: send the entries after `after`."""

    sender: ReplicaId
    target: ReplicaId
    after: int


class LogCopy(Message, tag=237, frozen=True, gc=False):
    """A part of the reply to a LogCopyRequest. `last` is the index and term at which the sender's whole log ends."""

    append: AppendRequest
    last: tuple[int, int]


RepairMessage = RepairRequest | LogCopyRequest | LogCopy
