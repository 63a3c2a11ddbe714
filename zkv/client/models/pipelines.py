"""Translates the stages of a pipeline to stored names and values, and follows the shape of the documents through them.

The store shows each document in the model's form to the first stage, and uses indexes as for any pipeline.

The shape refuses unknown names, and converts the results.
"""

from collections.abc import Callable, Mapping, Sequence
from decimal import Decimal
from typing import Any, Final, NamedTuple

from bson import Decimal128, Int64

from zkv.client.models.computed_shapes import (
    NOTHING,
    ArrayShape,
    Fields,
    ObjectShape,
    as_object,
    item_of,
    joined,
    new_object,
)
from zkv.client.models.expressions import Expressions, Term, is_operation, only_entry
from zkv.client.models.mapping import ModelMapping
from zkv.client.models.queries import USE_RAW, add_once, items_of, undotted
from zkv.client.models.shapes import ANY, Refused, Shape, is_array
from zkv.client.models.stored_tests import OF_STORED, has_any
from zkv.documents.aggregation.pipeline import SOURCES, STAGES
from zkv.documents.methods import Spec
from zkv.documents.store.layout.bson_codec import Document

_COUNT: Final = Shape(int)
_FLAGS: Final = (bool, int, float, Decimal, Int64, Decimal128)
_OTHER_COLLECTIONS: Final = ("$lookup", "$graphLookup", "$unionWith")
# No condition moves before this stage, and so into the query, where `$exists` and `$type` test what is stored.
_BARRIER: Final = {"$redact": "$$KEEP"}


def translated(mapping: ModelMapping[Any], pipeline: Sequence[Spec], shape: Shape) -> Term:
    """Return the stages for documents of this shape, and the shape of their results. Raises Refused."""
    if not isinstance(pipeline, list | tuple):
        raise Refused(f"expected a list of stages, got {type(pipeline).__name__}", "put the stage into a list")
    stages: list[Document] = []
    for number, stage in enumerate(pipeline, 1):
        name, given = only_entry(stage)
        try:
            spec, shape = _stage(mapping, name, given, shape)
        except Refused as error:
            raise Refused(f"stage {number}, {name}: {error}", error.advice) from None
        if name == "$match" and _may_move(stages) and has_any(spec, OF_STORED):
            stages.append(_BARRIER)
        stages.append({name: spec})
    return Term(stages, shape)


def _may_move(before: list[Document]) -> bool:
    """Whether a `$match` after these stages is no part of the query, but might become one."""
    names = {name for stage in before for name in stage}
    return bool(names - {"$match", "$sort"}) and names.isdisjoint(("$group", *_BARRIER))


def _stage(mapping: ModelMapping[Any], name: str, given: Any, shape: Shape) -> Term:
    if name == "$facet":
        facets = {key: translated(mapping, stages, shape) for key, stages in items_of(given)}
        shapes = {key: ArrayShape(one.shape) for key, one in facets.items()}
        return Term({key: one.spec for key, one in facets.items()}, new_object(shapes))
    if name in _STAGES:
        return _STAGES[name](Expressions(mapping, {"ROOT": shape, "CURRENT": shape}), given)
    if name in ("$out", "$merge"):
        raise Refused("it would store documents that no model has checked", f"insert the results, or {USE_RAW}")
    if name in _OTHER_COLLECTIONS:
        advice = f"query that collection with $in, or {USE_RAW}"
        raise Refused("it would read a collection without the names and defaults of its model", advice)
    if name not in STAGES and name not in SOURCES:
        raise Refused("zkv does not support this stage", "correct it, or do this step in your program")
    raise Refused("a typed collection does not have this stage", USE_RAW)


def _group(scope: Expressions, given: Any) -> Term:
    spec = dict(items_of(given))
    name = "_id" if "_id" in spec else "id"
    if name not in spec:
        raise Refused("a group needs an `_id`", 'give `"_id": None` for one group of all documents')
    key = scope.term(spec.pop(name))
    outputs, shape = _groups(scope, spec, key.shape, name)
    return Term({"_id": key.spec, **outputs}, shape)


def _groups(scope: Expressions, accumulators: Any, key: Shape, key_name: str = "_id") -> Term:
    """Translate the accumulators of a grouping stage. A later stage can call the key of a group `id` or `_id`."""
    terms = {name: scope.accumulator(one) for name, one in items_of(accumulators)}
    fields = {key_name: ("_id", key)} | {name: (name, one.shape) for name, one in terms.items()}
    return Term({name: one.spec for name, one in terms.items()}, ObjectShape(fields, aliases={"id": key_name}))


def _buckets(scope: Expressions, given: Any) -> Term:
    spec = dict(items_of(given))
    spec["groupBy"], key = scope.term(spec.get("groupBy"))
    if "boundaries" in spec:
        spec["boundaries"] = [scope.bound(one, key) for one in spec["boundaries"]]
    else:
        key = new_object({"min": key, "max": key})
    if "default" in spec:
        spec["default"], default = scope.term(spec["default"])
        key = joined([key, default])
    spec["output"], shape = _groups(scope, spec.get("output", {"count": {"$sum": 1}}), key)
    return Term(spec, shape)


def _sort_by_count(scope: Expressions, given: Any) -> Term:
    spec, key = scope.term(given)
    return Term(spec, _groups(scope, {"count": {"$sum": 1}}, key).shape)


def _replace_root(scope: Expressions, given: Any) -> Term:
    spec = dict(items_of(given))
    spec["newRoot"], shape = scope.term(spec.get("newRoot"))
    return Term(spec, shape)


def _unwind(scope: Expressions, given: Any) -> Term:
    spec = {"path": given} if isinstance(given, str) else dict(items_of(given))
    path = spec.get("path")
    if not isinstance(path, str) or not path.startswith("$"):
        raise Refused("its path must be a text that begins with $", 'write it as in "$lines"')
    spec["path"], array = scope.term(path)
    head, dot, rest = path[1:].partition(".")
    own_path = as_object(scope.document).own_name(head) + dot + rest
    shape = _Projection(scope).adding({own_path: Term(None, item_of(array))}).shape
    if index := spec.get("includeArrayIndex"):
        added, shape = _Projection(scope).adding({index: Term(None, _COUNT)}, shape)
        (spec["includeArrayIndex"],) = added
    return Term(spec if len(spec) > 1 else spec["path"], shape)


def _windows(scope: Expressions, given: Any) -> Term:
    spec, terms = dict(items_of(given)), {}
    if "partitionBy" in spec:
        spec["partitionBy"] = scope.term(spec["partitionBy"]).spec
    if "sortBy" in spec:
        spec["sortBy"] = scope.order(spec["sortBy"])
    for path, output in items_of(spec.get("output", {})):
        function, shape = scope.accumulator({name: one for name, one in items_of(output) if name != "window"})
        window = {"window": scope.literal(output["window"]).spec} if "window" in output else {}
        terms[path] = Term(function | window, shape)
    spec["output"], shape = _Projection(scope).adding(terms)
    return Term(spec, shape)


def _add_fields(scope: Expressions, given: Any) -> Term:
    return _Projection(scope).adding({path: scope.term(one) for path, one in _paths(given)})


def _project(scope: Expressions, given: Any) -> Term:
    parts: dict[str, Term | bool] = {}
    for path, value in _paths(given):
        if type(value) in _FLAGS:
            parts[path] = bool(value.to_decimal() if isinstance(value, Decimal128) else value)
        else:
            spec, shape = scope.term(value)
            parts[path] = Term({"$literal": spec} if isinstance(spec, _FLAGS) else spec, shape)
    return _Projection(scope).choosing(parts)


def _unset(scope: Expressions, given: Any) -> Term:
    spec, shape = _Projection(scope).choosing(dict.fromkeys([given] if isinstance(given, str) else given, False))
    return Term(list(spec), shape)


def _paths(given: Any, prefix: str = "") -> list[tuple[str, Any]]:
    """List the paths of a projection with their values: {"a": {"b": 1}} means {"a.b": 1}."""
    found = []
    for name, value in items_of(given):
        is_nested = isinstance(value, Mapping) and value and not is_operation(value)
        found += _paths(value, f"{prefix}{name}.") if is_nested else [(prefix + name, value)]
    return found


class _Part(NamedTuple):
    """A path of a projection, with the `names` that are not translated yet. A bool keeps or removes the field."""

    path: str
    names: list[str]
    value: Term | bool


class _Projection:
    """Translates the paths of one stage that keeps, removes or sets fields."""

    def __init__(self, scope: Expressions) -> None:
        self._scope = scope
        self._spec: Document = {}
        self._keeps_others = True

    def adding(self, parts: Mapping[str, Term | bool], shape: Shape | None = None) -> Term:
        """Change these paths of the documents, or else of a `shape`."""
        changes = [_Part(path, path.split("."), value) for path, value in parts.items()]
        return Term(self._spec, self._changed(shape or self._scope.document, changes, ""))

    def choosing(self, parts: dict[str, Term | bool]) -> Term:
        """Do what `$project` does: it keeps the id, unless it names that."""
        document = as_object(self._scope.document)
        self._keeps_others = all(one is False for one in parts.values())
        id = document.own_name("_id")
        flags = {document.own_name(path): one for path, one in parts.items() if isinstance(one, bool)}
        if flags.get(id) and len(parts) > 1 and list(parts.values()).count(False) == len(parts) - 1:
            self._keeps_others = True
        heads = [path.partition(".")[0] for path in parts if "." in path]
        is_named = "_id" in parts or id in flags or id in map(document.own_name, heads)
        if parts and not self._keeps_others and not is_named and document.field("_id"):
            parts = {"_id": id not in parts, **parts}
        return self.adding(parts)

    def _changed(self, shape: Shape, parts: list[_Part], prefix: str) -> Shape:
        if is_array(shape.only):
            return ArrayShape(self._changed(shape.items, parts, prefix))
        source = as_object(item_of(shape))
        fields: Fields = dict(source.fields) if self._keeps_others else {}
        nested: dict[str, list[_Part]] = {}
        for part in parts:
            if part.names[1:]:
                nested.setdefault(source.own_name(part.names[0]), []).append(part._replace(names=part.names[1:]))
            elif isinstance(part.value, Term):
                name, stored = self._target(source, part.names[0])
                fields[name] = stored, part.value.shape
                add_once(self._spec, prefix + undotted(stored), part.value.spec)
            else:
                self._flag(source, fields, part, prefix)
        for name, inner in nested.items():
            stored, within = source.field(name) or (name, NOTHING)
            fields[name] = stored, self._changed(within, inner, f"{prefix}{undotted(stored)}.")
        return ObjectShape(fields, source.entries if self._keeps_others else NOTHING, source.aliases)

    def _target(self, source: ObjectShape, name: str) -> tuple[str, str]:
        """Return the two names of a computed field. In a `$project` it is new, and takes no other's stored name."""
        if self._keeps_others:
            own = source.own_name(name)
            own = name if own == "_id" else own  # after a group, `id` is a new field beside `_id`
            return own, source.fields[own][0] if own in source.fields else name
        return name, f"{name} (computed)" if source.names.get(name, name) != name != "_id" else name

    def _flag(self, source: ObjectShape, fields: Fields, part: _Part, prefix: str) -> None:
        name, found = source.own_name(part.names[0]), source.field(part.names[0])
        if found is None and part.path != "_id":
            raise self._scope.unknown(part.path)
        stored, shape = found or ("_id", ANY)
        add_once(self._spec, prefix + undotted(stored), int(part.value is True))
        if part.value:
            fields[name] = stored, shape
        elif fields.get(name, (None,))[0] == stored:
            del fields[name]


_STAGES: Final[dict[str, Callable[[Expressions, Any], Term]]] = {
    "$match": lambda scope, given: Term(scope.filter(given), scope.document),
    "$sort": lambda scope, given: Term(scope.order(dict(items_of(given))), scope.document),
    **dict.fromkeys(("$skip", "$limit", "$sample"), lambda scope, given: Term(given, scope.document)),
    "$count": lambda _, given: Term(given, new_object({str(given): _COUNT})),
    "$group": _group,
    "$bucket": _buckets,
    "$bucketAuto": _buckets,
    "$sortByCount": _sort_by_count,
    "$project": _project,
    "$addFields": _add_fields,
    "$set": _add_fields,
    "$unset": _unset,
    "$unwind": _unwind,
    "$replaceRoot": _replace_root,
    "$replaceWith": Expressions.term,
    "$setWindowFields": _windows,
}
