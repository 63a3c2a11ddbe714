"""Defines the indexes `2dsphere` and `2d`. An entry names a grid cell that covers a part of the location."""

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from itertools import product
from math import isfinite, prod
from typing import Any, Final

from zkv.documents.errors import Code, DocumentError
from zkv.documents.geo.boxes import boxes_around
from zkv.documents.geo.cells import LEVELS, SHAPES, Cell, Grid, at_most
from zkv.documents.geo.points import InvalidGeometry, first_items
from zkv.documents.geo.shape_limits import too_complex
from zkv.documents.geo.shapes import parts_of
from zkv.documents.geo.sphere import Shape, Spot
from zkv.documents.meter import each
from zkv.documents.query.path_search import values_at
from zkv.documents.scalars.numbers import is_number, to_double
from zkv.documents.store.indexes.kind import Definition, Field, Kind, check_path, ordered_field
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.collection import Index
from zkv.documents.values.indexed_values import index_values

_VERSION: Final = "2dsphereIndexVersion"
_VERSIONS: Final = (2, 3, 4)  # of MongoDB; they find the same documents
_FLAT_BITS: Final = 26
_GEOMETRY_CELLS: Final = 256  # stored entries depend on it
_NO_KEYS: Final = 16755


def grid_of(index: Index) -> Grid:
    """The grid of cells by which this index divides the sphere or the plane."""
    return _flat_grid(index.options) if index.kind == FLAT.name else Grid()


def location_paths(index: Index) -> list[str]:
    """The fields of the index that have locations; none for another kind of index."""
    if index.kind not in (SPHERE.name, FLAT.name):
        return []
    return [path for path, value in index.key_pattern.items() if value == index.kind]


def _fields(key: Mapping[str, Any], kind: str) -> tuple[Field, ...]:
    for path in key:
        check_path(path)
    if "hashed" in key.values():
        raise DocumentError("Can't use more than one index plugin for a single index.", Code.CannotCreateIndex)
    return tuple((path, False) if value == kind else ordered_field(path, value) for path, value in key.items())


def _define_sphere(spec: Mapping[str, Any]) -> Definition:
    version = spec.get(_VERSION, 3)
    if version not in _VERSIONS:
        raise DocumentError(f"unsupported geo index version {version!r}; use 2, 3 or 4", Code.CannotCreateIndex)
    return Definition(_fields(spec["key"], SPHERE.name), {"key": dict(spec["key"]), _VERSION: version})


def _define_flat(spec: Mapping[str, Any]) -> Definition:
    kinds = list(spec["key"].values())
    if kinds.count(FLAT.name) > 1:
        raise DocumentError("can't have 2 geo fields", 16800)
    if kinds[0] != FLAT.name:
        raise DocumentError("2d has to be first in index", 16801)
    if spec.get("collation", {"locale": "simple"}) != {"locale": "simple"}:
        raise DocumentError("Index type '2d' does not support collation", Code.CannotCreateIndex)
    options: dict[str, Any] = {name: spec[name] for name in ("bits", "min", "max") if name in spec}
    if not all(map(is_number, options.values())):
        raise DocumentError("bits, min and max of a 2d index must be numbers", Code.TypeMismatch)
    options = {name: to_double(value) for name, value in options.items()}
    if not 1 <= options.get("bits", 1) <= LEVELS:
        raise DocumentError(f"bits for hash must be 1 to {LEVELS}", Code.InvalidOptions)
    low, high, bits = _flat_grid(options)
    if not (low < high and isfinite(high - low)):
        raise DocumentError("region for hash must be valid and have positive area", Code.InvalidOptions)
    options |= {"bits": bits} if "bits" in options else {}
    return Definition(_fields(spec["key"], FLAT.name), {"key": dict(spec["key"]), **options})


def _flat_grid(options: Mapping[str, Any]) -> Grid:
    return Grid(options.get("min", -180.0), options.get("max", 180.0), int(options.get("bits", _FLAT_BITS)))


def _entries(
    index: Index, document: Document, cells_of: Callable[[Grid, Any], list[Cell]]
) -> Sequence[tuple[Any, ...]]:
    """Compute the entries, with `cells_of` for the cells of each location. A document without one has no entry."""
    grid = grid_of(index)
    names = {
        path: {cell.name for value in each(values_at(document, path)) for cell in cells_of(grid, value)}
        for path in location_paths(index)
    }
    if not any(names.values()):
        return []
    columns = [(names[path] or [None]) if path in names else index_values(document, path) for path, _ in index.fields]
    if (count := prod(map(len, columns))) > limits.INDEX_ENTRIES_MAX:
        what = f"the document has {count} entries in the index {index.name}"
        raise DocumentError(f"{what}; the maximum is {limits.INDEX_ENTRIES_MAX}", Code.CannotCreateIndex)
    return list(product(*columns))


def _written_entries(index: Index, document: Document, replaced: Document) -> Sequence[tuple[Any, ...]]:
    """Compute the `2dsphere` entries of a written document. `replaced` is the document that was stored before.

    A shape above the limits raises DocumentError, unless `replaced` already has it.
    """
    kept = [value for path in location_paths(index) for value in values_at(replaced, path)] if replaced else []
    return _entries(index, document, partial(_sphere_cells, kept=kept))


def _sphere_cells(grid: Grid, value: Any, kept: list[Any] | None = None) -> list[Cell]:
    """Return the cells that cover a location in a `2dsphere` index, or none for a null or empty value.

    A line or a polygon gets at least two cells, so an index that is not multikey has only points. Raises DocumentError
    for an invalid geometry, and for a shape above the limits that is not in `kept`. If `kept` is None, these limits do
    not apply.
    """
    if value is None or value == [] or value == {}:
        return []
    try:
        parts = parts_of(value)
    except InvalidGeometry as error:
        raise DocumentError(f"Can't extract geo keys: {error.what}", _NO_KEYS) from None
    excess = next((part.excess for part in parts if isinstance(part, Shape) and part.excess), "")
    if excess and kept is not None and value not in kept:
        raise DocumentError(f"Can't extract geo keys: {too_complex(excess).what}", _NO_KEYS)
    cells: list[Cell] = []
    for part in each(parts):
        if isinstance(part, Spot):
            cells.append(grid.cell_of(part.point))
        else:
            around = [cell for box in boxes_around(part) for cell in grid.cover(SHAPES, box, 2)]
            cells += around if len(around) > 1 else around[0].parent.quarters
    return [one if one.level == LEVELS else one._replace(tree=SHAPES) for one in at_most(cells, _GEOMETRY_CELLS)]


def _flat_cells(grid: Grid, value: Any) -> list[Cell]:
    """The cells of a coordinate pair, or of a list of pairs, in a `2d` index. Other types have no location."""
    first = first_items(value, 1)
    locations = [value] if first and is_number(first[0]) else first_items(value, len(value) if first else 0)
    if not all(isinstance(one, list | Mapping) for one in each(locations)):
        raise DocumentError("location object expected, location array not in correct format", 16804)
    return [_flat_cell(grid, first_items(one, 2)) for one in each(locations) if one]


def _flat_cell(grid: Grid, pair: list[Any]) -> Cell:
    if len(pair) < 2:
        raise DocumentError("geo field only has 1 element", 13068)
    if not all(map(is_number, pair)):
        raise DocumentError("geo values must be 'legacy coordinate pairs' for 2d indexes", 13026)
    x, y = map(to_double, pair)
    if not (grid.low <= x <= grid.high and grid.low <= y <= grid.high):
        raise DocumentError(f"point not in interval of [ {grid.low:g}, {grid.high:g} ]", 13027)
    return grid.cell_of((x, y))


SPHERE: Final = Kind(
    name="2dsphere",
    claims=lambda path, value: value == "2dsphere",
    options=frozenset({_VERSION}),
    define=_define_sphere,
    values=lambda index, document: _entries(index, document, _sphere_cells),
    written=_written_entries,
)
FLAT: Final = Kind(
    name="2d",
    claims=lambda path, value: value == "2d",
    options=frozenset({"bits", "min", "max"}),
    define=_define_flat,
    values=lambda index, document: _entries(index, document, _flat_cells),
)
