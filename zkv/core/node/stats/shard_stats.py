"""Statistics of the replicas of a node, for `status` commands, tests and the coordinator."""

from collections.abc import Callable, Iterable

from zkv import limits
from zkv.core.formats.documents import DOCUMENTS
from zkv.core.multiraft.multiraft import LocalReplica, MultiRaft
from zkv.core.node.deleted_versions import replica_bound
from zkv.core.node.stats.hot_keys import HotKey, hot_keys
from zkv.core.node.stats.load_split import mostly_writes_tenants
from zkv.core.node.stats.replica_counts import Size, counts_of
from zkv.core.node.stats.request_rate import RequestRates
from zkv.core.node.stats.request_sampler import RequestSampler
from zkv.core.node.stats.tenant_use import tenant_use
from zkv.core.protocol.messages import ShardStats
from zkv.core.protocol.tenants import TenantUseRequest
from zkv.core.raft.messages import EntryKind
from zkv.core.raft.replica import Role
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shard.key_layout import KvReader
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shardmap.key_groups import cut_groups
from zkv.core.shardmap.messages import ClusterSettings, Partitioner
from zkv.core.shardmap.shard_map import ShardMap
from zkv.core.shardmap.slots import nearest_split_key
from zkv.core.staged_names import final_name
from zkv.ids import ShardId


def shard_figures(host: MultiRaft[ShardStateMachine]) -> dict[str, dict[str, object]]:
    """Statistics by shard number. `rows` and `bytes` are exact unless `estimated`; -1: not known yet."""
    return {str(shard): _figures(one, host.lifecycle.rows, host.now_ms) for shard, one in host.hosted.items()}


class ShardStatsCollector:
    """Collects size, request rate and split keys of the led shards."""

    def __init__(
        self,
        host: MultiRaft[ShardStateMachine],
        asked: RequestSampler,
        shard_map: Callable[[], ShardMap | None] = lambda: None,
    ) -> None:
        self._host = host
        self._asked = asked
        self._shard_map = shard_map  # has the delimiters
        self.rates = RequestRates()
        self._write_rates = RequestRates()  # in bytes

    def __call__(self) -> tuple[ShardStats, ...]:
        """The present statistics."""
        shards = [
            (hosted.machine.descriptor, counts_of(hosted.machine))
            for hosted in self._host.hosted.values()
            if hosted.machine is not None and hosted.replica.role is Role.LEADER
        ]
        led = {info.shard: info.range_version for info, _ in shards}
        self.rates.look(self._asked.counts, led, self._host.now_ms)
        self._write_rates.look(self._asked.written, led, self._host.now_ms)
        self._asked.look(led)
        found: list[ShardStats] = []
        for info, counts in shards:
            shard, range_version = info.shard, info.range_version
            size = counts.size().size
            requests = self.rates.of(shard)
            name, delimiter = self._table(info)
            cut = cut_groups(info.start, info.end, delimiter)
            sampled, by_load = self._asked.split_key(shard, name, delimiter, cut)
            writes_tenants = name == DOCUMENTS and mostly_writes_tenants(self._asked.samples.of(shard))
            writes = self._asked.writes_among(shard, requests)
            asked = (requests, sampled, _rounded(info, by_load), writes, writes_tenants)
            if size >= 0:
                by_size = _rounded(info, counts.spread().middle(delimiter, cut, name))
                found.append(ShardStats(shard, range_version, by_size, size, *asked))
            elif requests >= 0:
                found.append(ShardStats(shard, range_version, b"", -1, *asked))
        return tuple(found)

    def hot_keys(self, may_read: Callable[[str], bool]) -> list[HotKey]:
        """The most requested keys of the tables that the caller may read."""
        return hot_keys(self._asked.samples, self.rates, self._shard_map(), may_read)

    def tenant_use(self, request: TenantUseRequest, may_read: Callable[[str], bool]) -> dict[str, object]:
        """The metrics that answer the request."""
        return tenant_use(request, self._host, self._asked.samples, self.rates, self._shard_map(), may_read)

    def too_fast(self, stats: Iterable[ShardStats]) -> tuple[ShardId, ...]:
        """Return the shards that are written too fast to be copied.

        During one copy of such a shard, its writes would fill half of the log that is kept for a learner.
        """
        shard_map = self._shard_map()
        copy_rate = (shard_map.tuning.bytes_per_s if shard_map is not None else 0) or ClusterSettings().bytes_per_s
        written = [(one.shard, max(self._write_rates.of(one.shard), 0) * one.bytes / copy_rate) for one in stats]
        kept = max(limits.CATCH_UP_LOG_BYTES_MAX, self._host.log_cache.kept.bytes_max)
        return tuple([shard for shard, size in written if size > kept / 2])

    def _table(self, info: ShardDescriptor) -> tuple[str, bytes]:
        """The name and the delimiter of the shard's table; both are empty if the map lacks it."""
        shard_map = self._shard_map()
        table = shard_map.tables.get(info.table) if shard_map is not None else None
        return (final_name(table.name), table.delimiter) if table is not None else ("", b"")


def _rounded(info: ShardDescriptor, at: bytes) -> bytes:
    """The split key at the beginning of a slot, in a hash table.

    In a range table, zeros at the end of the key are removed. Otherwise the split could separate the shorter key from
    the pieces of its large value. If the shorter key is the first of the shard, the split key lies after its pieces.
    """
    if info.partitioner == Partitioner.RANGE and at > info.start:
        stripped = at.rstrip(b"\0")
        return stripped if stripped > info.start else info.start + b"\1"
    return nearest_split_key(info, at, b"")


def _last_version(hosted: LocalReplica[ShardStateMachine], rows: KvReader) -> int:
    """Return the version counter. A damaged replica gives an upper bound, or 0 if its leader can report the counter.

    Under a leader, that bound grows so fast that the switch of a restore would be refused (rule 76).
    """
    if hosted.machine is not None:
        return hosted.machine.counter
    return 0 if hosted.replica.leader else replica_bound(hosted, rows)


def complete_ms_ago(hosted: LocalReplica[ShardStateMachine], now_ms: int) -> int:
    """Return the age above which the replica certainly has all acknowledged writes, or -1 if that is unknown."""
    as_of_ms = hosted.replica.complete_as_of_ms()
    return -1 if as_of_ms is None else max(0, now_ms - as_of_ms)


def may_merge(hosted: LocalReplica[ShardStateMachine]) -> bool:
    """Whether the replica has copied all rows of a merge's source, or has unapplied entries of such a copy."""
    record = hosted.machine.replica_record() if hosted.machine is not None else hosted.damaged
    if record is not None and record.merging.copying is not None and record.merging.copying.complete:
        return True
    log = hosted.replica.log
    return any(entry.kind == EntryKind.ABSORB for entry in log.slice(log.applied, log.last_index))


def _figures(hosted: LocalReplica[ShardStateMachine], rows: KvReader, now_ms: int) -> dict[str, object]:
    replica, machine = hosted.replica, hosted.machine
    size = Size() if machine is None else counts_of(machine).size()
    return {
        "replica": replica.id,
        "role": replica.role.name.lower(),
        "asleep": replica.is_hibernating,
        "term": replica.term,
        "leader_seen_ms_ago": -1 if replica.leader_seen_ms is None else max(0, now_ms - replica.leader_seen_ms),
        "complete_ms_ago": complete_ms_ago(hosted, now_ms),
        "may_merge": not replica.leader and may_merge(hosted),
        "applied": replica.applied,
        "committed": replica.committed,
        "last_version": _last_version(hosted, rows),
        "rows": size.rows,
        "bytes": size.size,
        "estimated": size.is_estimate,
        "full": replica.peers_without_disk_space(),
        "sessions": len(machine.sessions) if machine else 0,
    }
