"""Finds data directories that were set back to an older state, such as a restored disk of a virtual machine (rule 1).

The leader notices that a follower lacks entries that it acknowledged, and tells the follower's node, which must end.
It notices only writes from before the node's last acknowledgement to this leader, or before the last pause of 3 s in
the shard's requests. Otherwise the node catches up, and until then its vote can elect a leader that lacks them.
"""

from zkv.core.multiraft.multiraft import Effects, LostStateError, MultiRaft
from zkv.core.protocol.frames import ReplicaRolledBack
from zkv.core.shard.state_machine import ShardStateMachine


def notify_rolled_back(host: MultiRaft[ShardStateMachine], effects: Effects) -> None:
    """Tell the nodes of the followers that a local leader has found to lack acknowledged entries."""
    found, host.rolled_back = host.rolled_back, []
    for member, message in found:
        effects.messages.setdefault((member.node, member.incarnation), []).append(message)


def check_rolled_back(host: MultiRaft[ShardStateMachine], message: ReplicaRolledBack) -> None:
    """Raise LostStateError if the local replica's log ends before an entry that it had acknowledged."""
    hosted = host.lifecycle.replica(message.target)
    if hosted is not None and not hosted.installing and hosted.replica.last.index < message.index:
        raise LostStateError(
            f"the disk was set back to an older state: replica {message.target} of shard {message.shard} acknowledged "
            f"entry {message.index}, but ends at {hosted.replica.last.index}"
        )
