"""Optimizes a pipeline: turns its first stages into a query that can use indexes, and moves joins to the end."""

from collections.abc import Collection, Iterator, Mapping
from itertools import takewhile
from typing import Any, Final, NamedTuple

from zkv.documents.aggregation.stage import Find, ParsedStages
from zkv.documents.aggregation.stages.grouping import count_field
from zkv.documents.aggregation.stages.selecting import check_sort, parse_limit, parse_skip
from zkv.documents.meter import each
from zkv.documents.query.expression_ranges import constant_comparisons, only_compares
from zkv.documents.query.used_paths import Paths, filter_paths, sort_paths
from zkv.documents.scalars import numbers
from zkv.documents.scalars.numbers import Number, is_number

_KEEPING: Final = ("$match", "$sort", "$project", "$addFields", "$set", "$unset", "$lookup", "$graphLookup", "$unwind")
_JOINS: Final = ("$lookup", "$graphLookup")
_ONE_FOR_ONE: Final = (*_JOINS, "$project", "$addFields", "$set", "$unset")
_LOOKED_AT: Final = 20  # stages, for later conditions


def joins_last(stages: ParsedStages) -> ParsedStages:
    """Reorder valid stages so that joins get fewer documents. The results stay the same.

    A `$match`, `$sort`, `$skip` or `$limit` moves ahead of a join, and of the projections next to that join. It stays
    in place if it uses a field that those stages change.
    """
    done: list[tuple[str, Any]] = []
    held: list[tuple[str, Any]] = []
    for stage in each(stages):
        if stage[0] in _ONE_FOR_ONE:
            held.append(stage)
        elif len(held) <= _LOOKED_AT and any(name in _JOINS for name, _ in held) and _can_precede(stage, held):
            done.append(stage)
        else:
            done, held = [*done, *held, stage], []
    return done + held


def _can_precede(stage: tuple[str, Any], others: ParsedStages) -> bool:
    name, spec = stage
    paths: Paths = frozenset() if name in ("$skip", "$limit") else None
    if name in ("$sort", "$match"):
        paths = sort_paths(spec) if name == "$sort" else filter_paths(spec)
    return paths is not None and all(_keeps(*one, path.partition(".")[0]) for path in paths for one in each(others))


def leading_find(stages: ParsedStages) -> tuple[Find, ParsedStages]:
    """Return a query that replaces the first stages of a pipeline, and the stages that must still run.

    The query takes over leading `$match`, `$sort`, `$skip` and `$limit` stages, as far as one query can express their
    order. A `$match` whose `$expr` does more than compare fields with constants must still run, because it may use
    variables. Its other conditions are copied into the query. Unless the query skips or limits, so are the conditions
    of a later `$match` on fields that no stage before it changes.
    """
    filters: list[Mapping[str, Any]] = []
    sort: Mapping[str, Any] = {}
    skip = limit = done = 0
    for name, spec in stages:
        if name == "$match" and not skip and not limit:
            filters.append({part: value for part, value in spec.items() if _needs_no_variables(part, value)})
            if len(filters[-1]) < len(spec):
                filters += [] if "$expr" in filters[-1] else [constant_comparisons(spec.get("$expr"), {})]
                break
        elif name == "$sort" and not sort and not skip and not limit:
            sort = check_sort(spec)
        elif name == "$skip" and (not limit or parse_skip(spec) < limit):
            skip, limit = skip + parse_skip(spec), limit and limit - parse_skip(spec)
        elif name == "$limit":
            limit = min(limit or parse_limit(spec), parse_limit(spec))
        else:
            break
        done += 1
    if not skip and not limit:
        filters += _later_conditions(stages[done:])
    wanted = [item for item in filters if item]
    merged = wanted[0] if len(wanted) == 1 else {"$and": wanted} if wanted else {}
    return Find(merged, sort, skip, limit), stages[done:]


def _needs_no_variables(name: str, condition: Any) -> bool:
    if name in ("$and", "$or", "$nor"):
        return all(_needs_no_variables(*item) for part in each(condition) for item in each(part.items()))
    return name != "$expr" or only_compares(condition)


def _later_conditions(stages: ParsedStages) -> list[Mapping[str, Any]]:
    """Return the conditions of later `$match` stages on unchanged fields, which the query can already test."""
    passed = list(takewhile(lambda stage: stage[0] in _KEEPING, stages[:_LOOKED_AT]))
    return [
        {path: condition}
        for place, (name, spec) in enumerate(passed)
        if place and name == "$match"
        for path, condition in _conditions(spec)
        if all(_keeps(*stage, path.partition(".")[0]) for stage in each(passed[:place]))
    ]


def _conditions(filter: Mapping[str, Any]) -> Iterator[tuple[str, Any]]:
    for name, value in each(filter.items()):
        if name == "$and":
            yield from (one for part in value for one in _conditions(part))
        elif not name.startswith("$"):
            yield name, value


def _keeps(name: str, spec: Any, field: str) -> bool:
    """Return whether a valid stage certainly leaves the top-level `field` of each document as it is.

    The stage must be one of _KEEPING. For any other, the result True means nothing.
    """
    paths: Collection[str] = ()
    if name == "$project":
        if not any(path.partition(".")[0] == field for path in each(spec)):
            return field == "_id" or all(value in (0, False) for value in each(spec.values()))
        return spec.get(field) in (1, True)
    if name in ("$addFields", "$set", "$unset"):
        paths = [spec] if isinstance(spec, str) else spec
    elif name in ("$lookup", "$graphLookup"):
        paths = [spec["as"]]
    elif name == "$unwind":
        paths = [spec[1:]] if isinstance(spec, str) else [spec["path"][1:], spec.get("includeArrayIndex", "")]
    return all(path.partition(".")[0] != field for path in each(paths))


class Count(NamedTuple):
    """A `$count` or `$group` stage that needs only the number of documents, so the store need not return them.

    Its result has the fields in `constants`, and for each entry of `factors` that factor times the number.
    """

    constants: Mapping[str, Any]
    factors: Mapping[str, Number]

    def of(self, count: int) -> list[dict[str, Any]]:
        """Return the stage's one result document for `count` input documents, or an empty list if `count` is 0."""
        fields = {name: numbers.multiply(factor, count) for name, factor in self.factors.items()}
        return [{**self.constants, **fields}] if count else []


def counting_stage(name: str, spec: Any) -> Count | None:
    """Return the stage as a Count if the number of its input documents is enough to compute it, and else None.

    This recognizes `$count`, and a `$group` whose `_id` is null or a number and whose fields only count or sum
    constants.
    """
    if name == "$count":
        return Count({}, {count_field(spec): 1})
    if name != "$group" or not isinstance(spec, Mapping) or not _is_plain(spec.get("_id", "$")):
        return None
    factors = {field: _factor(part) for field, part in spec.items() if field != "_id"}
    known = {field: factor for field, factor in factors.items() if factor is not None}
    return Count({"_id": spec["_id"]}, known) if len(known) == len(factors) else None


def _is_plain(value: Any) -> bool:
    return value is None or is_number(value)


def _factor(accumulator: Any) -> Number | None:
    if accumulator == {"$count": {}}:
        return 1
    if not isinstance(accumulator, Mapping) or list(accumulator) != ["$sum"]:
        return None
    value = accumulator["$sum"]
    return value if is_number(value) else None
