"""Finds the fields that a pipeline reads, so that the store need not decode the others."""

from collections.abc import Callable, Mapping
from typing import Any, Final

from zkv.documents.aggregation.accumulators import OF_ONE_EXPRESSION
from zkv.documents.aggregation.stage import ParsedStages
from zkv.documents.meter import each
from zkv.documents.query.used_paths import (
    Paths,
    expression_paths,
    field_paths,
    filter_paths,
    projection_paths,
    sort_paths,
    united,
)

# The stages that pass on all fields, and what each of them reads.
_SIMPLE: Final[dict[str, Callable[[Any], Paths]]] = {
    "$match": filter_paths,
    "$sort": sort_paths,
    "$addFields": field_paths,
    "$set": field_paths,
    "$unwind": expression_paths,
    "$skip": expression_paths,
    "$limit": expression_paths,
}


def pipeline_paths(stages: ParsedStages) -> Paths:
    """Return the paths that a valid pipeline reads, or None if it may need whole documents.

    They are known only if a grouping stage comes first, or directly after `$unwind` stages.
    """
    unwound: list[Paths] = []
    for name, spec in each(stages):
        if name != "$unwind":
            return united([*unwound, _group_paths(name, spec)])
        unwound.append(expression_paths(spec))
    return None


def pipeline_fields(stages: ParsedStages) -> Paths:
    """Return paths whose top-level fields suffice for a valid pipeline, or None if it may need whole documents.

    They are known if only simple stages precede a grouping stage, or a `$project` that names the fields to keep.
    """
    used: list[Paths] = []
    for name, spec in each(stages):
        if name not in _SIMPLE:
            return united([*used, projection_paths(spec) if name == "$project" else _group_paths(name, spec)])
        used.append(_SIMPLE[name](spec))
    return None


def _group_paths(name: str, spec: Any) -> Paths:
    if name == "$group":
        return united(expression_paths(part) if field == "_id" else _field_paths(part) for field, part in spec.items())
    if name in ("$bucket", "$bucketAuto"):
        return united([expression_paths(spec["groupBy"]), *map(_field_paths, spec.get("output", {}).values())])
    return expression_paths(spec) if name in ("$sortByCount", "$count") else None


def _field_paths(spec: Mapping[str, Any]) -> Paths:
    ((accumulator, argument),) = spec.items()
    return expression_paths(argument) if accumulator in OF_ONE_EXPRESSION else None
