"""Creates the coordinator group: its first members agree on the membership and on the replica id of each.

The member with the smallest name decides. Every other member must first report an empty data directory, the same
configured coordinators, and the current incarnation of the deciding member.

The decision is on the disk of that member before it is sent. If the member then loses its disk, it finds that the
others have replicas already, and creates no second coordinator group. A late BootstrapGroup is refused by members that
know a newer incarnation of its sender (rule 1).
"""

from zkv.core.protocol.coordinator_group import BootstrapGroup, CoordinatorHello, CoordinatorInfo
from zkv.core.raft.messages import Member, Membership
from zkv.ids import NodeId, ReplicaId

FIRST_VERSION = 1  # version of the first membership


class GroupBootstrap:
    """Decides the first membership, on a coordinator without a replica."""

    def __init__(self, me: CoordinatorInfo, incarnation: int, given: tuple[CoordinatorInfo, ...]) -> None:
        self._me = me
        self._incarnation = incarnation
        self._given = tuple(sorted(given, key=lambda info: info.name))

    def decided(self, hellos: dict[NodeId, CoordinatorHello]) -> Membership | None:
        """Return the first membership if this coordinator has the smallest name and all others agree, else None."""
        if self._me.name != self._given[0].name:
            return None
        others = [hellos.get(info.name) for info in self._given[1:]]
        if not all(other is not None and self._agrees(other) for other in others):
            return None
        incarnations = {self._me.name: self._incarnation} | {hello.name: hello.incarnation for hello in hellos.values()}
        members = [
            Member(ReplicaId(number), info.name, incarnations[info.name]) for number, info in enumerate(self._given, 1)
        ]
        return Membership(FIRST_VERSION, tuple(members))

    def accepted(self, bootstrap: BootstrapGroup, hellos: dict[NodeId, CoordinatorHello]) -> Member | None:
        """Return this coordinator's member record in the first membership, which another coordinator has decided.

        None: the message is for another data directory, or is outdated.
        """
        initiator, me = bootstrap.membership.voters[0], None
        for member in bootstrap.membership.voters:
            if member.node == self._me.name and member.incarnation == self._incarnation:
                me = member
        if me is None or bootstrap.membership.version != FIRST_VERSION:
            return None
        known = hellos.get(initiator.node)
        return me if known is None or known.incarnation == initiator.incarnation else None

    def _agrees(self, other: CoordinatorHello) -> bool:
        same = {info.name: info.address for info in other.configured_group} == {
            info.name: info.address for info in self._given
        }
        return same and other.replica == 0 and (self._me.name, self._incarnation) in other.known_peers


def bootstrap_reply(hello: CoordinatorHello, membership: Membership) -> BootstrapGroup | None:
    """Return the invitation for a member of the first membership that has no replica yet.

    None: the sender of `hello` has a replica or is no such member, or the membership has changed since.
    """
    if hello.replica or membership.version != FIRST_VERSION:
        return None
    named = any((voter.node, voter.incarnation) == (hello.name, hello.incarnation) for voter in membership.voters)
    return BootstrapGroup(hello.incarnation, membership) if named else None
