"""Which documents of other collections a pipeline needs, so that the store can use an index for a `$lookup`."""

from collections.abc import Callable, Iterable, Mapping
from typing import Any, Final, NamedTuple

from zkv.documents import limits
from zkv.documents.aggregation.joins import equal_parts, local_values
from zkv.documents.aggregation.leading import ParsedStages
from zkv.documents.aggregation.stage import Context, Document, Scope, Stages
from zkv.documents.expressions import Evaluate, Variables
from zkv.documents.meter import each
from zkv.documents.scalars.sizes import (
    size_of,
)
from zkv.documents.values import MISSING, sort_key

_VALUES_MAX: Final = 1_000  # for more, the whole collection is read

Read = tuple[str, Mapping[str, Any]]  # the name of a collection and a filter


Values = Callable[[Document, Variables], list[Any]]


class Join(NamedTuple):
    """A `$lookup` by the value of a field, and the stages before it. `values` are those that a document joins."""

    collection: str
    field: str
    values: Values
    before: Stages

    def filter_for(self, documents: Iterable[Document], context: Context) -> Mapping[str, Any]:
        """Return a filter that finds at least the documents that the `$lookup` joins with these ones."""
        found: dict[Any, Any] = {}
        size = 0
        for document in self.before(context).run(documents):
            values = self.values(document, context.variables)
            size += size_of(values, most=limits.RESULT_BYTES_MAX).encoded
            if size > limits.RESULT_BYTES_MAX:
                return {}
            found.update((sort_key(value), value) for value in each(values))
            if len(found) > _VALUES_MAX:
                return {}
        if any(isinstance(value, Mapping) and next(iter(value), "").startswith("$") for value in found.values()):
            return {}  # a filter would take them for operators
        return {self.field: {"$in": list(found.values())}}


def join_of(stages: ParsedStages, place: int, scope: Scope, before: Callable[[], Stages]) -> Join | None:
    """Return the stage as a join, if it is one and no other stage reads the same collection."""
    name, spec = stages[place]
    if name != "$lookup" or scope.foreign.get(spec.get("from"), 0) != 1:
        return None
    if "localField" in spec:
        local_field = spec["localField"]
        return Join(
            spec["from"],
            spec["foreignField"],
            lambda document, variables: local_values(document, local_field),
            before(),
        )
    equal = equal_parts(spec["pipeline"], spec.get("let", {}))
    if equal is None or "." in equal[0]:  # an expression and a filter go through arrays differently
        return None
    value = scope.compile({"$let": {"vars": spec["let"], "in": equal[1]}})
    return Join(spec["from"], equal[0][1:], _value_or_null(value), before())


def _value_or_null(evaluate: Evaluate) -> Values:
    def values(document: Document, variables: Variables) -> list[Any]:
        value = evaluate(document, variables)
        return [None if value is MISSING else value]

    return values
