"""Compares two backups by their first rows, if nothing records how their clusters are related.

The comparisons rest on versions. These never fall within a cluster, a new cluster begins them anew, and a restore
raises them by more than COUNTER_STEP.
"""

import zlib
from collections.abc import Iterable
from typing import Final, NamedTuple

from zkv.backup.format import Content, Header, Rows
from zkv.backup.gateway_reports import describes_gateway
from zkv.core.shard.recovery import COUNTER_STEP

_ROWS: Final = 2_000
_BYTES: Final = 256 * 1024


class Sample(NamedTuple):
    """The beginning of a backup. `rows` has the version and the value's checksum for each table and key."""

    newest: int
    tables: frozenset[str]
    rows: dict[tuple[str, bytes], tuple[int, int]]
    is_whole: bool = True  # the backup has no further rows


def sample_of(header: Header, contents: Iterable[Content]) -> Sample:
    """Read the first pieces of a backup. The rows that describe gateways are left out: an empty cluster has them."""
    sample, size = Sample(header.newest, frozenset([table.name for table in header.tables]), {}), 0
    for piece in contents:
        table = header.tables[piece.table]
        for row in piece.rows if isinstance(piece, Rows) else [piece.row]:
            if not describes_gateway(table, row):
                sample.rows.setdefault((table.name, row.key), (row.version, zlib.crc32(row.value)))
                size += len(row.value)
        if len(sample.rows) >= _ROWS or size >= _BYTES:
            return sample._replace(is_whole=False)
    return sample


def continues(older: Sample, newer: Sample) -> bool:
    """Return whether `newer` has most rows of `older`, each either unchanged or written again in the same cluster."""
    kept = 0
    for key in older.rows.keys() & newer.rows.keys():
        before, after = older.rows[key], newer.rows[key]
        if after != before and after[0] <= before[0]:
            return False
        if after[0] < older.newest + COUNTER_STEP:
            kept += 1
    return newer.newest >= older.newest and (2 * kept > len(older.rows) or not older.rows)


def looks_restored(older: Sample, newer: Sample) -> bool:
    """Return whether `newer` has rows, and the tables and versions that a restore of `older` would give it."""
    return bool(newer.rows) and newer.tables >= older.tables and newer.newest >= older.newest + COUNTER_STEP


def looks_rebuilt(older: Sample, newer: Sample) -> bool:
    """Return whether all rows are gone, or the versions have fallen and no dropped table explains that."""
    expected = {(table, key) for table, key in older.rows if table in newer.tables}
    has_other_rows = bool(expected) and expected.isdisjoint(newer.rows)
    has_fallen = newer.newest < older.newest and (newer.tables >= older.tables or has_other_rows)
    return bool(older.rows) and (has_fallen or not newer.rows)
