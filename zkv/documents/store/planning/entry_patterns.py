"""Finds the regular expressions of a filter that the entries of an index can answer, without their documents.

The test of an entry's text is exact, because the ranges exclude other types, and a shortened entry passes.
"""

from collections.abc import Mapping, Sequence
from typing import Any

from bson import Regex

from zkv.documents.meter import each
from zkv.documents.query import Interval, intervals
from zkv.documents.query.conditions import is_operators, regex_of
from zkv.documents.query.normal_form import conjuncts
from zkv.documents.query.patterns import is_prefix, options_of
from zkv.documents.store.layout.collection import Index
from zkv.documents.store.sources.entry_prefilters import PatternTest


def pattern_tests(
    index: Index, spec: Mapping[str, Any], ranges: Mapping[str, Sequence[Interval]], bounded: int
) -> tuple[PatternTest, ...]:
    """Build a test for each condition on an index field that consists of regular expressions.

    `ranges` has the intervals of the fields, and those of the first `bounded` fields limit the keys. They already
    decide a plain prefix, which therefore gets no test.
    """
    paths, tests = [path for path, _ in index.fields], []
    for path, condition in conjuncts(spec):
        if path not in paths or not (patterns := patterns_of(condition)) or all(map(is_prefix, patterns)):
            continue
        place = paths.index(path)
        if path not in ranges or index.collation is not None:
            continue
        if index.has_array(place):  # the entries that are read must include that of each matching element
            is_alone = sum(map(index.has_array, range(len(paths)))) == 1
            if place >= bounded or not is_alone or ranges[path] != intervals({path: condition})[path]:
                continue
        tests.append(PatternTest(place, tuple((one.pattern, options_of(one)) for one in each(patterns))))
    return tuple(tests)


def is_decided(index: Index, condition: Any) -> bool:
    """Whether a field's intervals and `pattern_tests` decide a condition. A multikey index can have shortened texts."""
    return not index.is_multikey and bool(patterns_of(condition)) and index.collation is None


def patterns_of(condition: Any) -> Sequence[Regex[Any]]:
    """Return the regular expressions of a valid condition that only asks for any one of them, and otherwise none."""
    if isinstance(condition, Regex):
        return [condition]
    if not is_operators(condition):
        return ()
    if condition.keys() <= {"$regex", "$options"}:
        return [regex_of(condition["$regex"], condition)]
    listed = condition.get("$in", ()) if len(condition) == 1 else ()
    return listed if all(isinstance(one, Regex) for one in each(listed)) else ()
