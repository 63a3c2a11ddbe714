"""Membership changes of the coordinator group: from the wanted coordinators to the next single step.

The wanted coordinators are part of the replicated state. The steps are not: each follows from the current membership,
so a new leader continues where the last one stopped.

A member with a lost data directory is replaced like a replica of a shard (rule 1). A learner with a new id catches up
and is promoted, then the old member is removed.
"""

from collections.abc import Mapping
from typing import Final, NamedTuple

from zkv.core.protocol.coordinator_group import CoordinatorInfo
from zkv.core.raft.messages import Member, Membership
from zkv.ids import NodeId, ReplicaId

_ADDED_FROM: Final = 100  # smaller replica ids are assigned when the coordinator group is created
_IDS_PER_GENERATION: Final = 1 << 16
Wanted = Mapping[NodeId, CoordinatorInfo]


class MembershipChange(NamedTuple):
    """One membership change: "learn", "promote" or "remove", as Raft's `propose_membership` expects it."""

    action: str
    member: Member


def next_membership_change(
    membership: Membership, wanted: Wanted, incarnations: Mapping[NodeId, int]
) -> MembershipChange | None:
    """Return the next change. None: the membership is as wanted, or the missing coordinators are not up.

    `incarnations` has the incarnation of each coordinator that is up. A voter that is down keeps its place.
    """
    for learner in membership.learners:
        fits = learner.node in wanted and incarnations.get(learner.node, learner.incarnation) == learner.incarnation
        return MembershipChange("promote" if fits else "remove", learner)
    intact = [
        voter for voter in membership.voters if incarnations.get(voter.node, voter.incarnation) == voter.incarnation
    ]
    placed = {voter.node for voter in intact}
    for name in sorted(wanted):
        if name not in placed and name in incarnations:
            return MembershipChange("learn", Member(new_id(membership), name, incarnations[name]))
    for voter in membership.voters:
        if voter.node not in wanted or (voter not in intact and voter.node in placed):
            return MembershipChange("remove", voter)
    return None


def new_id(membership: Membership) -> ReplicaId:
    """Return a new replica id. Each membership version adds one member at most, so the id is unique (rule 1)."""
    return ReplicaId(_ADDED_FROM + membership.version)


def generation_of(replica: int) -> int:
    """Return the generation of the coordinator group that has this replica. `zkv recover cluster` begins a new one."""
    return replica // _IDS_PER_GENERATION


def first_id_of(generation: int) -> ReplicaId:
    """Return the first replica id of a generation, which is also its first membership version."""
    return ReplicaId(generation * _IDS_PER_GENERATION)


def is_complete(membership: Membership, wanted: Wanted) -> bool:
    """Whether the voters are exactly the wanted coordinators, and there is no learner."""
    return not membership.learners and sorted(voter.node for voter in membership.voters) == sorted(wanted)
