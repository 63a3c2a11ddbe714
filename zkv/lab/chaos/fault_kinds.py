"""The kinds of fault, which `faults.py` injects. Completion loads this module, so it imports no other of zkv."""

from enum import Enum
from typing import NamedTuple


class Needs(Enum):
    """What a fault requires."""

    ADDRESS = "an address"
    PROCESSES = "a cluster of the run's own"
    NETWORK = "a network of the run's own"
    DISK = "a small file system"
    GATEWAYS = "--gateways"


class Fault(NamedTuple):
    """One kind of fault. `needs` says what it requires, and `about` describes it."""

    needs: Needs
    about: str


FAULTS: dict[str, Fault] = {
    "kill-node": Fault(Needs.PROCESSES, "kill -9 of a node"),
    "kill-leader": Fault(Needs.PROCESSES, "kill -9 of a shard leader"),
    "kill-coordinator": Fault(Needs.PROCESSES, "kill -9 of a coordinator"),
    "kill-all": Fault(Needs.PROCESSES, "kill -9 of all processes"),
    "pause-node": Fault(Needs.PROCESSES, "SIGSTOP of a node"),
    "pause-leader": Fault(Needs.PROCESSES, "SIGSTOP of a shard leader"),
    "pause-coordinator": Fault(Needs.PROCESSES, "SIGSTOP of a coordinator"),
    "pause-holder": Fault(Needs.PROCESSES, "SIGSTOP of a client with a read cache"),
    "restart": Fault(Needs.PROCESSES, "SIGTERM and a restart"),
    "kill-gateway": Fault(Needs.GATEWAYS, "kill -9 of a gateway"),
    "pause-gateway": Fault(Needs.GATEWAYS, "SIGSTOP of a gateway"),
    "restart-gateway": Fault(Needs.GATEWAYS, "SIGTERM of a gateway and a restart"),
    "torn-log": Fault(Needs.PROCESSES, "a torn tail in a node's log"),
    "flipped-log": Fault(Needs.PROCESSES, "a flipped bit in a node's log"),
    "lost-disk": Fault(Needs.PROCESSES, "a node restarts with an empty data directory"),
    "full-disk": Fault(Needs.DISK, "a node's disk is full"),
    "join-and-drain": Fault(Needs.PROCESSES, "a node joins, receives replicas, and leaves"),
    "drain-other": Fault(Needs.PROCESSES, "a node is drained, restarted and undrained"),
    "remove-dead": Fault(Needs.PROCESSES, "a node is lost, removed and rebuilt on others"),
    "split-and-merge": Fault(Needs.ADDRESS, "a shard is split, and its halves are merged"),
    "kill-amid-split": Fault(Needs.PROCESSES, "kill -9 while a shard splits"),
    "kill-amid-merge": Fault(Needs.PROCESSES, "kill -9 while two shards merge"),
    "drop-table": Fault(Needs.PROCESSES, "a table is dropped while transactions move its rows"),
    "drop-after-kill": Fault(Needs.PROCESSES, "a drop right after kill -9 of its leader"),
    "drop-while-down": Fault(Needs.PROCESSES, "a drop while the target of its transactions is down"),
    "cut-node": Fault(Needs.NETWORK, "a node is isolated"),
    "cut-leader": Fault(Needs.NETWORK, "a shard leader is isolated from the cluster, not from clients"),
    "cut-coordinator": Fault(Needs.NETWORK, "a coordinator is isolated"),
    "cut-one-way": Fault(Needs.NETWORK, "a node's links work in one direction"),
    "cut-pair": Fault(Needs.NETWORK, "two processes cannot reach each other"),
    "slow-link": Fault(Needs.NETWORK, "a node's links are slow"),
    "garbage": Fault(Needs.ADDRESS, "garbage sent to every port"),
}
