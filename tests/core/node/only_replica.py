"""A cluster whose first node has the only replica of the shard RIGHT, with five rows."""

from msgspec.structs import replace

from tests.core.node.kept_logs import KeepingTrio
from tests.core.node.three_nodes import RIGHT
from zkv.core.protocol.messages import CreateReplica
from zkv.core.raft.messages import Member, Membership
from zkv.ids import NodeId, ReplicaId


def with_only_replica() -> tuple[KeepingTrio, ReplicaId]:
    trio = KeepingTrio()
    name, machine, only = trio.first, trio.machines[trio.first], ReplicaId(21)
    info = replace(trio.info, shard=RIGHT, membership=Membership(1, (Member(only, NodeId(name), 1),)))
    machine.node.from_coordinator(CreateReplica(1, only, info))
    trio.run(lambda: trio.leads(name, RIGHT))
    trio.write(5, RIGHT)
    return trio, only
