"""Describes a query that has read far more documents than it has returned, and names the index that would help."""

import re
from collections.abc import Iterator, Mapping, Sequence
from enum import IntEnum
from typing import Any, Final, NamedTuple

from bson import Regex

READ_MIN: Final = 1_000  # documents; a query that reads fewer is never reported
READ_PER_RESULT_MIN: Final = 20
GROUPED_MIN: Final = 10_000  # a `$group` of so many documents is slow even if it needs all that it reads
_LOGICAL: Final = ("$and", "$or", "$nor")
_RANGES: Final = ("$gt", "$gte", "$lt", "$lte", "$ne", "$nin", "$type")
_SHAPE_LENGTH_MAX: Final = 500

Spec = Mapping[str, Any]
Key = list[tuple[str, int]]


class _Use(IntEnum):
    """How an index serves the condition on a field. A lower one selects better."""

    EQUALITY = 0
    RANGE = 1


class SlowQuery(NamedTuple):
    """A query that has ended. `indexes` has the key patterns of its collection's indexes that have its collation.

    - `has_avoidable_reads`: many of its documents have failed a condition that an index can serve, or its limit.
    - `has_own_collation`: its collation is not the one that a new index gets by default.
    - `is_large_group`: a `$group` has taken the `returned` documents, which are at least GROUPED_MIN.
    - `has_plain_text_index`: it is a search, and a rebuild would make the text index ranked.
    - `lacks_copy`: why no copy of the collection answers it, if the process has copies.
    """

    collection: str
    filter: Spec
    sort: Spec
    skip: int
    read: int
    returned: int
    indexes: Sequence[Spec]
    has_avoidable_reads: bool
    has_own_collation: bool
    is_large_group: bool
    has_plain_text_index: bool = False
    lacks_copy: str = ""

    @property
    def shape(self) -> str:
        """The fields, operators and order. It has no values, so it is the same for all runs and safe to log."""
        order = f" sorted by {list(self.sort.items())}" if self.sort else ""
        return f"{_shape(self.filter)}{order}{' before a $group' if self.is_large_group else ''}"[:_SHAPE_LENGTH_MAX]

    @property
    def advice(self) -> str:
        """What would make the query read less."""
        if self.has_plain_text_index:
            return "the text index is not ranked yet: run `zkv upgrade finish`, then `zkv migrate`, or create it again"
        keys = _helpful_keys(self.filter, self.sort) if self.has_avoidable_reads else []
        missing = [str(key) for key in keys if not any(_begins_with(index, key) for index in self.indexes)]
        if missing:
            collated = " with the query's collation" if self.has_own_collation else ""
            return f"an index on {' and one on '.join(dict.fromkeys(missing))}{collated} would help"
        if self.is_large_group:
            return "a repeated report is faster with `app.sql`: see docs/guides/reports.md"
        if 2 * self.skip > self.read:
            return "filter for the values after the last page instead of using `skip`"
        return "add a condition that an index can serve; `explain()` shows the plan"


def indexable(filter: Spec, is_collated: bool) -> Spec:
    """Return the conditions of a filter that the advised indexes serve. Under a collation they serve no pattern."""
    served: dict[str, Any] = {}
    for name, condition in filter.items():
        if name == "$and" or (name == "$or" and (_uses({name: condition}) or not _uses(filter))):
            served[name] = [indexable(one, is_collated) for one in condition]
        elif not name.startswith("$") and (tests := _indexable_tests(name, condition, is_collated)):
            served[name] = tests
    return served


def _indexable_tests(path: str, condition: Any, is_collated: bool) -> Spec:
    """Return as much of the condition on a field as an index serves."""
    condition = _with_operator(condition)
    tests = {one: operand for one, operand in condition.items() if _serves(path, one, condition)}
    if (regex := tests.pop("$regex", None)) is not None and not is_collated:
        tests["$regex"] = _prefix(regex, None)
    if inner := tests.get("$elemMatch"):
        served = _indexable_tests(path, inner, is_collated) if _has_operators(inner) else indexable(inner, is_collated)
        tests["$elemMatch"] = served
    return tests


def _serves(path: str, operator: str, condition: Spec) -> bool:
    return any(_uses_of_field(path, {operator: condition[operator], "$options": condition.get("$options")}))


def _shape(spec: Spec) -> str:
    parts = []
    for name, value in spec.items():
        is_of_field = not name.startswith("$") and _has_operators(value)
        if name in _LOGICAL:
            parts.append(f"{name}: [{', '.join(sorted(set(map(_shape, value))))}]")
        elif is_of_field or (name == "$elemMatch" and isinstance(value, Mapping)):
            parts.append(f"{name}: {_shape(value)}")
        else:
            parts.append(f"{name}: ?")
    return f"{{{', '.join(sorted(parts))}}}"


def _helpful_keys(filter: Spec, sort: Spec) -> list[Key]:
    """Return one key with the equalities, the order and then the ranges, or else one for each branch of `$or`."""
    if "$text" in filter:  # only its text index can serve it
        return []
    uses = _uses(filter)
    if not uses and "$or" in filter:
        branches = [_helpful_keys(branch, {}) for branch in filter["$or"]]
        if all(branches):
            return [key for keys in branches for key in keys]
    key = {path: 1 for path, use in uses.items() if use is _Use.EQUALITY}
    for path, direction in sort.items():
        if direction in (1, -1) and path != "$natural":
            key.setdefault(path, int(direction))
    for path in uses:
        key.setdefault(path, 1)
    return [list(key.items())] if key else []


def _uses(filter: Spec) -> dict[str, _Use]:
    """Return the paths by which an index can narrow down all matches of the filter."""
    uses: dict[str, _Use] = {}
    for name, condition in filter.items():
        for path, use in _uses_of_clause(name, condition):
            uses[path] = min(use, uses.get(path, use))
    return uses


def _uses_of_clause(name: str, condition: Any) -> Iterator[tuple[str, _Use]]:
    if name == "$and":
        for part in condition:
            yield from _uses(part).items()
    elif name == "$or":
        branches = [_uses(branch) for branch in condition]
        for path in branches[0]:
            if all(path in branch for branch in branches):
                yield path, max(branch[path] for branch in branches)
    elif not name.startswith("$"):
        yield from _uses_of_field(name, condition)


def _uses_of_field(path: str, condition: Any) -> Iterator[tuple[str, _Use]]:
    condition = _with_operator(condition)
    for operator, operand in condition.items():
        if operator in ("$eq", "$in", "$all") or (operator == "$exists" and not operand):
            yield path, _Use.EQUALITY
        elif operator in _RANGES or (operator == "$regex" and _prefix(operand, condition.get("$options"))):
            yield path, _Use.RANGE
        elif operator == "$elemMatch" and _has_operators(operand):
            yield from _uses_of_field(path, operand)
        elif operator == "$elemMatch" and isinstance(operand, Mapping):
            yield from ((f"{path}.{inner}", use) for inner, use in _uses(operand).items())


def _with_operator(condition: Any) -> Any:
    if _has_operators(condition):
        return condition
    return {"$regex" if isinstance(condition, Regex | re.Pattern) else "$eq": condition}


def _prefix(regex: Any, options: object) -> str:
    """Return the beginning of a regular expression that names the first text of all its matches, if it has one."""
    has_options = options or getattr(regex, "flags", 0) & (re.IGNORECASE | re.MULTILINE)
    found = re.match(r"\^\w[^\\.^$*+?{[|()]*(?![*?{])", str(getattr(regex, "pattern", regex)))
    return found[0] if found and not has_options else ""


def _has_operators(condition: object) -> bool:
    first = str(next(iter(condition), "")) if isinstance(condition, Mapping) else ""
    return first.startswith("$") and first not in ("$ref", "$id", "$db")


def _begins_with(index: Spec, key: Key) -> bool:
    """Whether the index has these fields first. It can be read in both directions."""
    return list(index.items())[: len(key)] in (key, [(path, -direction) for path, direction in key])
