"""Implements `{$meta: NAME}` in pipelines, for text scores and distances.

Documents carry the value in a hidden field. The stages are rewritten to read and preserve that field, and an `$unset`
removes it after the last stage that needs it.
"""

from collections.abc import Mapping
from typing import Any, Final

from zkv.documents.errors import Code, DocumentError
from zkv.documents.meter import each

Spec = Mapping[str, Any]
Stages = list[tuple[str, Any]]

_LOSING: Final = frozenset(("$group", "$bucket", "$bucketAuto", "$sortByCount", "$count", "$facet", "$unionWith"))
_JOINS: Final = ("$lookup", "$unionWith")  # their pipelines have the metadata of other documents
_SORTING: Final = ("$top", "$topN", "$bottom", "$bottomN", "$setWindowFields")  # these have `sortBy`
_LOGICAL: Final = ("$and", "$or", "$nor")
# The keywords of `$jsonSchema` that would see the field, and those whose schemas apply to the same document.
_OF_ALL_FIELDS: Final = ("additionalProperties", "patternProperties", "minProperties", "maxProperties", "enum")
_OF_SAME_DOCUMENT: Final = ("allOf", "anyOf", "oneOf", "not")


class Metadata:
    """Rewrites stages for one kind of `$meta` value. `field` is its hidden field, and `what` names it in errors."""

    def __init__(self, name: str, what: str) -> None:
        self.field = f"zkv:{name}"
        self.operator = {"$meta": name}
        self._what = what
        self._path = f"$$ROOT.{self.field}"  # `$let` and `$redact` can change `$$CURRENT`

    def is_used(self, spec: Any) -> bool:
        """Return whether a sort, projection or stage uses this value.

        Pipelines on other collections are not searched.
        """
        if isinstance(spec, str | int):
            return False
        if isinstance(spec, list):
            return any(map(self.is_used, each(spec)))
        if not isinstance(spec, Mapping) or "$literal" in spec:
            return False
        for name, value in each(spec.items()):
            if self.is_used(_own_part(name, value)):
                return True
        return spec == self.operator

    def unavailable(self) -> DocumentError:
        """Return the error for a query that asks for this value where nothing provides it."""
        return DocumentError(f"query requires {self._what} metadata, but it is not available", 40218)

    def stages(self, stages: Stages) -> Stages:
        """Rewrite the stages so that `$meta` reads the hidden field, and add an `$unset` of it after its last use.

        If a stage that loses metadata, such as `$group`, precedes a use, this raises DocumentError.
        """
        end = max((place for place, (name, spec) in enumerate(stages, 1) if self.is_used({name: spec})), default=0)
        if any(name in _LOSING for name, _ in stages[: max(end - 1, 0)]):
            raise self.unavailable()
        while end < len(stages) and stages[end][0] in ("$skip", "$limit"):  # a query can do them with the sort
            end += 1
        changed = [stage for name, spec in stages[:end] for stage in self._stage(name, spec)]
        return [*changed, ("$unset", self.field), *stages[end:]]

    def sort(self, sort: Spec) -> Spec:
        """Rewrite a sort order so that `$meta` sorts by the hidden field, in descending order."""
        return dict((self.field, -1) if way == self.operator else (path, way) for path, way in sort.items())

    def expression(self, spec: Any) -> Any:
        """Rewrite an expression so that `$meta` reads the hidden field, and `$$ROOT` and `$$CURRENT` lack it."""
        if isinstance(spec, list):
            return [self.expression(item) for item in each(spec)]
        if isinstance(spec, str):
            return self._without_field(spec) if spec in ("$$ROOT", "$$CURRENT") else spec
        if not isinstance(spec, Mapping) or "$literal" in spec:
            return spec
        if spec == self.operator:
            return self._path
        return {name: self._argument(name, one) for name, one in each(spec.items())}

    def _without_field(self, variable: str) -> Spec:
        is_document = {"$eq": [{"$type": variable}, "object"]}
        without = {"$unsetField": {"field": self.field, "input": variable}}
        return without if variable == "$$ROOT" else {"$cond": [is_document, without, variable]}

    def _argument(self, name: str, spec: Any) -> Any:
        """Rewrite the argument of the stage or operator `name`, or the value of a field."""
        changed = self.expression(_own_part(name, spec))
        if not isinstance(spec, Mapping):
            return changed
        if name in _SORTING and isinstance(spec.get("sortBy"), Mapping):
            return {**changed, "sortBy": self.sort(spec["sortBy"])}
        return {**spec, **changed} if name in _JOINS else changed

    def _filter(self, spec: Any) -> Any:
        """Rewrite each `$expr` in a filter.

        A filter with `$text` is unchanged, since it runs before the field exists.
        """
        if not isinstance(spec, Mapping) or "$text" in spec:
            return spec
        if _sees_all_fields(spec.get("$jsonSchema")):
            what = f"a $jsonSchema about all fields is not supported before a use of {self._what} metadata"
            raise DocumentError(f"{what}; put it into a later stage", Code.NotImplemented)
        changed = {name: list(map(self._filter, spec[name])) for name in _LOGICAL if isinstance(spec.get(name), list)}
        return {**spec, **changed, **({"$expr": self.expression(spec["$expr"])} if "$expr" in spec else {})}

    def _stage(self, name: str, spec: Any) -> Stages:
        if name in ("$replaceRoot", "$replaceWith"):
            root = spec.get("newRoot") if name == "$replaceRoot" and isinstance(spec, Mapping) else spec
            with_field = {"field": self.field, "input": self.expression(root), "value": self._path}
            return [("$replaceWith", {"$setField": with_field})]
        if not isinstance(spec, Mapping):
            return [(name, spec)]
        if name == "$match":
            return [(name, self._filter(spec))]
        if name == "$sort":
            return [(name, self.sort(spec))]
        if name == "$facet" and all(map(_is_pipeline, spec.values())):
            inner = {field: self.stages([next(iter(one.items())) for one in some]) for field, some in spec.items()}
            return [(name, {field: [dict([stage]) for stage in some] for field, some in inner.items()})]
        if name == "$project":
            others = {path: value for path, value in spec.items() if value != self.operator}
            if is_inclusion(others) or (others.keys() <= {"_id"} and len(others) < len(spec)):
                return [(name, {**self.expression(spec), self.field: 1})]
            added = {path: self._path for path in spec if path not in others}
            return [(name, others), *([("$set", added)] if added else [])]
        return [(name, self._argument(name, spec))]


def is_inclusion(projection: Spec) -> bool:
    """Return whether the projection is an inclusion, which lists the fields to keep instead of those to remove.

    A computed field counts as kept. `_id` decides only if it is the only field, and an empty projection gives False.
    """
    return any(_keeps(value) for path, value in projection.items() if path != "_id" or len(projection) == 1)


def _keeps(value: Any) -> bool:
    if not isinstance(value, Mapping):
        return not isinstance(value, bool | int | float) or bool(value)
    if "$slice" in value:
        return isinstance(value["$slice"], list) and not all(isinstance(one, int | float) for one in value["$slice"])
    return any(name.startswith("$") or _keeps(inner) for name, inner in value.items())


def _is_pipeline(stages: Any) -> bool:
    return isinstance(stages, list) and bool(stages) and all(isinstance(one, dict) and len(one) == 1 for one in stages)


def _own_part(name: str, value: Any) -> Any:
    """Return a stage's specification without the `pipeline` of `$lookup` or `$unionWith`. Others stay unchanged."""
    if name in _JOINS and isinstance(value, Mapping):
        return {option: part for option, part in value.items() if option != "pipeline"}
    return value


def _sees_all_fields(schema: Any) -> bool:
    if isinstance(schema, list):
        return any(map(_sees_all_fields, each(schema)))
    if not isinstance(schema, Mapping):
        return False
    dependencies = schema.get("dependencies")
    inner = [*map(schema.get, _OF_SAME_DOCUMENT), *(dependencies.values() if isinstance(dependencies, Mapping) else ())]
    return any(name in schema for name in _OF_ALL_FIELDS) or _sees_all_fields(inner)
