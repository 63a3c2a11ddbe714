"""The stage `$geoNear`, which runs a `$near` query and adds the distance to each document."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, Final, NamedTuple, cast

from zkv.documents.aggregation.stage import (
    Context,
    Document,
    Each,
    Find,
    Item,
    ParsedStages,
    Scope,
    Stage,
    Step,
    Wait,
    waiting,
)
from zkv.documents.aggregation.stages.selecting import Matches, compile_match, parse_limit
from zkv.documents.aggregation.stages.shaping import with_value
from zkv.documents.errors import Code, DocumentError
from zkv.documents.expressions import Evaluate, Variables, is_true
from zkv.documents.expressions.compiler import check_path
from zkv.documents.geo.near import parse_near
from zkv.documents.geo.points import distance_of
from zkv.documents.query.path_search import values_at
from zkv.documents.query.used_paths import has_expression
from zkv.documents.scalars.numbers import is_number
from zkv.documents.values.metadata import Metadata
from zkv.documents.values.order import is_string

GEO_NEAR: Final = "$geoNear"
_LIMITS: Final = ("minDistance", "maxDistance")
_FIELDS: Final = frozenset(
    ("near", "key", "query", "spherical", "distanceField", "distanceMultiplier", "includeLocs", "uniqueDocs", *_LIMITS)
)
_REMOVED: Final = {"num": 50857, "limit": 50858, "start": 50856}
_TARGETS: Final = {"distanceField": 16606, "includeLocs": 16607}
_DISTANCE: Final = Metadata("geoNearDistance", "$geoNear distance")


class GeoNear(NamedTuple):
    """A checked `$geoNear` stage.

    `operands` has the compiled `near`, `minDistance` and `maxDistance`. `test` is the stage's `query` if that has an
    `$expr`, which the store's query leaves out.
    """

    spec: Mapping[str, Any]
    operands: Mapping[str, Evaluate]
    test: Matches | None

    def find(self, key: str, variables: Variables) -> Find:
        """Return the `$near` query on the path `key`, plus the conditions of `query` that have no `$expr`."""
        query = {name: value for name, value in self.spec.get("query", {}).items() if not has_expression({name: value})}
        near = {key: self._operators(variables)}
        return Find({"$and": [near, query]} if query else near)

    def results(self, documents: Iterable[Item], key: str, variables: Variables) -> Iterator[Item]:
        """Yield the found documents that pass `test`, with their distance and nearest location added as asked."""
        near, factor = parse_near(self._operators(variables)), distance_of(self.spec.get("distanceMultiplier", 1), "")
        targets = [check_path(self.spec[name]) if name in self.spec else None for name in _TARGETS]
        for item in documents:
            if isinstance(item, Wait):
                yield item
            elif self.test is None or self.test(item, variables):
                distance, location = near.nearest(values_at(item, key))
                for target, value in zip(targets, (distance * factor, location), strict=True):
                    item = item if target is None else with_value(item, target, value)
                yield {**item, _DISTANCE.field: distance} if _DISTANCE.field in self.spec else item

    def _operators(self, variables: Variables) -> Document:
        values = {f"${name}": operand({}, variables) for name, operand in self.operands.items()}
        center = values.pop("$near")
        if not isinstance(center, list | Mapping):
            raise DocumentError("$geoNear requires near argument to be a GeoJSON object or a legacy point", 5860401)
        if not all(map(is_number, values.values())):
            raise DocumentError("$geoNear requires minDistance and maxDistance to be numbers", Code.TypeMismatch)
        return {"$nearSphere" if is_true(self.spec.get("spherical")) else "$near": center, **values}


def parse_geo_near(spec: Any, scope: Scope) -> GeoNear:
    """Check the options of `$geoNear`, and compile its operands and its query. Raises DocumentError."""
    if not isinstance(spec, Mapping):
        raise DocumentError("invalid parameter: expected an object ($geoNear)", 10065)
    if unknown := next((name for name in spec if name not in _FIELDS and name != _DISTANCE.field), None):
        raise DocumentError(f"Unknown argument to $geoNear: {unknown}", _REMOVED.get(unknown, Code.BadValue))
    if "near" not in spec:
        raise DocumentError("$geoNear requires a 'near' argument", 5860400)
    for name, code in {**_TARGETS, "key": Code.TypeMismatch}.items():
        if not is_string(spec.get(name, "")):
            raise DocumentError(f"$geoNear requires that '{name}' option is a String", code)
        if name == "key" and spec.get(name) == "":
            raise DocumentError("$geoNear parameter 'key' cannot be the empty string")
        check_path(spec.get(name, name))
    distance_of(spec.get("distanceMultiplier", 1), "distanceMultiplier")
    query = spec.get("query", {})
    if not isinstance(query, Mapping):
        raise DocumentError("query must be an object", Code.TypeMismatch)
    test = compile_match(query, scope)
    operands = {name: scope.compile(spec[name]) for name in ("near", *_LIMITS) if name in spec}
    return GeoNear(spec, operands, test if has_expression(query) else None)


def with_distances(stages: ParsedStages) -> ParsedStages:
    """Rewrite a pipeline that uses `{$meta: "geoNearDistance"}`, so that documents carry the distance in a field.

    An internal option with the name of that field tells `$geoNear` to add it. Raises DocumentError.
    """
    if not any(_DISTANCE.is_used({name: spec}) for name, spec in stages):
        return stages
    name, spec = stages[0]
    if name != GEO_NEAR or not isinstance(spec, Mapping):
        raise _DISTANCE.unavailable()
    return [(name, {**spec, _DISTANCE.field: True}), *_DISTANCE.stages(stages[1:])]


def leading_near(stages: ParsedStages, scope: Scope, variables: Variables) -> Find:
    """Return the store's query for a valid pipeline that begins with `$geoNear`.

    The query replaces no stage, so the caller must still run all stages on its results.
    """
    (_, spec), *rest = stages
    stage = parse_geo_near(spec, scope)
    is_limited = stage.test is None and bool(rest) and rest[0][0] == "$limit"
    return stage.find(spec.get("key", "_id"), variables)._replace(limit=parse_limit(rest[0][1]) if is_limited else 0)


class _OfOtherCollection(Step):
    """Runs `$geoNear` inside a `$lookup` or `$unionWith`.

    The point can differ for each run, so this step ignores its input and sends its own query.
    """

    is_full = True
    waits = True

    def __init__(self, stage: GeoNear, name: str, context: Context) -> None:
        self._stage = stage
        self._name = name
        self._context = context

    def finish(self) -> Iterator[Item]:
        stage, foreign, variables = self._stage, self._context.foreign, self._context.variables
        key = stage.spec.get("key") or (yield from waiting(foreign.location_key(self._name)))
        yield from stage.results(foreign.find(self._name, stage.find(key, variables)), key, variables)


def _compile_geo_near(spec: Any, scope: Scope) -> Stage:
    """Compile `$geoNear`. At the top level, the store has set `key` and runs the query.

    There, the stage only adds fields and tests the `$expr` of its `query`. In a nested pipeline, it sends the query
    itself.
    """
    stage, name = parse_geo_near(spec, scope), scope.collection
    if not scope.within:
        results = cast(Callable[..., Iterable[Document]], stage.results)  # no Wait comes in
        return lambda context: Each(lambda found: results(found, spec["key"], context.variables))
    if name is None:
        what = f"$geoNear within {scope.within} needs a collection, and cannot be combined with localField"
        raise DocumentError(what, Code.NotImplemented)
    return lambda context: _OfOtherCollection(stage, name, context)


STAGES: Final = {GEO_NEAR: _compile_geo_near}
