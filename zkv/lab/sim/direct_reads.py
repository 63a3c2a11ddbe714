"""Compares the direct reads of a snapshot with its pages, which the models of the loads check (rule 35)."""

from collections.abc import Sequence
from random import Random
from typing import Final

from zkv.core.client.key_tallies import tally_of
from zkv.core.client.steps import Pause, Steps, result_of
from zkv.core.client.transactions.open_snapshot import OpenSnapshot, ShardPin
from zkv.core.client.transactions.snapshot_requests import DirectRequest, PinnedWindow, TableReader
from zkv.core.shard.large_values.messages import StoredValue
from zkv.core.shardmap.partitioner import partition_key
from zkv.lab.sim.environment.world import InvariantViolation

_KEYS: Final = 20

Found = tuple[bytes, int, StoredValue]


def compare_direct_reads(snapshot: OpenSnapshot, table: str, rng: Random, pause_s: float) -> Steps[None]:
    """Read the pages of each shard, and after a pause some keys and a range in each direction. Raises ZkvError."""
    info, pins = snapshot.tables[table]
    for place, pin in enumerate(pins):
        reader = TableReader(snapshot, table, place, headers=True)
        rows: dict[bytes, Found] = {}
        while (request := reader.next_request()) is not None:
            page = yield from result_of(request)
            reader.add_page(page)
            for entry in page.entries:
                rows[partition_key(info.partitioner, entry.key)] = (entry.key, entry.version, entry.value)
        yield Pause(pause_s)
        some = rng.sample(list(rows.values()), min(len(rows), _KEYS))
        yield from _expect(snapshot, pin, [b"never written", *[row[0] for row in some]], some)
        for reverse in (False, True):
            start, end = [rng.choice([b"", rng.choice([b"", *rows])]) for _ in range(2)]
            inside = [rows[key] for key in sorted(rows, reverse=reverse) if start <= key and (not end or key < end)]
            yield from _expect(snapshot, pin, PinnedWindow(start, end, rng.randrange(1, _KEYS), reverse), inside)
            yield from _expect_tally(snapshot, pin, PinnedWindow(start, end, 1, reverse, 3), len(inside))


def read_directly(snapshot: OpenSnapshot, pin: ShardPin, wanted: list[bytes] | PinnedWindow) -> Steps[list[Found]]:
    """Return all wanted rows of a shard."""
    rows: list[Found] = []
    while True:
        page = yield from result_of(DirectRequest(snapshot.number, pin, wanted))
        rows += page.rows
        if not page.resume:
            return rows
        if isinstance(wanted, list):
            wanted = wanted[wanted.index(page.resume) :]
        else:
            wanted = wanted._replace(end=page.resume) if wanted.reverse else wanted._replace(start=page.resume)


def _expect(
    snapshot: OpenSnapshot, pin: ShardPin, wanted: list[bytes] | PinnedWindow, expected: Sequence[Found]
) -> Steps[None]:
    rows = yield from read_directly(snapshot, pin, wanted)
    if rows != expected:
        raise InvariantViolation(f"a direct read of {wanted} has returned {rows}, but the pages have {expected}")


def _expect_tally(snapshot: OpenSnapshot, pin: ShardPin, wanted: PinnedWindow, expected: int) -> Steps[None]:
    rows = yield from read_directly(snapshot, pin, wanted)
    if (found := sum([tally_of([row], None, None).passed for row in rows])) != expected:
        raise InvariantViolation(f"a tally of {wanted} has counted {found} rows, but the pages have {expected}")
