"""The checks that a restore makes before it writes.

Each function looks for one foreseeable cause of a late failure, and raises a ZkvError if it finds that cause.
"""

import time
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from math import ceil
from typing import Final

import msgspec

import zkv
from zkv import limits
from zkv.backup.format import ArchivedTable, Content, Header, PieceSize, bytes_in
from zkv.core.formats.queues import PLAIN_PAUSE
from zkv.core.protocol.new_forms import PLAIN_PAUSES, NewForm
from zkv.core.protocol.quotas import Quota
from zkv.core.raft.quorum import majority
from zkv.core.shard.descriptor import ShardDescriptor, ShardState
from zkv.core.shardmap.copies import DAMAGE_ADVICE
from zkv.core.shardmap.lost_disks import is_lost
from zkv.core.shardmap.messages import MapSnapshot, finished_in
from zkv.core.shardmap.shard_map import ShardMap, is_live
from zkv.documents.store.layout.keys import TABLE as DOCUMENTS
from zkv.errors import NotPossible, QuotaExceeded, Unavailable
from zkv.monitoring.live_nodes import LiveNodes
from zkv.monitoring.process_status import NodeStatus
from zkv.storage.disk_reserve import file_sizes

_POLL_S: Final = 0.5
_RAISE_QUOTA: Final = "raise the quota with `zkv table set NAME --max-bytes N`"


@dataclass(slots=True)
class TableSize:
    """The size of a table in a backup.

    `rows` is a lower bound of the bytes that a quota would count. `saved` is the compressed size in the backup's file.
    """

    rows: int = 0
    saved: int = 0

    def add(self, piece: Content | PieceSize, saved: int) -> None:
        """Count a piece of the table that took `saved` bytes in the backup's file."""
        self.saved += saved
        self.rows += bytes_in(piece)

    @property
    def on_disk(self) -> int:
        """A low estimate of the disk space for one replica. Backups are compressed better than an engine's files."""
        return min(self.rows, self.saved)


def require_finished(shard_map: MapSnapshot, header: Header) -> None:
    """Raise NotPossible if the backup can have forms that the cluster may not store yet (rule 28)."""
    NewForm(header.finished, "the restore of this backup").require(finished_in(shard_map))


def require_pauses(shard_map: MapSnapshot, keys: Iterable[bytes]) -> None:
    """Raise NotPossible if the cluster may not store one of the pauses with these keys yet (rule 28)."""
    if any(key.endswith(PLAIN_PAUSE) for key in keys):
        PLAIN_PAUSES.require(finished_in(shard_map))


def require_quotas(quotas: Iterable[Quota], sizes: Mapping[str, TableSize]) -> None:
    """Raise QuotaExceeded if a table of the backup exceeds one of the quotas that stay in force during the restore."""
    for quota in quotas:
        if 0 < quota.max_bytes < (size := sizes[quota.name].rows):
            what = f"the table {quota.name} has a quota of {quota.max_bytes} bytes, and {size} bytes in the backup"
            raise QuotaExceeded(what, advice=_RAISE_QUOTA)


def require_room_for_collections(quotas: Iterable[tuple[Quota, int]], size: int) -> None:
    """Raise QuotaExceeded unless collections of `size` bytes fit into the quota of the table `documents`.

    `quotas` has each quota with the present size of its table. A replaced collection stays until the restore ends, so
    its bytes make no room.
    """
    for quota, used in quotas:
        if quota.name == DOCUMENTS and 0 < quota.max_bytes < used + size:
            what = f"the table {DOCUMENTS} has {used} of its {quota.max_bytes} bytes, and the collections need {size}"
            raise QuotaExceeded(what, advice=_RAISE_QUOTA)


def require_majorities(shard_map: MapSnapshot, statuses: Mapping[str, NodeStatus], replaced: Collection[str]) -> None:
    """Raise Unavailable if a shard of a table in `replaced` lacks a majority because replicas are damaged or down.

    The drop would wait for those replicas, and none of the replaced tables would serve until then. It does not wait
    for replicas whose disks are lost.
    """
    live = LiveNodes(ShardMap(shard_map), statuses, is_map_current=True)
    for name, info in shards_of(shard_map, replaced):
        copies, voters = live.count(info), info.membership.voters
        if copies.has_majority:
            continue
        is_dropping = info.state == ShardState.DROPPING  # then only a majority that may still serve delays the drop
        if copies.damaged and not is_dropping:
            what = f"the table {name} cannot be replaced: its shard {info.shard} is {copies.damage_text}"
            raise Unavailable(what, advice=DAMAGE_ADVICE, effect="none")
        awaited = sorted([one.node for one in voters if not is_live(live.map, one) and not is_lost(live.map, one)])
        if len(awaited) >= (majority(len(voters)) if is_dropping else 1):
            what = (
                f"the table {name} cannot be replaced: its shard {info.shard} needs nodes that are down for a majority"
            )
            raise Unavailable(what, advice=f"start or remove {', '.join(awaited)}")


def node_statuses(client: zkv.Client) -> dict[str, NodeStatus]:
    """Return the status of each node that replies."""
    answers, nodes = client.status(), [node.node for node in client.shard_map().nodes]
    return {node: msgspec.convert(answers[node], NodeStatus) for node in nodes if answers.get(node) is not None}


def await_disk_space(client: zkv.Client, tables: Mapping[ArchivedTable, TableSize], timeout_s: float) -> None:
    """Wait until the nodes have freed enough space of dropped tables, or have freed nothing for `timeout_s`."""
    most_free, end_s = -1, 0.0
    while missing_bytes(client.shard_map(), statuses := node_statuses(client), tables, None):
        if (free := sum([status.disk_free_bytes or 0 for status in statuses.values()])) > most_free:
            most_free, end_s = free, time.monotonic() + timeout_s
        if time.monotonic() > end_s:
            return  # the sizes are estimates, so the writes decide
        time.sleep(_POLL_S)


def require_disk_space(
    shard_map: MapSnapshot,
    statuses: Mapping[str, NodeStatus],
    tables: Mapping[ArchivedTable, TableSize],
    dropped: Collection[str],
) -> None:
    """Raise NotPossible if the disks clearly lack the space for the restored rows, even after the drops."""
    if missing := missing_bytes(shard_map, statuses, tables, dropped):
        what = f"the disks are too full: even after the drop, the rows would need at least {missing} bytes more"
        raise NotPossible(what, advice="free disk space or add nodes; to try anyway, drop the tables first")


def missing_bytes(
    shard_map: MapSnapshot,
    statuses: Mapping[str, NodeStatus],
    tables: Mapping[ArchivedTable, TableSize],
    dropped: Collection[str] | None,
) -> int:
    """Return a low estimate of the space that nodes lack for their shares of the restored replicas.

    As many nodes may lack space as each shard can do without. The space of deleted rows and of the tables in `dropped`
    counts as free. With None, only what is free now counts.
    """
    nodes = [node for node in shard_map.nodes if node.accepts_replicas]
    shards = {str(info.shard) for _, info in shards_of(shard_map, dropped or ())}
    usual, weights = min(len(nodes), limits.DEFAULT_REPLICAS), sum([node.weight for node in nodes])
    copies = [(table.replicas or usual, size.on_disk) for table, size in tables.items()]
    missing = []
    for node in nodes:
        status, part = statuses.get(node.node, NodeStatus()), node.weight / weights
        share = sum([size if count >= len(nodes) else ceil(size * min(count * part, 1)) for count, size in copies])
        room = _room(status, 0 if dropped is None else _freed(status, shards))
        missing.append(0 if room is None else max(share - room, 0))
    dispensable = min([count - majority(count) for count, size in copies if size], default=0)
    return sum(sorted(missing, reverse=True)[dispensable:])


def _room(status: NodeStatus, freed: int) -> int | None:
    """Return how many bytes a node accepts once it has freed so many, or None if that is unknown."""
    if status.disk_free_bytes is None or status.disk_reserve_bytes is None:
        return None
    room = status.disk_free_bytes + status.kept_log_bytes - status.disk_reserve_bytes
    if not status.disk_full:
        return max(room + freed, 0)
    room = min(room, 0) + freed
    return room if room >= file_sizes(status.disk_total_bytes or 0).segment_bytes else 0  # see `pressure_of`


def _freed(status: NodeStatus, dropped: Collection[str]) -> int:
    """Return a high estimate of the disk space that a node gains when the shards in `dropped` are deleted.

    The estimate includes the space of deleted rows that the engine's files still occupy, unless the disk is full:
    the node has then tried to free that space already.
    """
    sizes = [replica.bytes for shard, replica in status.shards.items() if shard in dropped]
    if min(sizes, default=0) < 0:  # some are not counted yet
        return status.engine_bytes
    if status.disk_full:
        return min(sum(sizes), status.engine_bytes)
    kept = sum([max(replica.bytes, 0) for shard, replica in status.shards.items() if shard not in dropped])
    return max(sum(sizes), status.engine_bytes - kept)


def shards_of(shard_map: MapSnapshot, tables: Collection[str]) -> list[tuple[str, ShardDescriptor]]:
    """Return the shards of the tables with these names, each with its table's name."""
    names = {info.table: info.name for info in shard_map.tables if info.name in tables}
    return [(names[info.table], info) for info in shard_map.shards if info.table in names]
