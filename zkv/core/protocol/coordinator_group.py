"""Messages between coordinators, and messages about the coordinator group to nodes and clients."""

from typing import Annotated

from msgspec import Meta as Bound

from zkv.core.message import Message
from zkv.core.raft.messages import Member, Membership
from zkv.core.shardmap.messages import Address
from zkv.ids import NodeId, ReplicaId, ShardId

GROUP = ShardId(0)
GROUP_MAX = 7  # members, including those being added or removed
# Stored names can end with a line end; see `require_one_line`.
CoordinatorName = Annotated[NodeId, Bound(min_length=1, max_length=64, pattern=r"\A[A-Za-z0-9_.\-]+\n?\Z")]


class CoordinatorInfo(Message, frozen=True, gc=False):
    """One coordinator: its permanent name, the address for requests, and the address of its broadcasts."""

    name: CoordinatorName
    address: Address
    publish: Address


class CoordinatorHello(Message, tag=80, frozen=True, gc=False):
    """Coordinator to coordinator, periodically: the sender's identity, and what it knows of the coordinator group.

    `incarnation` names the sender's data directory. `replica` is the id of its replica, or 0 if the data directory is
    new. `configured_group` lists the coordinators from its command line. `known_peers` has the name and incarnation of
    each coordinator from which it has received a hello.
    """

    name: CoordinatorName
    incarnation: int
    protocol: int
    info: CoordinatorInfo
    replica: ReplicaId
    configured_group: tuple[CoordinatorInfo, ...]
    known_peers: tuple[tuple[NodeId, int], ...] = ()


class BootstrapGroup(Message, tag=81, frozen=True, gc=False):
    """Coordinator to a coordinator without a replica: the first membership, which includes the receiver.

    Valid once, for the data directory `incarnation`, like a command to create a replica (rule 1).
    """

    incarnation: int
    membership: Membership


class RemovedFromGroup(Message, tag=82, frozen=True, gc=False):
    """Leading coordinator to a coordinator that was removed: delete the replica (rule 22).

    `version` is the membership version that the leader has applied. `member` is not part of it.
    """

    member: Member
    version: int


class NotLeader(Message, tag=83, frozen=True, gc=False):
    """Coordinator to a client or node: this coordinator is not the leader. The request had no effect.

    `leader` is the address of the leader, or "" if it is unknown. `id` is the id of the request, or 0 if it has none.
    """

    id: int
    leader: str


class ChangeCoordinators(Message, tag=84, frozen=True, gc=False):
    """Client to coordinator: add or remove a member.

    It is done once it is committed; the membership then changes step by step.

    `action` "add" adds `info` as a member. "remove" removes the member of that name.
    """

    id: int
    action: Annotated[str, Bound(pattern=r"\A(add|remove)\Z")]
    info: CoordinatorInfo


GroupMessage = CoordinatorHello | BootstrapGroup | RemovedFromGroup


class NodeAddresses(Message, tag=109, frozen=True, gc=False):
    """Coordinator to client, after NotLeader: nodes that can give it the map."""

    addresses: tuple[Address, ...]
