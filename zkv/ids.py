"""Types of the ids that all modules share."""

from typing import NewType

NodeId = NewType("NodeId", str)  # a process with one data directory, named by its operator: "node1"
ShardId = NewType("ShardId", int)  # assigned by the coordinator, never reused; 0 is the coordinator group
ReplicaId = NewType("ReplicaId", int)  # assigned by the coordinator, never reused in a cluster (rule 1)
TableId = NewType("TableId", int)
Space = NewType("Space", int)  # node-local number under which a replica's rows are stored; never reused
ClientId = NewType("ClientId", bytes)  # 16 bytes: creation time (6 bytes, big-endian ms), then 10 random bytes


def machine_of(node: str) -> str:
    """Return the machine of a node: the name of the first node of its `zkv node` command."""
    return node.partition("+")[0]


def node_on(machine: str, number: int) -> NodeId:
    """Return the name of a machine's node: n1, n1+2, n1+3. No release accepts a "+" in `--id`."""
    return NodeId(machine if number == 1 else f"{machine}+{number}")
