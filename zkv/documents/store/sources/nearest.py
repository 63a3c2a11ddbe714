"""Reads documents in the order of their distance from a point.

Cells wait in a queue by their least distance. The nearest one is scanned, and if it has more entries than a page, its
quarters take its place. Entries wait by the distance of their cells, and documents by their own. A document is
returned once nothing in the queue can be nearer. So a query with a limit reads few more documents than it returns.
"""

from collections.abc import Sequence
from heapq import heappop, heappush
from itertools import count
from math import inf
from typing import Final, NamedTuple

from zkv.core.client.scan import ScanPage
from zkv.core.shardmap.partitioner import after_prefix
from zkv.documents.geo.cells import NAME_BYTES, POINTS, SHAPES, Cell, cell_named
from zkv.documents.geo.near import Near
from zkv.documents.meter import Hold, each
from zkv.documents.query.path_search import values_at
from zkv.documents.scalars.sizes import OBJECT_BYTES
from zkv.documents.store.indexes.entries import VALUES_BYTES_MAX
from zkv.documents.store.indexes.geo import SPHERE, grid_of, location_paths
from zkv.documents.store.layout import limits, requests
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.collection import Index
from zkv.documents.store.layout.keys import SLASH, key_group_of
from zkv.documents.store.layout.parallel import RunAll
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.stored_documents import Stored
from zkv.documents.store.sources.dropped_collection_checks import OpenCollection
from zkv.documents.store.sources.large_documents import CompleteSource
from zkv.documents.store.sources.sources import IdSource, KeyRange, Source
from zkv.documents.values import encode_key

_ENCODED_NAME_BYTES: Final = len(encode_key(bytes(NAME_BYTES)))
_SKIPPED_LEVELS: Final = 3  # of the cells around the centre, after one with many entries
_CELLS_AT_ONCE: Final = 4


def range_of(cell: Cell) -> KeyRange:
    """The range of encoded names that covers this cell and all cells within it."""
    return KeyRange(encode_key(cell.name), encode_key(cell.last_name))


class NearReader(NamedTuple):
    """The `Reader` for `$near`: it returns documents by the distance of their location at `path`.

    `prefixes` has the possible encoded values of the index fields before that location, or is None if they can be any.
    """

    by: Index
    path: str
    near: Near
    prefixes: Sequence[bytes] | None

    @property
    def indexes(self) -> Sequence[Index]:
        """The one geospatial index that this reader uses."""
        return (self.by,)

    def source(self, opened: OpenCollection, run_all: RunAll) -> Source:
        """Create a source of the documents within the distance limits of `near`, the nearest first."""
        return _NearSource(self, opened, _NearEntries(self, opened, run_all))

    def stage(self) -> Document:
        """Describe the read as the stage `GEO_NEAR_2D` or `GEO_NEAR_2DSPHERE` of `explain`."""
        name = f"GEO_NEAR_{self.by.kind.upper()}"
        return {"stage": name, "keyPattern": self.by.key_pattern, "indexName": self.by.name}


class _Area(NamedTuple):
    """A range of unread index entries, from the key `start` to below `end`.

    All lie within `cell`, whose name follows `prefix` in their keys. If `cell` is None, they can lie anywhere.
    """

    prefix: bytes
    cell: Cell | None
    start: bytes
    end: bytes


class _NearEntries:
    """Returns each encoded `_id` of the index once, in the order of the least distance that its cell allows."""

    def __init__(self, reader: NearReader, opened: OpenCollection, run_all: RunAll) -> None:
        self._reader = reader
        self._opened = opened
        self._run_all = run_all
        self._grid = grid_of(index := reader.by)
        self._queue: list[tuple[float, int, _Area | bytes]] = []
        self._numbers = count()
        self._seen: set[bytes] = set()
        self._hold = Hold()
        self._is_last_column = location_paths(index) == [index.fields[-1][0]]
        trees = (POINTS, SHAPES) if index.kind == SPHERE.name and index.is_multikey else (POINTS,)
        for start in sorted({opened.collection.entry_prefix(bucket, index) for bucket in opened.buckets}):
            if reader.prefixes is None:
                self._add(0.0, _Area(start, None, start, after_prefix(start)))
            for prefix, tree in [(start + one, tree) for one in reader.prefixes or () for tree in trees]:
                self._add_cell(prefix, Cell(tree, 0, 0, 0), b"", 0)

    @property
    def horizon(self) -> float:
        """A lower bound for the distance of all documents that were not taken yet, or inf if there are none."""
        return self._queue[0][0] if self._queue else inf

    def take(self, most: int) -> Steps[dict[bytes, float]]:
        """Remove and return up to `most` further encoded `_id`s, nearest first, each with its least distance.

        This scans the index as far as needed. The caller checks the index row afterwards.
        """
        found: dict[bytes, float] = {}
        while self._queue and len(found) < most:
            distance, _, item = self._queue[0]
            if isinstance(item, _Area):
                yield from self._read_areas()
                continue
            heappop(self._queue)
            if item not in self._seen:
                self._seen.add(item)
                found[item] = distance
        return found

    def _read_areas(self) -> Steps[None]:
        areas: list[tuple[float, _Area]] = []
        while self._queue and len(areas) < _CELLS_AT_ONCE and isinstance(area := self._queue[0][2], _Area):
            areas.append((heappop(self._queue)[0], area))
        pages = yield from self._run_all([self._scan(area) for _, area in areas])
        for (distance, area), page in zip(areas, pages, strict=True):
            self._opened.keys_examined += len(page.rows)
            for key, _, value in each(page.rows):
                self._add_entry(area, key, value)
            if page.position is not None:
                self._add_rest(distance, area._replace(start=page.position))
        self._hold.add(OBJECT_BYTES * (len(self._queue) + len(self._seen)) - self._hold.size)

    def _scan(self, area: _Area) -> Steps[ScanPage]:
        limit = limits.PAGE_ROWS if area.cell is None else limits.CELL_ROWS
        page: ScanPage = yield requests.scan_page(area.start, area.end, limit=limit)
        return page

    def _add_entry(self, area: _Area, key: bytes, value: bytes) -> None:
        index = self._reader.by
        start = len(key_group_of(key) + SLASH + index.prefix)
        end = len(key) if index.is_unique else start + int.from_bytes(value, "big")
        encoded = value if index.is_unique else key[end:]
        if area.cell is None and not (self._is_last_column and end - start < VALUES_BYTES_MAX):
            self._add(0.0, encoded)
            return
        name_end = end if area.cell is None else len(area.prefix) + _ENCODED_NAME_BYTES
        distance = self._bound(cell_named(key[name_end - NAME_BYTES : name_end]))
        if distance is not None:
            self._add(distance, encoded)

    def _add_rest(self, distance: float, area: _Area) -> None:
        if area.cell is None or area.cell.level == self._grid.levels:
            self._add(distance, area)
        else:
            self._divide(distance, area, area.cell, _SKIPPED_LEVELS)

    def _divide(self, distance: float, area: _Area, cell: Cell, levels: int) -> None:
        """Queue the four quarters of a cell in place of its area, and the entries of shapes in the cell itself."""
        own_end = area.prefix + range_of(cell.quarters[0]).low
        if cell.tree == SHAPES and area.start < own_end:
            self._add(distance, area._replace(end=own_end))
        for quarter in cell.quarters if area.end > own_end else ():
            self._add_cell(area.prefix, quarter, area.start, levels)

    def _add_cell(self, prefix: bytes, cell: Cell, start: bytes, levels: int) -> None:
        """Queue the entries of a cell from the key `start` on.

        A cell that contains the query's point is divided at once, up to `levels` times, without a scan.
        """
        low, high = range_of(cell)
        area, distance = _Area(prefix, cell, max(prefix + low, start), prefix + high), self._bound(cell)
        if distance is None or area.start >= area.end:
            return
        if not distance and levels and cell.level < self._grid.levels:
            self._divide(distance, area, cell, levels - 1)
        else:
            self._add(distance, area)

    def _bound(self, cell: Cell) -> float | None:
        return self._reader.near.bound(self._grid.box_of(cell))

    def _add(self, distance: float, item: _Area | bytes) -> None:
        """Queue an area or an encoded `_id`. At the same distance, an `_id` comes before an area."""
        number = next(self._numbers)
        heappush(self._queue, (distance, number if isinstance(item, _Area) else -number, item))


class _NearSource:
    """The `Source` of a NearReader. A document that moves nearer than one already returned is left out."""

    def __init__(self, reader: NearReader, opened: OpenCollection, entries: _NearEntries) -> None:
        self.is_finished = False
        self._reader = reader
        self._opened = opened
        self._entries = entries
        self._documents: Source | None = None  # those of `_bounds`
        self._bounds: dict[bytes, float] = {}
        self._waiting: list[tuple[float, bytes, Stored]] = []
        self._passed = reader.near.low
        self._most = limits.CELL_ROWS
        self._hold = Hold()

    def next_page(self, limit: int) -> Steps[list[Stored]]:
        """Read further documents, and return, nearest first, those that no unread document can precede."""
        if self._documents is None or self._documents.is_finished:
            self._bounds = yield from self._entries.take(min(limit, self._most))
            self._most = min(2 * self._most, limits.PAGE_ROWS)
            self._documents = CompleteSource(self._opened, IdSource(self._opened, list(self._bounds)))
        if not self._bounds:
            yield from self._opened.check()
        horizon = 0.0
        for stored in each((yield from self._documents.next_page(limit))):
            horizon = self._bounds[stored.encoded_id]
            self._add(stored)
        if self._documents.is_finished:
            horizon = self._entries.horizon
        self.is_finished = horizon == inf
        found: list[Stored] = []
        while self._waiting and self._waiting[0][0] <= horizon:
            self._passed, _, stored = heappop(self._waiting)
            self._hold.add(-len(stored.row.value) - OBJECT_BYTES)
            found.append(stored)
        return found

    def _add(self, stored: Stored) -> None:
        near = self._reader.near
        distance, _ = near.nearest(values_at(stored.document, self._reader.path))
        stored.forget_document()
        if self._passed <= distance <= near.high and distance != inf:
            self._hold.add(len(stored.row.value) + OBJECT_BYTES)
            heappush(self._waiting, (distance, stored.encoded_id, stored))
