"""`{$meta: NAME}` in a pipeline: the documents carry the value as a field, up to the last stage that uses it."""

from collections.abc import Mapping
from typing import Any, Final

from zkv.documents.errors import DocumentError
from zkv.documents.meter import each

Spec = Mapping[str, Any]
Stages = list[tuple[str, Any]]

_LOSING: Final = frozenset(("$group", "$bucket", "$bucketAuto", "$sortByCount", "$count", "$facet", "$unionWith"))


class Metadata:
    """One kind of metadata. `what` names it in an error. `field`: where the documents carry it."""

    def __init__(self, name: str, what: str) -> None:
        self.field = f"zkv:{name}"
        self.operator = {"$meta": name}
        self._what = what
        self._path = f"${self.field}"

    def is_used(self, spec: Any) -> bool:
        """Return whether a sort, a projection or a stage needs it. Pipelines on other collections have their own."""
        if isinstance(spec, list):
            return any(map(self.is_used, each(spec)))
        if not isinstance(spec, Mapping) or "$literal" in spec:
            return False
        inner = (value for name, value in each(spec.items()) if not _is_foreign(name, value))
        return spec == self.operator or any(map(self.is_used, inner))

    def unavailable(self) -> DocumentError:
        """Return the error for a use without a source."""
        return DocumentError(f"query requires {self._what} metadata, but it is not available", 40218)

    def stages(self, stages: Stages) -> Stages:
        """Return the stages for documents with the field. Their results lack it. Raises DocumentError."""
        end = max((place for place, (name, spec) in enumerate(stages, 1) if self.is_used({name: spec})), default=0)
        if any(name in _LOSING for name, _ in stages[: max(end - 1, 0)]):
            raise self.unavailable()
        while end < len(stages) and stages[end][0] in ("$skip", "$limit"):  # a query can do them with the sort
            end += 1
        changed = [stage for name, spec in stages[:end] for stage in self._stage(name, spec)]
        return [*changed, ("$unset", self.field), *stages[end:]]

    def sort(self, sort: Spec) -> Spec:
        """Return the order for documents with the field. The greatest value comes first."""
        return dict((self.field, -1) if way == self.operator else (path, way) for path, way in sort.items())

    def expression(self, spec: Any) -> Any:
        """Return the expression for documents with the field."""
        if isinstance(spec, list):
            return [self.expression(item) for item in each(spec)]
        if isinstance(spec, str):
            is_whole = spec in ("$$ROOT", "$$CURRENT")
            return {"$unsetField": {"field": self.field, "input": "$$ROOT"}} if is_whole else spec
        if not isinstance(spec, Mapping) or "$literal" in spec or "$text" in spec:
            return spec
        if spec == self.operator:
            return self._path
        changed = {name: one if _is_foreign(name, one) else self.expression(one) for name, one in each(spec.items())}
        return {**changed, "sortBy": self.sort(spec["sortBy"])} if isinstance(spec.get("sortBy"), Mapping) else changed

    def _stage(self, name: str, spec: Any) -> Stages:
        if name in ("$replaceRoot", "$replaceWith"):
            root = spec.get("newRoot") if name == "$replaceRoot" and isinstance(spec, Mapping) else spec
            with_field = {"field": self.field, "input": self.expression(root), "value": self._path}
            return [("$replaceWith", {"$setField": with_field})]
        if not isinstance(spec, Mapping):
            return [(name, spec)]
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
        return [(name, self.expression(spec))]


def is_inclusion(projection: Spec) -> bool:
    """Return whether the projection names the fields that stay."""
    return any(_keeps(value) for path, value in projection.items() if path != "_id" or len(projection) == 1)


def _keeps(value: Any) -> bool:
    if not isinstance(value, Mapping):
        return not isinstance(value, bool | int | float) or bool(value)
    if "$slice" in value:
        return isinstance(value["$slice"], list) and not all(isinstance(one, int | float) for one in value["$slice"])
    return any(name.startswith("$") or _keeps(inner) for name, inner in value.items())


def _is_pipeline(stages: Any) -> bool:
    return isinstance(stages, list) and bool(stages) and all(isinstance(one, dict) and len(one) == 1 for one in stages)


def _is_foreign(name: str, value: Any) -> bool:
    return name == "pipeline" and isinstance(value, list)
