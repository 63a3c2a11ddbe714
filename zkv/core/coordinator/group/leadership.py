"""Tracks whether this coordinator leads the coordinator group, and when it may send replies.

Leadership begins with the first lease. By then an entry of the own term is applied, and so is every earlier committed
entry. It ends with the term.

Without a lease, another coordinator may already lead with a newer state. Until the lease is renewed, the leader handles
messages but sends nothing. Nodes therefore need not register again after a short loss of contact.
"""

from enum import Enum

from zkv.core.multiraft.interfaces import StateMachine
from zkv.core.multiraft.turn_state import LocalReplica
from zkv.core.raft.replica import Role
from zkv.ids import NodeId


class LeadershipChange(Enum):
    """Change of leadership since the last check."""

    NONE = 0
    BEGAN = 1
    ENDED = 2
    RESTARTED = 3  # ended and won again since the last check


class LeadershipTracker:
    """Tracks whether this coordinator leads, and whether it holds the lease. Each turn calls `update`."""

    def __init__(self) -> None:
        self.has_lease = False  # it leads, and no other coordinator can lead
        self._term = 0  # term in which it leads; 0: none

    @property
    def leading(self) -> bool:
        """Whether this coordinator leads, with or without a lease."""
        return self._term != 0

    def update[M: StateMachine](self, hosted: LocalReplica[M] | None) -> LeadershipChange:
        """Update `leading` and `has_lease` from the local replica, and return how leadership has changed."""
        replica = hosted.replica if hosted is not None and not hosted.destroyed else None
        before, term = self._term, 0
        self.has_lease = False
        if replica is not None and replica.role is Role.LEADER:
            self.has_lease = replica.holds_lease()
            term = replica.term if self.has_lease or replica.term == before else 0
        self._term = term
        if term == before:
            return LeadershipChange.NONE
        if not before:
            return LeadershipChange.BEGAN
        return LeadershipChange.ENDED if not term else LeadershipChange.RESTARTED


def known_leader[M: StateMachine](hosted: LocalReplica[M] | None) -> NodeId:
    """Return the name of the leader: this coordinator, or one heard within an election timeout. "": none."""
    replica = hosted.replica if hosted is not None and not hosted.destroyed else None
    member = replica.leader_member if replica is not None else None
    if replica is None or member is None or not (replica.has_leader_contact or replica.role is Role.LEADER):
        return NodeId("")
    return member.node
