"""Parses GeoJSON and legacy coordinate pairs into parts: single points, lines and polygons on the sphere."""

from collections.abc import Mapping
from typing import Any, Final

from zkv.documents.geo.points import InvalidGeometry, Point, is_on_sphere, is_pair, on_sphere, pair_of
from zkv.documents.geo.shape_limits import QueryVertices
from zkv.documents.geo.sphere import Line, Part, Polygon, Shape, Spot
from zkv.documents.meter import each
from zkv.documents.scalars.types import type_name

_SPHERICAL: Final = ("urn:ogc:def:crs:OGC:1.3:CRS84", "EPSG:4326")
_DIRECTED: Final = "urn:x-mongodb:crs:strictwinding:EPSG:4326"
_SINGLE: Final = ("Point", "LineString", "Polygon")
_MULTIPLE: Final = ("MultiPoint", "MultiLineString", "MultiPolygon")
COLLECTION: Final = "GeometryCollection"


def parts_of(value: Any, *, is_query: bool = False) -> list[Part]:
    """Parse a geometry into its points, lines and polygons, at least one. Raises InvalidGeometry.

    `is_query` says that the geometry is from a filter. Only then can it have a directed ring, and a shape above a limit
    raises DocumentError at once. In a document, such a shape raises it only when it is used.
    """
    parts = _parts(value, is_query=is_query)
    shapes = [part for part in parts if isinstance(part, Shape)]
    for shape in each(shapes) if is_query else ():
        shape.counted = QueryVertices(shape.vertices)
    for shape in shapes:
        if is_query or not shape.excess:
            shape.check()
    return parts


def _parts(value: Any, *, is_query: bool) -> list[Part]:
    if isinstance(value, list) or is_pair(value):
        return [Spot(on_sphere(pair_of(value, allows_more=True)))]
    if not isinstance(value, Mapping):
        raise InvalidGeometry("geo element must be an array or object")
    if value.get("type") != COLLECTION:
        return _geojson(value, is_query=is_query)
    members = _array(value.get("geometries"), "GeometryCollection geometries", least=1)
    if not all(isinstance(one, Mapping) and one.get("type") != COLLECTION for one in each(members)):
        raise InvalidGeometry("the geometries of a GeometryCollection must be objects, and cannot be nested")
    return [part for one in each(members) for part in _geojson(one, is_query=False)]


def stored_parts(value: Any) -> list[Part]:
    """Parse a document's value into points, lines and polygons. The list is empty if it is no valid geometry."""
    try:
        return parts_of(value) if isinstance(value, list | Mapping) else []
    except InvalidGeometry:
        return []


def stored_point(value: Any) -> Point | None:
    """Return the coordinates of a coordinate pair or a valid GeoJSON point, or None for any other value."""
    try:
        if is_pair(value):
            return pair_of(value, allows_more=True)
        if isinstance(value, Mapping) and value.get("type") == "Point" and not _is_directed(value):
            point = pair_of(value.get("coordinates"), allows_more=True)
            return point if is_on_sphere(point) else None
    except InvalidGeometry:
        pass
    return None


def _geojson(value: Mapping[str, Any], *, is_query: bool) -> list[Part]:
    kind, coordinates = value.get("type"), value.get("coordinates")
    if kind not in _SINGLE and kind not in _MULTIPLE:
        raise InvalidGeometry("unknown GeoJSON type")
    if _is_directed(value):
        if kind != "Polygon" or not is_query:
            raise InvalidGeometry("Strict winding order is only supported by a polygon in a query")
        return [Polygon(_rings(coordinates), is_directed=True)]
    if kind in _SINGLE:
        return [_part(kind, coordinates)]
    members = _array(coordinates, f"{kind} coordinates", least=1)
    return [_part(kind.removeprefix("Multi"), one) for one in each(members)]


def _part(kind: str, coordinates: Any) -> Part:
    if kind == "Point":
        return Spot(on_sphere(pair_of(coordinates, allows_more=True)))
    return Line(_points(coordinates)) if kind == "LineString" else Polygon(_rings(coordinates))


def _rings(value: Any) -> list[list[Point]]:
    return [_points(ring) for ring in each(_array(value, "Polygon coordinates"))]


def _points(value: Any) -> list[Point]:
    name = "GeoJSON coordinates"
    return [on_sphere(pair_of(_array(one, name), allows_more=True)) for one in each(_array(value, name))]


def _array(value: Any, name: str, least: int = 0) -> list[Any]:
    if not isinstance(value, list):
        raise InvalidGeometry(f"{name} must be an array, instead got type {type_name(value)}")
    if len(value) < least:
        raise InvalidGeometry(f"{name} must have at least {least} element")
    return value


def _is_directed(value: Mapping[str, Any]) -> bool:
    if "crs" not in value:
        return False
    crs = value["crs"]
    properties = crs.get("properties") if isinstance(crs, Mapping) and crs.get("type") == "name" else None
    name = properties.get("name") if isinstance(properties, Mapping) else None
    if name != _DIRECTED and name not in _SPHERICAL:
        raise InvalidGeometry("GeoJSON CRS must have the type 'name', and a known name in its properties")
    return bool(name == _DIRECTED)
