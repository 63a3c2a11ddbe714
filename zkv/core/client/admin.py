"""Constructors of admin requests: tables, nodes, coordinators, plans, statistics, the shard map."""

from collections.abc import Iterable, Mapping
from typing import Final

import msgspec

from zkv import limits
from zkv.core.access.rules import AccessRules
from zkv.core.client.operations import Bytes, all_of, key_bytes, plain_bytes
from zkv.core.client.request import AdminRequest, ClocksRequest, NodesRequest
from zkv.core.protocol import messages as m
from zkv.core.protocol import settings as s
from zkv.core.protocol.access_messages import PolicyRequest
from zkv.core.protocol.coordinator_group import ChangeCoordinators, CoordinatorInfo
from zkv.core.protocol.drops import ForceDrop
from zkv.core.protocol.leaders import SetLeaderZone
from zkv.core.protocol.load import LoadRequest
from zkv.core.protocol.messages import MoveLeadership, MoveReplica
from zkv.core.protocol.quotas import QuotaAnswer, QuotaRequest, SetQuota, WhenFull
from zkv.core.protocol.spreading import CutGroup, SpreadAnswer, SpreadRequest
from zkv.core.protocol.staging import RenewStaging, StageTable, SwitchTables
from zkv.core.protocol.upgrades import FinishUpgrade
from zkv.core.shardmap.creation_options import with_options
from zkv.core.shardmap.database_drops import DatabaseLook
from zkv.core.shardmap.messages import MapSnapshot, Name, Partitioner
from zkv.errors import InvalidRequest
from zkv.ids import NodeId, ShardId, TableId

Statistics = dict[str, object]

_name_decoder: msgspec.msgpack.Decoder[str] = msgspec.msgpack.Decoder(Name)
_NUMBER_MAX: Final = 2**63 - 1  # the maximum in messages and rows
_ACTIONS: Final = ("drain", "undrain", "remove", "replace", "set")
_PARTITIONERS: Final = {"hash": Partitioner.HASH, "range": Partitioner.RANGE}
_NO_ADDRESS: Final = "nowhere:0"  # a coordinator is removed by its id


def create_table(
    name: str,
    nonce: int,
    *,
    partitioner: str = "hash",
    replicas: int | None = None,
    shards: int | None = None,
    splits: Iterable[Bytes] = (),
    delimiter: Bytes | None = None,
    is_restored: bool = False,
) -> AdminRequest[None]:
    """Create a table. The request ends when this client's map shows the table.

    `nonce` has 62 random bits, by which the coordinator recognises a retry. With `replicas` None, the table has one
    replica for each node, up to DEFAULT_REPLICAS. `is_restored` means that the name comes from a backup, and may end
    with a line end.
    """
    if not is_restored:
        require_one_line(name)
    if not isinstance(partitioner, str) or partitioner not in _PARTITIONERS:
        raise InvalidRequest(f'partitioner must be "hash" or "range", not {partitioner!r}')
    byte = _delimiter(delimiter, partitioner) if delimiter is not None else b""
    nonce = with_options(nonce, replicas_grow=replicas is None, delimiter=byte)
    if replicas is None:
        replicas = limits.DEFAULT_REPLICAS
    if type(replicas) is not int or not 1 <= replicas <= limits.REPLICAS_MAX:
        raise InvalidRequest(f"replicas must be a number from 1 to {limits.REPLICAS_MAX}, not {replicas!r}")
    if shards is not None and (type(shards) is not int or not 1 <= shards <= limits.SHARDS_PER_TABLE_MAX):
        raise InvalidRequest(f"shards must be a number from 1 to {limits.SHARDS_PER_TABLE_MAX}, not {shards!r}")
    points = tuple([key_bytes(split) for split in all_of(splits, "splits")])
    command = m.CreateTable(0, nonce, _table_name(name), _PARTITIONERS[partitioner], replicas, shards or 0, points)
    return AdminRequest(command)


def _delimiter(delimiter: Bytes, partitioner: str) -> bytes:
    byte = plain_bytes(delimiter, "delimiter")
    if len(byte) != 1:
        raise InvalidRequest(f"the delimiter must be one byte, such as '/', not {delimiter!r}")
    if partitioner != "range":
        raise InvalidRequest('a delimiter needs a range table: partitioner="range"')
    return byte


def drop_table(name: str) -> AdminRequest[None]:
    """Drop a table and its rows. It ends when this client's map no longer shows the table."""
    return AdminRequest(m.DropTable(0, _table_name(name)))


def drop_table_by_id(name: str, table: TableId) -> AdminRequest[None]:
    """Drop the table with this id. If a later table has taken the name, it stays, and the result is NoSuchTable."""
    return AdminRequest(m.DropTableById(0, _table_name(name), table))


def stage_table(creation: AdminRequest[None], name: str, highest_version: int) -> AdminRequest[None]:
    """Create a staged table with this name and the options of a `create_table`. See `StageTable`."""
    assert isinstance(creation.command, m.CreateTable)
    fields = msgspec.structs.asdict(creation.command)
    fields["name"] = _table_name(name)
    return AdminRequest(StageTable(**fields, highest_version=highest_version))


def renew_staging(name: str) -> AdminRequest[None]:
    """Keep the staged tables of a restore for another lease. See `RenewStaging`."""
    return AdminRequest(RenewStaging(0, _table_name(name)))


def switch_tables(
    tables: dict[str, TableId], highest_version: int, without_quota: Iterable[str] = ()
) -> AdminRequest[None]:
    """Replace tables by staged ones. It ends when this client's map shows their final names. See `SwitchTables`."""
    return AdminRequest(SwitchTables(0, tables, highest_version, tuple(without_quota)))


def split_table(name: str, at: Bytes) -> AdminRequest[None]:
    """Split the shard that owns the key `at`. The new shard begins there; in a hash table, at the key's slot.

    It ends when the map shows the new shard. If a shard already begins at `at`, nothing changes.
    """
    return AdminRequest(m.SplitTable(0, _table_name(name), key_bytes(at)))


def merge_shards(name: str, at: Bytes) -> AdminRequest[None]:
    """Merge the two shards that meet at the key `at`; in a hash table, at the key's slot.

    It ends when the map shows one shard. If no shard begins at `at`, nothing changes.
    """
    return AdminRequest(m.MergeTable(0, _table_name(name), key_bytes(at)))


def set_quota(
    names: Iterable[str], max_bytes: int | None, when_full: WhenFull | None, label: str = ""
) -> AdminRequest[None]:
    """Return the request that changes the quotas of these tables together. A None keeps the current value.

    `label` is a gateway's name for `when_full`, and is stored only if `when_full` is given.
    """
    limit = None if max_bytes is None else _number(max_bytes, "the bytes of a quota")
    return AdminRequest(SetQuota(0, tuple(map(_table_name, names)), limit, when_full, label))


def quotas() -> AdminRequest[QuotaAnswer]:
    """Ask the coordinator for the quotas of the tables, with the last reported size of each table."""
    return AdminRequest(QuotaRequest(0))


def set_leader_zone(name: str, zone: str | None) -> AdminRequest[None]:
    """Set the zone that a table prefers for its leaders. None or "": no zone."""
    if not isinstance(zone, str | None) or not (zone or "").isprintable():
        raise InvalidRequest(f"a zone is printable text or None, not {zone!r}")
    return AdminRequest(SetLeaderZone(0, _table_name(name), zone or ""))


def set_settings(wanted: Mapping[s.Setting, float | None]) -> AdminRequest[None]:
    """Change settings of the cluster. All times are in seconds, and None keeps the current value."""
    values = {}
    for setting, given in wanted.items():
        if given is None:
            continue
        value = given * 1_000 if setting.is_in_ms else given
        if reason := setting.reject_reason(value):
            raise InvalidRequest(reason)
        values[setting.name] = round(value)
    return AdminRequest(s.SetSettings(0, values))


def set_gathering(*, is_on: bool) -> AdminRequest[None]:
    """Set whether the leaders of nodes that compete for the cores of a machine move to one of them."""
    return set_settings({s.GATHERS: is_on})


def set_election_time(seconds: float) -> AdminRequest[None]:
    """Set the least election timeout of shards and coordinators. Leases last five sixths of it."""
    return set_settings({s.ELECTION_MS: seconds})


def set_scrub(bytes_per_s: int | None, every_s: int | None) -> AdminRequest[None]:
    """Set how fast each node reads its rows to find damage (0: not at all), and how often. None: unchanged."""
    return set_settings({s.SCRUB_RATE: bytes_per_s, s.SCRUB_EVERY_S: every_s})


def spreading(name: str = "") -> AdminRequest[SpreadAnswer]:
    """Read the sizes of the shards of the table `name`."""
    return AdminRequest(SpreadRequest(0, name))


def finish_upgrade() -> AdminRequest[None]:
    """Let the cluster store the forms of this release. Its servers then cannot return to the last release."""
    return AdminRequest(FinishUpgrade(0))


def cut_group(name: str, at: Bytes) -> AdminRequest[None]:
    """Split a shard at the key `at`, even inside a key group. That key group can then be split like other keys."""
    return AdminRequest(CutGroup(0, _table_name(name), key_bytes(at)))


def set_merge_size(size: int) -> AdminRequest[None]:
    """Set the maximum size in bytes of a merged shard. 0: no automatic merges; manual merges have the usual maximum."""
    return set_settings({s.MERGE_BYTES: size})


def set_merge_delay(after_s: float) -> AdminRequest[None]:
    """Set for how long neighbouring shards must be small and rarely used before they are merged."""
    return set_settings({s.COLD_MS: after_s})


def set_load_split(requests: int | None = None, after_s: float | None = None) -> AdminRequest[None]:
    """Set when a shard of a range table is split for its load: above `requests` a second for `after_s`.

    `requests` 0: never. None: keep the current value.
    """
    return set_settings({s.SPLIT_REQUESTS: requests, s.HOT_MS: after_s})


def set_split_size(size: int) -> AdminRequest[None]:
    """Set the size in bytes above which a shard of a range table is split automatically; 0: never."""
    return set_settings({s.SPLIT_BYTES: size})


def change_node(
    node: str,
    action: str,
    *,
    heir: str = "",
    weight: float | None = None,
    zone: str | None = None,
    plan: int = 0,
) -> AdminRequest[None]:
    """Drain, undrain, remove or replace a node, or set its weight or zone, as `action` says.

    The request ends when the map shows the change; replicas move afterwards. `heir` is the node that replaces it.
    `plan` is the id in a PlanAnswer: if the cluster has changed since that plan, the request ends with NotPossible.
    """
    return AdminRequest(_node_change(node, action, heir, weight, zone, plan))


def plan_node(
    node: str, action: str, *, heir: str = "", weight: float | None = None, zone: str | None = None
) -> AdminRequest[m.PlanAnswer]:
    """Compute what `change_node` would move, without any change."""
    return AdminRequest(m.PlanRequest(0, _node_change(node, action, heir, weight, zone, 0)))


def recover_shard(shard: int, node: str) -> AdminRequest[None]:
    """Continue a shard with the copy on one node, after a majority of its disks is lost.

    It ends when the command was sent to the node. Repeat it until the map shows the node as leader.
    """
    return AdminRequest(m.RecoverShard(0, _shard_id(shard), NodeId(node)))


def force_drop(name: str, table: TableId) -> AdminRequest[None]:
    """Let a drop go on without waiting for the table's committed transactions.

    The request ends when the deletion of the replicas begins.
    """
    return AdminRequest(ForceDrop(0, _table_name(name), table))


def move_replica(shard: int, source: str, target: str) -> AdminRequest[None]:
    """Move the replica of a shard from the node `source` to the node `target`.

    It ends when the move is planned, or at once if `target` already has the replica and `source` has none.
    """
    return AdminRequest(MoveReplica(0, _shard_id(shard), _node_id(source), _node_id(target)))


def transfer_leadership(shard: int, target: str) -> AdminRequest[None]:
    """Let the replica on the node `target` lead the shard. It ends when the map shows that."""
    return AdminRequest(MoveLeadership(0, _shard_id(shard), _node_id(target)))


def cancel_operator(operator: int) -> AdminRequest[None]:
    """Cancel an operator that moves a replica, and undo its changes."""
    return AdminRequest(m.CancelOperator(0, _number(operator, "an operator's id")))


def change_settings(
    *,
    balance: bool | None = None,
    grace_s: float | None = None,
    moves_per_node: int | None = None,
    bytes_per_s: int | None = None,
) -> AdminRequest[None]:
    """Change the settings of the balancer; None: keep the current value."""
    return set_settings(
        {s.BALANCE: balance, s.GRACE_MS: grace_s, s.MOVES_PER_NODE: moves_per_node, s.SNAPSHOT_RATE: bytes_per_s}
    )


def _node_change(node: str, action: str, heir: str, weight: float | None, zone: str | None, plan: int) -> m.ChangeNode:
    if action not in _ACTIONS:
        raise InvalidRequest(f"the action must be one of {', '.join(_ACTIONS)}, not {action!r}")
    for what, text in (("node's id", node), ("replacement's id", heir), ("zone", zone or "")):
        plain_bytes(text, what)  # raises if it cannot be encoded as UTF-8
    if weight is not None and not weight > 0:  # in the message, 0 keeps the current weight
        raise InvalidRequest(f"the weight of a node must be above 0, not {weight!r}")
    return m.ChangeNode(0, NodeId(node), action, NodeId(heir), weight or 0.0, zone, _number(plan, "a plan"))


def status() -> AdminRequest[dict[str, Statistics | None]]:
    """Read the statistics of every node and coordinator, by id; None for one that does not reply."""
    return AdminRequest(all_nodes=True)


def clocks() -> AdminRequest[dict[str, Statistics | None]]:
    """Read the metric `clock` of the coordinators and of up to CONNECTED_NODES_MAX nodes, by address.

    The result has None or `cluster_clock.DOWN` for a silent process.
    """
    return ClocksRequest(all_nodes=True)


def losses(message: m.LossRequest, node: str = "") -> AdminRequest[dict[str, Statistics | None]]:
    """Send a LossRequest to one node or to all. The result has each reply, or None for a silent node."""
    return NodesRequest(message, node)


def load() -> AdminRequest[dict[str, Statistics | None]]:
    """Read the metric `load` of each node. The result has None for a silent node."""
    return NodesRequest(LoadRequest(0), "")


def access_rules() -> AdminRequest[AccessRules]:
    """Read the users and roles of the cluster."""
    return AdminRequest(PolicyRequest(0))


def shard_map() -> AdminRequest[MapSnapshot]:
    """Read this client's shard map, as soon as there is one."""
    return AdminRequest()


def database_look(table: str) -> AdminRequest[DatabaseLook]:
    """Read what this client's shard map shows of the table of a Redis database."""
    return AdminRequest(database=table)


def _number(given: int, what: str) -> int:
    """Return `given` if it is an int from 0 to 2**63 - 1. Otherwise raise InvalidRequest, which names `what`."""
    if type(given) is not int or not 0 <= given <= _NUMBER_MAX:
        raise InvalidRequest(f"{what} must be a number from 0 to {_NUMBER_MAX}, not {given!r}")
    return given


def _shard_id(shard: int) -> ShardId:
    return ShardId(_number(shard, "a shard's number"))


def _node_id(node: str) -> NodeId:
    plain_bytes(node, "node's id")  # raises if it cannot be encoded as UTF-8
    return NodeId(node)


def require_one_line(*names: object) -> None:
    """Raise InvalidRequest if a new name contains a line end.

    The messages themselves accept a trailing line end. Stored names can have one, and must remain usable.
    """
    for name in names:
        if isinstance(name, str) and "\n" in name:
            raise InvalidRequest(f"a name cannot have a line end: {name!r}")


def _table_name(name: str) -> str:
    try:
        return _name_decoder.decode(msgspec.msgpack.encode(name))
    except ValueError as error:
        most = limits.TABLE_NAME_CHARACTERS_MAX
        raise InvalidRequest(f"a table name has 1 to {most} letters, digits, _ . or -, not {name!r}") from error


def add_coordinator(name: str, address: str, publish: str) -> AdminRequest[None]:
    """Add a coordinator with these addresses for requests and broadcasts. It ends when the change is committed."""
    require_one_line(name)
    return AdminRequest(ChangeCoordinators(0, "add", CoordinatorInfo(NodeId(name), address, publish)))


def remove_coordinator(name: str) -> AdminRequest[None]:
    """Remove a coordinator. It ends when the change is committed."""
    plain_bytes(name, "coordinator's id")  # raises if it cannot be encoded as UTF-8
    return AdminRequest(ChangeCoordinators(0, "remove", CoordinatorInfo(NodeId(name), _NO_ADDRESS, _NO_ADDRESS)))
