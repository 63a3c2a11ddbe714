"""Compares a promoted cluster with one point of its source, which it reads from the location as a restore does."""

from collections.abc import Iterator
from typing import NamedTuple

import zkv
from zkv.backup.format import ArchivedRow, Header, Rows
from zkv.backup.locations import Location
from zkv.backup.owners.marks import cluster_name
from zkv.backup.restorable import Choice
from zkv.backup.standby.applying import restored
from zkv.backup.standby.journal import is_followed
from zkv.client.transactions.snapshots import Snapshot
from zkv.core.client.transactions.snapshot_requests import TableReader


class Row(NamedTuple):
    """A row of the point, or of the cluster. `shard` tells the cluster's shards of one table apart."""

    value: bytes
    ttl_ms: int
    version: int = 0
    shard: int = 0


Tables = dict[str, dict[bytes, Row]]


def saved_point(location: Location, cluster: int, time_ms: int) -> tuple[Header, Tables]:
    """Read the point of exactly this time."""
    archive = Choice(location, cluster_name(cluster)).point(time_ms, print)
    assert archive.point.time_ms == time_ms, f"the source has no point of {time_ms}"
    header, pieces = archive.read()
    tables: Tables = {table.name: {} for table in header.tables}
    for piece in pieces:
        table = header.tables[piece.table]
        rows: tuple[ArchivedRow, ...] = piece.rows if isinstance(piece, Rows) else (piece.row,)
        for row in restored(table, rows):
            before = b"" if isinstance(piece, Rows) or not piece.start else tables[table.name][row.key].value
            tables[table.name][row.key] = Row(before + row.value, row.ttl_ms)
    return header, {name: rows for name, rows in tables.items() if is_followed(name)}


def present_rows(client: zkv.Client) -> Tables:
    """Read all rows in one snapshot, in which the TTLs of a shard count from one reading of its clock."""
    with client.snapshot() as snapshot:
        return {name: dict(_rows(client, snapshot, name)) for name in snapshot.contents.tables}


def _rows(client: zkv.Client, snapshot: Snapshot, table: str) -> Iterator[tuple[bytes, Row]]:
    for shard in range(len(snapshot.contents.tables[table][1])):
        reader = TableReader(snapshot.contents, table, shard)
        while (request := reader.next_request()) is not None:
            reader.add_page(page := client.ask(request).result())
            for one in page.entries:
                yield one.key, Row(one.value, 0 if one.ttl_s is None else round(one.ttl_s * 1_000), one.version, shard)


def differences(header: Header, saved: Tables, present: Tables, served_ms: float) -> list[str]:
    """Return how the cluster differs from the point, after it has served for at most `served_ms` without a write.

    All rows of a shard must have aged by the same time, to the millisecond.
    """
    found = [f"the table {name} is only on one side" for name in sorted(saved.keys() ^ present.keys())]
    for name in sorted(saved.keys() & present.keys()):
        ages_ms: dict[int, set[int]] = {}
        found += [f"{name}: {key!r} is not in the point" for key in present[name].keys() - saved[name].keys()]
        for key, wanted in saved[name].items():
            row = present[name].get(key)
            if row is None:
                found += [] if 0 < wanted.ttl_ms <= served_ms else [f"{name}: {key!r} is missing"]
            elif row.value != wanted.value or bool(row.ttl_ms) != bool(wanted.ttl_ms):
                found.append(f"{name}: {key!r} differs")
            elif row.version <= header.newest:
                found.append(f"{name}: {key!r} has a version that the source has used")
            elif row.ttl_ms:
                ages_ms.setdefault(row.shard, set()).add(wanted.ttl_ms - row.ttl_ms)
        for ages in [sorted(one) for one in ages_ms.values()]:
            if len(ages) > 1 or not 0 <= ages[0] <= served_ms:
                found.append(f"{name}: the TTLs of a shard have lost from {ages[0]} to {ages[-1]} ms")
    return found
