"""`{$meta: "textScore"}`: the documents get their score as a field, for as long as a query or a pipeline needs it."""

from collections.abc import Callable, Mapping
from typing import Any, Final, TypeVar

from zkv.documents.errors import DocumentError
from zkv.documents.meter import each
from zkv.documents.text.search import TextSearch, search_of, with_search

T = TypeVar("T")
Spec = Mapping[str, Any]

SCORE_FIELD: Final = "zkv:textScore"
_META: Final = {"$meta": "textScore"}
_SCORE: Final = f"${SCORE_FIELD}"
_WITHOUT_SCORE: Final = {"$unsetField": {"field": SCORE_FIELD, "input": "$$ROOT"}}
_LOSING: Final = frozenset(("$group", "$bucket", "$bucketAuto", "$sortByCount", "$count", "$facet", "$unionWith"))


def uses_score(spec: Any) -> bool:
    """Return whether a sort, a projection or a stage needs the score. Pipelines on other collections have their own."""
    if isinstance(spec, list):
        return any(map(uses_score, each(spec)))
    if not isinstance(spec, Mapping) or "$literal" in spec:
        return False
    return spec == _META or any(uses_score(value) for name, value in each(spec.items()) if not _is_foreign(name, value))


def scored_sort(sort: Spec, filter: Spec, compile_sort: Callable[[Spec], Callable[[Spec], T]]) -> Callable[[Spec], T]:
    """Compile an order that uses the score. `filter` is a result of `with_search`. Raises DocumentError."""
    search, key = _required(search_of(filter)), compile_sort(_sort(sort))
    return lambda document: key({**document, SCORE_FIELD: search.score(document)})


def scored_projection(
    projection: Spec, filter: Spec, compile_projection: Callable[[Spec], Callable[[Spec], dict[str, Any]]]
) -> Callable[[Spec], dict[str, Any]]:
    """Compile a projection of `find` that uses the score. A field that is only the score excludes no others."""
    search = _required(search_of(filter))
    added = [path for path, value in projection.items() if value == _META]
    others = {path: value for path, value in projection.items() if path not in added}
    if _is_inclusion(others):
        first, last = compile_projection(_expression(projection)), None
    else:
        first, last = compile_projection(others), [path.split(".") for path in added]

    def project(document: Spec) -> dict[str, Any]:
        score = search.score(document)
        if last is None:
            return first({**document, SCORE_FIELD: score})
        result = first(document)
        for path in last:
            result = _with_value(result, path, score)
        return result

    return project


def scored_stages(stages: list[tuple[str, Any]]) -> list[tuple[str, Any]]:
    """Return the stages of a pipeline with a TextSearch for `$text`, and a field for `$meta`. Raises DocumentError."""
    search = None
    for place, (name, spec) in enumerate(each(stages)):
        if name == "$match" and isinstance(spec, Mapping) and search_of(filter := with_search(spec)) is not None:
            if any(before != "$match" for before, _ in stages[:place]):
                raise DocumentError("$match with $text is only allowed as the first pipeline stage", 17313)
            search, stages = search_of(filter), [*stages[:place], (name, filter), *stages[place + 1 :]]
    if not any(uses_score({name: spec}) for name, spec in stages):
        return stages
    _required(search).adds_score = True
    return _with_field(stages)


def _with_field(stages: list[tuple[str, Any]]) -> list[tuple[str, Any]]:
    """The stages for documents with SCORE_FIELD. They keep it up to its last use."""
    end = max((place for place, (name, spec) in enumerate(stages, 1) if uses_score({name: spec})), default=0)
    if any(name in _LOSING for name, _ in stages[: max(end - 1, 0)]):
        _required(None)
    while end < len(stages) and stages[end][0] in ("$skip", "$limit"):  # a query can do them with the sort
        end += 1
    changed = [stage for name, spec in stages[:end] for stage in _stage(name, spec)]
    return [*changed, ("$unset", SCORE_FIELD), *stages[end:]]


def _stage(name: str, spec: Any) -> list[tuple[str, Any]]:
    if name in ("$replaceRoot", "$replaceWith"):
        root = spec.get("newRoot") if name == "$replaceRoot" and isinstance(spec, Mapping) else spec
        return [("$replaceWith", {"$setField": {"field": SCORE_FIELD, "input": _expression(root), "value": _SCORE}})]
    if not isinstance(spec, Mapping):
        return [(name, spec)]
    if name == "$sort":
        return [(name, _sort(spec))]
    if name == "$facet" and all(map(_is_pipeline, spec.values())):
        inner = {field: _with_field([next(iter(one.items())) for one in stages]) for field, stages in spec.items()}
        return [(name, {field: [dict([stage]) for stage in stages] for field, stages in inner.items()})]
    if name == "$project":
        others = {path: value for path, value in spec.items() if value != _META}
        if _is_inclusion(others) or (others.keys() <= {"_id"} and len(others) < len(spec)):
            return [(name, {**_expression(spec), SCORE_FIELD: 1})]
        added = {path: _SCORE for path in spec if path not in others}
        return [(name, others), *([("$set", added)] if added else [])]
    return [(name, _expression(spec))]


def _is_pipeline(stages: Any) -> bool:
    return isinstance(stages, list) and bool(stages) and all(isinstance(one, dict) and len(one) == 1 for one in stages)


def _is_foreign(name: str, value: Any) -> bool:
    return name == "pipeline" and isinstance(value, list)


def _sort(sort: Spec) -> Spec:
    return dict((SCORE_FIELD, -1) if direction == _META else (path, direction) for path, direction in sort.items())


def _expression(spec: Any) -> Any:
    if isinstance(spec, list):
        return [_expression(item) for item in each(spec)]
    if isinstance(spec, str):
        return _WITHOUT_SCORE if spec in ("$$ROOT", "$$CURRENT") else spec
    if not isinstance(spec, Mapping) or "$literal" in spec or search_of(spec) is not None:
        return spec
    if spec == _META:
        return _SCORE
    changed = {name: value if _is_foreign(name, value) else _expression(value) for name, value in each(spec.items())}
    return {**changed, "sortBy": _sort(spec["sortBy"])} if isinstance(spec.get("sortBy"), Mapping) else changed


def _is_inclusion(projection: Spec) -> bool:
    """Whether the projection names the fields that stay."""
    return any(_keeps(value) for path, value in projection.items() if path != "_id" or len(projection) == 1)


def _keeps(value: Any) -> bool:
    if not isinstance(value, Mapping):
        return not isinstance(value, bool | int | float) or bool(value)
    if "$slice" in value:
        return isinstance(value["$slice"], list) and not all(isinstance(one, int | float) for one in value["$slice"])
    return any(name.startswith("$") or _keeps(inner) for name, inner in value.items())


def _with_value(value: Any, path: list[str], score: float) -> Any:
    if not path:
        return score
    if isinstance(value, list):
        return [_with_value(item, path, score) for item in each(value)]
    document = value if isinstance(value, Mapping) else {}
    return {**document, path[0]: _with_value(document.get(path[0]), path[1:], score)}


def _required(search: TextSearch | None) -> TextSearch:
    if search is None:
        raise DocumentError("query requires text score metadata, but it is not available", 40218)
    return search
