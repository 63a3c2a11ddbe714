"""Plans queries on `2dsphere` and `2d` indexes: the cells to read for a region, and the index for `$near`."""

from collections.abc import Iterator, Mapping, Sequence
from itertools import product
from math import prod
from typing import Any, Final

from zkv.documents.collation import Collation, without_strings
from zkv.documents.errors import Code, DocumentError
from zkv.documents.geo.cells import POINTS, SHAPES, Cell, Grid, at_most
from zkv.documents.geo.near import Near, with_near
from zkv.documents.geo.regions import REGION_OPERATORS, Region, compile_region
from zkv.documents.meter import each
from zkv.documents.query import intervals
from zkv.documents.query.normal_form import conjuncts
from zkv.documents.store.indexes.entries import VALUES_BYTES_MAX
from zkv.documents.store.indexes.geo import FLAT, SPHERE, grid_of, location_paths
from zkv.documents.store.layout.collection import Collection, Index
from zkv.documents.store.planning.hints import hinted_index
from zkv.documents.store.planning.index_ranges import IndexUse, has_all
from zkv.documents.store.planning.min_max import Bounds, Hint
from zkv.documents.store.planning.plan import Plan
from zkv.documents.store.sources.nearest import NearReader, range_of
from zkv.documents.store.sources.sources import KeyRange
from zkv.documents.values import encode_key, sort_key

Spec = Mapping[str, Any]

_CELLS_ACROSS: Final = 4  # of the box around a region
_CELLS_MAX: Final = 32
_PREFIXES_MAX: Final = 64


def offer_region(index: Index, spec: Spec, collation: Collation | None) -> IndexUse | None:
    """Find the index ranges of the cells around the region of `$geoWithin` or `$geoIntersects`.

    The range is the whole index unless the filter limits all fields before the location to a few values. Returns None
    if the index cannot serve the filter.
    """
    paths = location_paths(index)
    usable = ((path, one) for path, one in _regions(spec, paths) if not one.is_flat or index.kind == FLAT.name)
    path, region = next(usable, ("", None))
    if region is None or not _has_all(index, spec, collation):
        return None
    prefixes = _prefixes(index, path, spec, collation)
    if prefixes is None:
        return IndexUse(index, (KeyRange(),), 0, False)
    cells = _cell_ranges(grid_of(index), region, has_shapes=index.kind == SPHERE.name and index.is_multikey)
    ranges = tuple(KeyRange(prefix + low, prefix + high) for prefix in prefixes for low, high in cells)
    return IndexUse(index, ranges, [one for one, _ in index.fields].index(path), True)


def near_plan(collection: Collection, spec: Spec, sort: Spec, hint: Hint, collation: Collation | None) -> Plan | None:
    """Plan a query with `$near`, which returns documents by their distance. Returns None for any other query.

    Raises DocumentError if no geospatial index can serve it, or if it also has `$natural`, `min` or `max`.
    """
    _, found = with_near(spec)
    if found is None:
        return None
    path, near = found
    if "$natural" in sort or isinstance(hint, Bounds) or (isinstance(hint, Mapping) and "$natural" in hint):
        raise DocumentError("geoNear expression not allowed with $natural, min or max")
    hinted = hinted_index(collection, hint) if hint else None
    readers = [
        NearReader(index, path, near, _prefixes(index, path, spec, collation))
        for index in collection.ready_indexes
        if _measures(index, path, near) and _has_all(index, spec, collation) and not index.options.get("hidden")
        if not hint or index is hinted
    ]
    if not readers:
        # Parse Server reads the name between `field=` and a space, and creates the index.
        what = f"unable to find index for $geoNear query: field={path} has no {_kinds(near)[0]} index; create one"
        raise DocumentError(what, Code.NoQueryExecutionPlans)
    is_all = list(spec) == [path]
    return Plan(reader=max(readers, key=_narrowness), is_exact=is_all, needs_filter=not is_all)


def location_key(collection: Collection) -> str:
    """Return the field that `$geoNear` uses without `key`: that of the `2d` index, or else the `2dsphere` one.

    Raises DocumentError if the collection has no such index, or several of that kind.
    """
    for kind in (FLAT.name, SPHERE.name):
        found = [one for one in collection.ready_indexes if one.kind == kind and not one.options.get("hidden")]
        if len(found) > 1:
            what = f"There is more than one {kind} index on {collection.namespace}; give $geoNear a key"
            raise DocumentError(what, Code.IndexNotFound)
        if found:
            return location_paths(found[0])[0]
    raise DocumentError("$geoNear requires a 2d or 2dsphere index, but none were found", Code.IndexNotFound)


def _narrowness(reader: NearReader) -> int:
    """Rate a reader by the bytes of index values that the filter fixes before the location. Higher is better.

    If these values can be any, the reader must scan the whole index, and the result is -1.
    """
    return -1 if reader.prefixes is None else max(map(len, reader.prefixes), default=VALUES_BYTES_MAX)


def _kinds(near: Near) -> tuple[str, ...]:
    if not near.is_spherical:
        return (FLAT.name,)
    return (SPHERE.name,) if near.is_geojson else (SPHERE.name, FLAT.name)


def _measures(index: Index, path: str, near: Near) -> bool:
    return index.kind in _kinds(near) and path in location_paths(index)


def _has_all(index: Index, spec: Spec, collation: Collation | None) -> bool:
    """Whether the index has all documents that can match. Each with a location has entries, even if it is sparse."""
    dense = index._replace(options={**index.options, "sparse": False})
    return has_all(dense, _comparable(index, spec, collation))


def _comparable(index: Index, spec: Spec, collation: Collation | None) -> Spec:
    return spec if collation is None and index.collation is None else without_strings(spec)


def _regions(spec: Spec, paths: Sequence[str]) -> Iterator[tuple[str, Region]]:
    """Yield the path and the region of each `$geoWithin` or `$geoIntersects` on `paths` that all results satisfy."""
    for name, value in conjuncts(spec):
        if name in paths and isinstance(value, Mapping) and next(iter(value), "") in REGION_OPERATORS:
            yield name, compile_region(value)


def _prefixes(index: Index, path: str, spec: Spec, collation: Collation | None) -> list[bytes] | None:
    """List the encoded values that the filter allows in the index fields before `path`, in order.

    Returns None unless the filter limits these fields to a few single values.
    """
    before = index.fields[: [one for one, _ in index.fields].index(path)]
    ranges = intervals(_comparable(index, spec, collation), has_arrays=index.is_multikey) if before else {}
    columns: list[list[bytes]] = []
    for name, descending in before:
        found = ranges.get(name) if name not in location_paths(index) else None
        if found is None or any(sort_key(one.low) != sort_key(one.high) for one in each(found)):
            return None
        columns.append([one.key_range(descending=descending)[0] for one in each(found)])
    if prod(map(len, columns)) > _PREFIXES_MAX:
        return None
    prefixes = sorted({b"".join(values) for values in product(*columns)})
    return prefixes if all(len(one) < VALUES_BYTES_MAX // 2 for one in prefixes) else None


def _cell_ranges(grid: Grid, region: Region, *, has_shapes: bool) -> list[KeyRange]:
    """The ranges of cell names in which a location in the region can have an entry.

    These are the cells that cover the region, and all cells within them. A shape can also be under a larger cell that
    contains one of them.
    """
    found = [range_of(cell) for cell in _cover(grid, POINTS, region, _CELLS_ACROSS)]
    larger: set[Cell] = set()
    for cell in _cover(grid, SHAPES, region, 2) if has_shapes else ():
        found.append(range_of(cell))
        while cell.level:
            larger.add(cell := cell.parent)
    found += [KeyRange(encode_key(cell.name), range_of(cell.quarters[0]).low) for cell in larger]
    joined: list[KeyRange] = []
    for one in sorted(found):
        if joined and one.low <= joined[-1].high:
            joined[-1] = KeyRange(joined[-1].low, max(joined[-1].high, one.high))
        else:
            joined.append(one)
    return joined


def _cover(grid: Grid, tree: bytes, region: Region, across: int) -> set[Cell]:
    return at_most([cell for box in each(region.boxes) for cell in grid.cover(tree, box, across)], _CELLS_MAX)
