"""The beginning of a pipeline as a query, so that the store can use indexes."""

from collections.abc import Mapping
from typing import Any, NamedTuple

from zkv.documents.aggregation.stage import Find, ParsedStages
from zkv.documents.aggregation.stages.grouping import count_field
from zkv.documents.aggregation.stages.selecting import check_sort, has_expression, parse_limit, parse_skip
from zkv.documents.scalars import numbers
from zkv.documents.scalars.numbers import Number, is_number


def leading_find(stages: ParsedStages) -> tuple[Find, ParsedStages]:
    """Return the query that gives the documents after the first stages, and the stages that remain.

    A `$match` with `$expr` remains, since it may use variables. Its other conditions are in the query as well.
    """
    filters: list[Mapping[str, Any]] = []
    sort: Mapping[str, Any] = {}
    skip = limit = done = 0
    for name, spec in stages:
        if name == "$match" and not skip and not limit:
            filters.append({part: value for part, value in spec.items() if not has_expression({part: value})})
            if len(filters[-1]) < len(spec):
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
    wanted = [item for item in filters if item]
    merged = wanted[0] if len(wanted) == 1 else {"$and": wanted} if wanted else {}
    return Find(merged, sort, skip, limit), stages[done:]


class Count(NamedTuple):
    """A stage that only counts: the result has `constants`, and the number of documents times each factor."""

    constants: Mapping[str, Any]
    factors: Mapping[str, Number]

    def of(self, count: int) -> list[dict[str, Any]]:
        """Return the results of the stage for so many documents."""
        fields = {name: numbers.multiply(factor, count) for name, factor in self.factors.items()}
        return [{**self.constants, **fields}] if count else []


def counting_stage(name: str, spec: Any) -> Count | None:
    """Return the stage if its result depends on the number of documents alone."""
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
