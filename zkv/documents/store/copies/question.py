"""Translates a query into a selection on the columns of a copy. The planner's intervals become ranges of keys."""

from collections.abc import Hashable, Iterable, Mapping, Sequence
from itertools import chain
from typing import Any, Final

from bson import Regex

from zkv.documents.collation import Collation, fold_filter
from zkv.documents.collation.folding import has_string
from zkv.documents.geo.regions import REGION_OPERATORS
from zkv.documents.meter import each
from zkv.documents.query import Interval, intervals
from zkv.documents.query.conditions import conditions_in_all, is_operators, regex_of
from zkv.documents.query.filter import PLAIN_TYPES
from zkv.documents.query.index_ranges import NEGATIONS, names_place, negated, satisfying
from zkv.documents.query.patterns import pattern_matches
from zkv.documents.query.sort import TIES
from zkv.documents.query.used_paths import Paths
from zkv.documents.store.catalogue.expiry import Expiry
from zkv.documents.store.catalogue.forms import Form
from zkv.documents.store.copies import keys
from zkv.documents.store.copies.columns import Definition
from zkv.documents.store.copies.selections import AllOf, AnyOf, Between, ByTexts, InRanges, Not, Selection
from zkv.documents.store.copies.words import HasWord, InLine, of_text
from zkv.documents.store.indexes.text import TEXT
from zkv.documents.store.layout.collection import Collection
from zkv.documents.store.planning.index_ranges import joined
from zkv.documents.store.planning.text_plans import as_searched
from zkv.documents.store.reading.query import Query
from zkv.documents.store.sources.sources import KeyRange
from zkv.documents.text.search import TextSearch
from zkv.documents.values import encode_key, is_exact

_AFTER: Final = b"\xff"  # more than any byte that follows a key
_OF_FEW_OPERANDS: Final = ("$exists", "$size", "$type")  # so each of these conditions can have a column of its own
_GEO_KINDS: Final = ("2d", "2dsphere")  # of indexes; no column narrows a region as they do
_CONDITIONS_MAX: Final = 2_000
_COLUMNS_MAX: Final = 40


class Declined(Exception):
    """A copy cannot answer a query. The argument says why. It is empty if the copy will be able to."""


class Question:
    """The `selection` for a valid query in its final collation, and the `columns` that a copy needs for it.

    With an `expiry`, the selection leaves out what has expired. The constructor raises Declined.
    """

    def __init__(self, query: Query, collection: Collection, expiry: Expiry | None) -> None:
        self.query, self.expiry = query, expiry
        self.columns: dict[Hashable, Definition] = {}
        self.clauses: list[HasWord] = []  # of a search, in the column `text`
        self.text: Hashable = None
        self._collection, self._form = collection, query.form
        self._conditions = 0
        parts = [self._filter(query.filter, query.collation)]
        if expiry is not None:
            parts += [Not(self._filter(expiry.filter_of(index), index.collation)) for index in expiry.indexes]
        self.selection = _all_of(parts)
        self.compare([path for path, way in query.sort.items() if path != TIES and not isinstance(way, Mapping)])

    def need(self, definition: Definition) -> Hashable:
        """Add a column, and return its name. Raises Declined."""
        self.columns[definition.name] = definition
        if len(self.columns) > _COLUMNS_MAX:
            raise Declined("it names too many fields")
        return definition.name

    def compare(self, paths: Iterable[str] | None) -> None:
        """Note that the query compares the values at these paths. None stands for all."""
        self._in_form(self._form, paths, null_may_lack=True)

    def read(self, paths: Paths) -> None:
        """Note that the results are made of the values at these paths. None stands for all."""
        self._in_form(self._form, paths, null_may_lack=False)

    def _in_form(self, form: Form | None, paths: Iterable[str] | None, *, null_may_lack: bool) -> None:
        if form is not None:
            for path in (None,) if paths is None else paths:
                self.need(keys.of_form(form, path, null_may_lack=null_may_lack))

    def _filter(self, spec: Mapping[str, Any], collation: Collation | None) -> Selection:
        parts: list[Selection] = []
        for name, value in each(spec.items()):
            if name in ("$and", "$or", "$nor"):
                inner = [self._filter(one, collation) for one in each(value)]
                parts.append(AllOf(inner) if name == "$and" else AnyOf(inner) if name == "$or" else Not(AnyOf(inner)))
            elif name == "$text":
                parts.append(self._search(value))
            elif not name.startswith("$"):
                self.compare((name,))
                parts.append(self._field(name, value, collation))
            elif name != "$comment":
                raise Declined(f"its filter has {name}")
        return _all_of(parts)

    def _field(self, path: str, condition: Any, collation: Collation | None) -> Selection:
        """Each operator is a condition of its own, because each can hold for another element of an array."""
        if not is_operators(condition):
            condition = {"$regex" if isinstance(condition, Regex) else "$eq": condition}
        names = [name for name in condition if name != "$options"]
        return _all_of([self._operator(path, name, condition, collation) for name in names])

    def _operator(self, path: str, name: str, condition: Mapping[str, Any], collation: Collation | None) -> Selection:
        operand = condition[name]
        self._conditions += 1
        if self._conditions > _CONDITIONS_MAX:
            raise Declined("its filter has too many conditions")
        if name in REGION_OPERATORS and any(one.kind in _GEO_KINDS for one in self._collection.ready_indexes):
            raise Declined("its filter has a region, and the collection has a geospatial index")
        if name in NEGATIONS:
            return Not(self._field(path, negated(name, operand), collation))
        if name == "$all" and operand:
            return AllOf([self._field(path, one, collation) for one in conditions_in_all(operand)])
        if name in _OF_FEW_OPERANDS or (name == "$eq" and operand is None and "." in path):
            holds = keys.HOLDS, keys.HOLDS + _AFTER
            return InRanges(self.need(keys.of_condition(path, name, operand)), holds, holds)
        if names_place(path):
            return Selection()
        if name == "$regex":
            pattern = regex_of(operand, condition)
            bounds = _bounds(intervals({path: pattern})[path])
            return ByTexts(self.need(keys.of_path(path, None)), bounds, pattern_matches(pattern))
        if collation is None or not has_string(operand):
            return self._ranges(path, name, operand, None)
        folded, is_weaker = fold_filter({name: operand}, collation)
        return Selection() if is_weaker else self._ranges(path, name, folded[name], collation)

    def _ranges(self, path: str, name: str, operand: Any, collation: Collation | None) -> Selection:
        values = operand if name == "$in" else [operand] if name == "$eq" else [None]
        if PLAIN_TYPES.issuperset(map(type, values)):  # the usual conditions need no intervals
            points = sorted(set(map(encode_key, each(values))))
            if all(map(is_exact, points)):
                bounds = [one for key in points for one in (key, key + _AFTER)]
                return InRanges(self.need(keys.of_path(path, collation)), bounds, bounds)
        found, sure = intervals({path: {name: operand}}), satisfying(path, {name: operand})
        if not all(is_exact(encode_key(end)) for one in each(sure) for end in one[:2]):
            sure = []
        parts: list[Selection] = [
            InRanges(self.need(keys.of_path(own, collation)), _bounds(sure), _bounds(ranges))
            for own, ranges in found.items()
        ]
        return _all_of(parts) if parts else Selection()

    def _search(self, search: TextSearch) -> Selection:
        if search.adds_score:
            raise Declined("its pipeline uses the score of a search")
        index = next(one for one in self._collection.ready_indexes if one.kind == TEXT.name)
        column = of_text(as_searched(index, search), has_own_words=search.has_own_words)
        self.text, having = self.need(column), {one: HasWord(column.name, one) for one in search.clauses}
        self.clauses = list(map(having.__getitem__, search.clauses))
        self.compare(column.paths)
        required = [part for one, part in having.items() if one.is_required]
        if search.line_parts:
            return AllOf([*required, InLine(column.name, search.line_parts)])
        necessary = AllOf(required) if required else AnyOf(list(having.values()))
        sufficient = [[having[one] for one in some] for some in search.sufficient_clauses()]
        return (
            necessary
            if required and sufficient == [required]
            else Between(AnyOf(list(map(AllOf, sufficient))), necessary)
        )


def _all_of(parts: Sequence[Selection]) -> Selection:
    return parts[0] if len(parts) == 1 else AllOf(parts)


def _bounds(found: Sequence[Interval]) -> list[bytes]:
    ranges = [one.key_range() for one in each(found)]
    return list(chain.from_iterable(joined([KeyRange(low, high) for low, high in ranges if low < high])))
