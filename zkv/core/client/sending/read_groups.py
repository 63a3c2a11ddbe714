"""The request groups of reads and scans, and the details of their replies. The router and its shortcuts share them."""

from zkv.core.client.request import ONLY_KEYS, STAMPED, WITH_TTL, ReplyInfo
from zkv.core.client.scan import ScanWindow, bounds, rows_asked
from zkv.core.shard.commands import GetWithTtl, Page, ReadGroup, ScanGroup, Values
from zkv.core.shard.garbage_scan import ScanGarbage
from zkv.core.shard.job_scan import ScanJobs
from zkv.core.shard.key_counts import CountKeys
from zkv.core.shard.key_reads import ReadKeys, ScanKeys
from zkv.core.shard.key_tallies import TallyKeys
from zkv.core.shard.request_groups import Group
from zkv.core.shard.stamped_reads import StampedPage, StampedRead, StampedScan, StampedValues
from zkv.core.shard.ttl_scan import ScanWithTtls
from zkv.core.shardmap.messages import Partitioner
from zkv.ids import ShardId

Head = tuple[int, ShardId, int, int, bool]  # id, shard, range_version, budget_ms, any_replica


def read_group(head: Head, keys: tuple[bytes, ...], level: int) -> Group:
    """Return the request group that reads these keys. It does not fill the cache."""
    if level & STAMPED:
        return StampedRead(*head, keys, level == STAMPED)
    if level == ONLY_KEYS:
        return ReadKeys(*head, keys)
    return GetWithTtl(*head, keys) if level & WITH_TTL else ReadGroup(*head, keys)


def scan_group(head: Head, window: ScanWindow, partitioner: Partitioner, level: int) -> Group:
    """Return the request group that reads the next page of a scan."""
    low, high = bounds(window, partitioner)
    rows = (low, high, window.prefix, rows_asked(window, partitioner), window.reverse)
    if window.passed_max:
        return TallyKeys(*head, *rows, window.passed_max, window.name_part, level & STAMPED > 0)
    if level & STAMPED:
        return StampedScan(*head, *rows, level == STAMPED)
    if window.only_keys:
        return ScanKeys(*head, *rows, window.enough)
    if window.wants_ttls:
        return ScanWithTtls(*head, *rows)
    if window.task_tag:
        return ScanJobs(*head, *rows, window.task_tag)
    if window.garbage_at_ms:
        return ScanGarbage(*head, *rows, window.garbage_at_ms)
    return (CountKeys if window.is_count else ScanGroup)(*head, *rows)


def details_of(reply: Values | Page, shard: ShardId, node: str) -> ReplyInfo:
    """Return the details of the reply to a read or a scan."""
    stamp = reply.stamp if isinstance(reply, (StampedValues, StampedPage)) else None
    return ReplyInfo(shard, node, (), True, reply.stale_ms, stamp)
