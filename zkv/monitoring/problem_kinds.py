"""Declares each kind of problem that a cluster can have, with its severity and its remedy."""

from collections.abc import Iterable
from enum import Enum, unique
from typing import Final, NamedTuple

from zkv.core.protocol.cluster_recovery import RECOVERY_ADVICE
from zkv.errors import DISK_FULL_ADVICE

_LISTED_MAX: Final = 10  # names in one line
_FAILURE: Final = True
_WARNING: Final = False


@unique
class Kind(Enum):
    """A kind of problem. `label` names it in metrics and JSON. `zkv health` lists the kinds in this order.

    A kind that `fails` makes `zkv health` fail, which stops a rolling restart. So it must mean that clients are not
    served, that a further stop is unsafe, or that a standby cannot take over. All other kinds are warnings.
    """

    NO_LEADER = "no_leader", _FAILURE, f"start the processes that are down; {RECOVERY_ADVICE}"
    FEW_COPIES = "few_copies", _FAILURE, "start or add nodes, or wait for the repairs in `zkv operators`"
    NO_COORDINATOR = "no_coordinator", _FAILURE, f"start the processes that are down; {RECOVERY_ADVICE}"
    PROCESS_DOWN = "process_down", _FAILURE, "start it, or remove it from the cluster"
    UNREACHABLE = "unreachable", _FAILURE, "check the network, the keys and its --advertise"
    DISK_FULL = "disk_full", _FAILURE, DISK_FULL_ADVICE
    DISK_HUNG = "disk_hung", _FAILURE, "check or replace it"
    DAMAGE = "damage", _FAILURE, "its log shows the repair"
    LAG = "lag", _FAILURE, "wait, or check its disk and network"
    ZONE_MAJORITY = "zone_majority", _FAILURE, "keep the zone running until the moves in `zkv operators` end"
    MACHINE_MAJORITY = "machine_majority", _FAILURE, "keep the machine running until the moves in `zkv operators` end"
    CERTIFICATE_EXPIRED = "certificate_expired", _FAILURE, "renew its files"
    STANDBY_STALLS = "standby_stalls", _FAILURE, "start `zkv standby follow`, or see its log"
    SWITCHED = "switched", _WARNING, "make it a standby or undo the switch; see `zkv standby status`"
    CERTIFICATE_EXPIRES = "certificate_expires", _WARNING, "renew its files"
    CERTIFICATE_REFUSED = "certificate_refused", _WARNING, "correct the files before the gateway restarts"
    LASTING_MAJORITY = "lasting_majority", _WARNING, "run `zkv tune --balance on`, or `zkv operators move`"
    FEW_REPLICAS = "few_replicas", _WARNING, "keep important rows in tables with three replicas, on three nodes"
    EMPTY_NODE_DOWN = "empty_node_down", _WARNING, "start it, or run `zkv nodes remove`"
    DISK_LOW = "disk_low", _WARNING, "delete rows, enlarge the disk or add a node"
    QUOTA_LOW = "quota_low", _WARNING, "delete rows, or raise it with `zkv table set`"
    LIMIT_USED_UP = "limit_used_up", _WARNING, "`zkv top` shows the busiest clients"
    SLOW_NODE = "slow_node", _WARNING, "check its machine"
    SLOW_DISK = "slow_disk", _WARNING, "lower the load, or use a faster disk"
    SHORT_ELECTION = "short_election", _WARNING, "run `zkv tune --election`"
    WRONG_CLOCK = "wrong_clock", _WARNING, "synchronize it, for example with NTP"
    DAMAGE_FOUND = "damage_found", _WARNING, "see its log, and check its disk"
    SCRUB_OVERDUE = "scrub_overdue", _WARNING, "see the reason in its log, and check its disk"
    BACKUP_OVERDUE = "backup_overdue", _WARNING, "schedule `zkv backup`, or see its log"
    BACKUP_FAILS = "backup_fails", _WARNING, "see its log, as with `journalctl -u zkv-backups`"
    DROP_WAITS = "drop_waits", _WARNING, "start its nodes; if they cannot return, see `zkv recover drop`"
    TTL_UNSERVED = "ttl_unserved", _WARNING, "start `zkv worker` for their app, or a MongoDB gateway"
    JOBS_UNSERVED = "jobs_unserved", _WARNING, "start a worker that has the task, or see `zkv queues cancel`"
    DEAD_LETTERS = "dead_letters", _WARNING, "read their errors with `zkv queues show`, then requeue or discard them"
    MIXED_RELEASES = "mixed_releases", _WARNING, "upgrade the older ones, which `zkv status` shows"

    def __init__(self, label: str, fails: bool, remedy: str) -> None:
        self.label = label
        self.fails = fails
        self.remedy = remedy


class Problem(NamedTuple):
    """One thing that is wrong. `advice` replaces the remedy of the kind where a more exact one is known."""

    kind: Kind
    what: str
    advice: str = ""

    @property
    def line(self) -> str:
        """What is wrong and what helps. A sentence that the logs share may end with its remedy already."""
        remedy = f"; {self.advice or self.kind.remedy}"
        return self.what.removesuffix(remedy) + remedy


def listed(noun: str, names: Iterable[object]) -> str:
    """Return a text such as `shards 1 2 3`, which only counts the names after the first ten."""
    words = [str(name) for name in names]
    more = f" and {len(words) - _LISTED_MAX} more" if len(words) > _LISTED_MAX else ""
    return f"{noun}{'s' if len(words) > 1 else ''} {' '.join(words[:_LISTED_MAX])}{more}"
