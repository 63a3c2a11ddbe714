"""Moves conditions, sorts and limits toward the start of a pipeline, where a query and its indexes can take them over.

The results stay the same. A stage can get fewer documents than before, so it may no longer raise an error. No stage
that can fail gets further documents.

A condition runs before projections, joins, `$unwind` and `$unionWith`, if these keep or only rename its fields. A
comparison of a group's `_id` runs before `$group`. `$sort`, `$skip` and `$limit` run before projections and joins.
"""

from collections.abc import Callable, Collection, Mapping
from itertools import groupby
from typing import Any, Final

from zkv.documents.aggregation.conditions import COMPARISONS, LOGICAL, Spec, can_fail, query_part, renamed
from zkv.documents.aggregation.pushdown import leading_find
from zkv.documents.aggregation.stage import Find, ParsedStages
from zkv.documents.expressions import Variables
from zkv.documents.meter import each
from zkv.documents.query import compile_filter
from zkv.documents.query.expression_ranges import is_field, is_scalar, operation
from zkv.documents.query.normal_form import all_of, conditions_of
from zkv.documents.query.used_paths import Paths, filter_paths, sort_paths

IsOrdered = Callable[[Find], bool]  # whether an index has the documents of the query in its order
_Stage = tuple[str, Any]

_JOINS: Final = ("$lookup", "$graphLookup")
_ONE_FOR_ONE: Final = (*_JOINS, "$project", "$addFields", "$set", "$unset")
_IN_ORDER: Final = (*_ONE_FOR_ONE, "$match", "$unwind")
_OF_QUERY: Final = ("$match", "$sort", "$skip", "$limit")
_LOOKED_AT: Final = 50  # stages of a pipeline, and conditions of a filter
_FEW_SORTED: Final = 1_000  # documents; a sort that keeps no more may have them before a projection makes them smaller


def reordered(stages: ParsedStages, variables: Variables, is_ordered: IsOrdered | None = None) -> ParsedStages:
    """Return valid stages in an order that needs less work. `variables` has those values that are already known."""
    first = next((place for place, (name, _) in enumerate(stages) if name != "$match"), len(stages))
    last = max((place for place, (name, _) in enumerate(stages) if name in _OF_QUERY), default=-1)
    if all(name in ("$sort", "$skip", "$limit") for name, _ in stages[first : last + 1]):
        return stages
    done = stages[:first]
    for place, (name, spec) in enumerate(stages[first:], first):
        if len(done) > _LOOKED_AT or name not in _OF_QUERY:
            done.append((name, spec))
        elif name == "$match":
            _add_filter(done, spec, variables)
        elif name == "$sort":
            _add_sort(done, spec, _documents_wanted(stages[place + 1 :]), variables, is_ordered)
        else:
            done.insert(_earliest_sort(done, {}, _ONE_FOR_ONE)[0], (name, spec))
    merged: ParsedStages = []
    for is_match, some in groupby(done, lambda stage: stage[0] == "$match"):
        alike = list(some)
        merged += [("$match", all_of([spec for _, spec in alike]))] if is_match else alike
    return merged


def _add_filter(done: ParsedStages, spec: Spec, variables: Variables) -> None:
    conditions = conditions_of(spec)
    conditions = conditions if len(conditions) <= _LOOKED_AT else [spec]
    failing = []
    for condition in conditions:
        if can_fail(condition, variables):
            failing.append(condition)
            continue
        with_values, is_whole = query_part(condition, variables)
        _add_condition(done, with_values if is_whole else condition, (*_IN_ORDER, "$sort", "$group", "$unionWith"))
    for condition in failing:
        _add_condition(done, condition, _ONE_FOR_ONE)


def _add_condition(done: ParsedStages, condition: Spec, passes: Collection[str]) -> None:
    """Insert a `$match` as early as it can run. It goes only past stages whose names are in `passes`."""
    target = len(done)
    for place in reversed(range(len(done))):
        name, spec = done[place]
        if name not in passes or (name == "$group" and not _only_compares(condition)):
            break
        if name == "$unwind" and place and (inner := _of_joined(done[place - 1], spec, condition)) is not None:
            done[place - 1] = "$lookup", _with_match(done[place - 1][1], inner)
            return
        if (sources := _sources(done[place], filter_paths(condition))) is None:
            break
        condition = renamed(condition, sources.__getitem__)
        if name == "$unionWith":
            done[place] = name, _with_match({"coll": spec} if isinstance(spec, str) else spec, condition)
        if name != "$match":
            target = place
    done.insert(target, ("$match", condition))


def _with_match(spec: Spec, condition: Spec) -> Spec:
    return {**spec, "pipeline": [*spec.get("pipeline", ()), {"$match": condition}]}


def _of_joined(join: _Stage, unwind: Any, condition: Spec) -> Spec | None:
    """Return the condition for the pipeline of a `$lookup`, if it only tests the documents that `unwind` takes out."""
    unwind = {"path": unwind} if isinstance(unwind, str) else unwind
    if join[0] != "$lookup" or unwind.get("preserveNullAndEmptyArrays") or "includeArrayIndex" in unwind:
        return None
    prefix, paths = join[1]["as"] + ".", filter_paths(condition)
    if unwind["path"][1:] != join[1]["as"] or not paths or not query_part(condition, {})[1]:
        return None
    if not all(path.startswith(prefix) and "$" not in path and "" not in path.split(".") for path in paths):
        return None
    return renamed(condition, lambda path: path.removeprefix(prefix))


def _only_compares(spec: Spec) -> bool:
    """Return whether the filter cannot tell apart the values of one group, such as 1 and 1.0, or null and no value."""
    for name, value in each(spec.items()):
        if name in LOGICAL:
            compares = all(map(_only_compares, value))
        elif name == "$expr":
            part, is_whole = query_part({name: value}, {})
            compares = is_whole and not compile_filter(part).tests_types
        else:
            tests = value.items() if isinstance(value, Mapping) else [("$eq", value)]
            compares = all(_is_comparison(*test) for test in tests)
        if not compares:
            return False
    return True


def _is_comparison(operator: str, operand: Any) -> bool:
    if operator in ("$in", "$nin"):
        return all(one is None or is_scalar(one) for one in each(operand))
    return operator in COMPARISONS and (operand is None or is_scalar(operand))


def _documents_wanted(stages: ParsedStages) -> int:
    """Return how many documents these stages take because of a `$limit`, or 0 if they may take all."""
    query, _ = leading_find([stage for stage in stages[:_LOOKED_AT] if stage[0] not in _ONE_FOR_ONE], {})
    return query.skip + query.limit if query.limit and not query.filter and not query.sort else 0


def _add_sort(done: ParsedStages, spec: Spec, wanted: int, variables: Variables, is_ordered: IsOrdered | None) -> None:
    """Insert a `$sort`, of whose results `wanted` are needed.

    An earlier sort can get more or larger documents. So it moves only if an index, a limit or a join makes up for that.
    """
    near, sort = _earliest_sort(done, spec, _ONE_FOR_ONE)
    is_cheap = 0 < wanted <= _FEW_SORTED or _has_join(done[near:])
    far, first_sort = _earliest_sort(done, spec, _IN_ORDER)
    if not far and is_ordered is not None:
        query, rest = leading_find(done[:near], variables)
        needs_index = wanted > 0 and _has_join(done) if rest else not is_cheap
        if needs_index and is_ordered(Find(query.filter, first_sort)):
            done.insert(0, ("$sort", first_sort))
            return
    if is_cheap:
        done.insert(near, ("$sort", sort))
    else:
        done.append(("$sort", spec))


def _has_join(stages: ParsedStages) -> bool:
    return any(name in _JOINS for name, _ in stages)


def _earliest_sort(done: ParsedStages, sort: Spec, passes: Collection[str]) -> tuple[int, Spec]:
    """Return the first place at which the sort can run, and the sort with the paths that it has there."""
    place = len(done)
    while place and done[place - 1][0] in passes:
        sources = _sources(done[place - 1], sort_paths(sort))
        if sources is None or len(set(sources.values())) < len(sources):
            break
        place, sort = place - 1, {sources[path]: direction for path, direction in sort.items()}
    return place, sort


def _sources(stage: _Stage, paths: Paths) -> dict[str, str] | None:
    """Return for each path of the stage's output the path of its input with the same value, or None if one has none."""
    if paths is None:
        return None
    sources = {}
    for path in each(paths):
        field, dot, rest = path.partition(".")
        if stage[0] == "$group":
            source, dot, rest = _grouped_field(stage[1]["_id"], path), "", ""
        else:
            source = _source_field(*stage, field)
        if source is None:
            return None
        sources[path] = source + dot + rest
    return sources


def _grouped_field(identifier: Any, path: str) -> str | None:
    if path.startswith("_id.") and isinstance(identifier, Mapping) and not operation(identifier)[0]:
        return _copied_field(identifier.get(path.removeprefix("_id.")))
    return _copied_field(identifier) if path == "_id" else None


def _copied_field(expression: Any) -> str | None:
    """Return the top-level field that the expression names. A filter reads a dotted path through arrays differently."""
    return expression[1:] if is_field(expression) and "." not in expression else None


def _source_field(name: str, spec: Any, field: str) -> str | None:
    changed: Collection[str] = ()
    if name in ("$project", "$addFields", "$set") and field in spec:
        is_alone = not any(path.startswith(field + ".") for path in each(spec))
        return field if name == "$project" and spec[field] == 1 and is_alone else _copied_field(spec[field])
    if name == "$project" and field != "_id" and not all(value == 0 for value in each(spec.values())):
        return None
    if name in ("$project", "$addFields", "$set", "$unset"):
        changed = [spec] if isinstance(spec, str) else spec
    elif name in _JOINS:
        changed = [spec["as"]]
    elif name == "$unwind":
        changed = [spec[1:]] if isinstance(spec, str) else [spec["path"][1:], spec.get("includeArrayIndex", "")]
    return field if all(path.partition(".")[0] != field for path in each(changed)) else None
