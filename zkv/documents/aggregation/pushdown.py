"""Turns the first stages of a pipeline into a query or a count, which can use indexes."""

from collections.abc import Mapping
from typing import Any, NamedTuple

from zkv.documents.aggregation.conditions import query_part
from zkv.documents.aggregation.stage import Find, ParsedStages
from zkv.documents.aggregation.stages.grouping import count_field
from zkv.documents.aggregation.stages.selecting import check_sort, parse_limit, parse_skip
from zkv.documents.expressions import Variables
from zkv.documents.query.normal_form import all_of
from zkv.documents.scalars import numbers
from zkv.documents.scalars.numbers import Number, is_number


def leading_find(stages: ParsedStages, variables: Variables, *, takes_expr: bool = False) -> tuple[Find, ParsedStages]:
    """Return a query that replaces the first stages of a pipeline, and the stages that must still run.

    The query takes over leading `$match`, `$sort`, `$skip` and `$limit` stages, as far as one query can express their
    order. If it can test only a part of a `$match`, that stage and the later ones must still run. With
    `takes_expr`, the query has the variables, and tests any `$expr` too.
    """
    filters: list[Mapping[str, Any]] = []
    sort: Mapping[str, Any] = {}
    skip = limit = done = 0
    is_whole = True
    for name, spec in stages:
        if name == "$match" and not skip and not limit:
            part, is_equivalent = query_part(spec, variables)
            filters.append(spec if takes_expr and not is_equivalent else part)
            is_whole = is_whole and (is_equivalent or takes_expr)
        elif not is_whole:
            break
        elif name == "$sort" and not sort and not skip and not limit:
            sort = check_sort(spec)
        elif name == "$skip" and (not limit or parse_skip(spec) < limit):
            skip, limit = skip + parse_skip(spec), limit and limit - parse_skip(spec)
        elif name == "$limit":
            limit = min(limit or parse_limit(spec), parse_limit(spec))
        else:
            break
        done += is_whole
    return Find(all_of(filters), sort, skip, limit), stages[done:]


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
