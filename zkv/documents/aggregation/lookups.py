"""Plans a `$lookup` as a query for each outer document, and finds the documents for its inner pipeline.

The queries of a batch of outer documents normally become one, which names all their values. If that finds many
documents for each, and the inner pipeline's limit or other conditions would spare reads, each runs by itself instead.
Outer documents with equal values then read the same documents again, so the join changes back if that costs more.
"""

from collections.abc import Generator, Iterable, Sequence
from itertools import islice, takewhile
from typing import Any, Final, NamedTuple

from zkv.documents import limits
from zkv.documents.aggregation.conditions import Spec, query_condition, query_part
from zkv.documents.aggregation.join_keys import Equality, Values, combined, equal_fields, equality_in
from zkv.documents.aggregation.joins import QUERY_DOCUMENTS, Join, Joined
from zkv.documents.aggregation.pushdown import leading_find
from zkv.documents.aggregation.stage import Context, Document, Find, Item, Stages, Wait
from zkv.documents.expressions import Variables
from zkv.documents.meter import Hold, each
from zkv.documents.query import compile_filter
from zkv.documents.query.normal_form import all_of, conditions_of
from zkv.documents.spilling.table import Table

_NO_QUERY: Final = -1  # in place of a query's number: the table lacks the documents
_EQUALITIES: Final = 8  # further ones are tested as other conditions are
_OWN_QUERY: Final = 4  # a query that is compiled for one document costs as much as this many searches for a value
_TESTS_PER_READ: Final = 6  # reading a document costs as much as testing this many in memory
_SAMPLES: Final = 3  # outer documents of a batch


class Wanted:
    """An outer document, with the variables of the inner pipeline and the `values` to search for.

    `values` is None if they could not be computed. `number` is that of its own query, if it has one. `others` and
    `query` keep what `Lookup` has computed for the document.
    """

    __slots__ = ("document", "number", "others", "query", "values", "variables")

    def __init__(self, document: Document, variables: dict[str, Any], values: Values | None) -> None:
        self.document = document
        self.variables = variables
        self.values = values
        self.number: int | None = None
        self.others: tuple[Spec, bool] | None = None
        self.query: Find | None = None


class _Choice:
    """What a run of a `$lookup` has learned about its two ways to read. Costs count in documents read.

    - `can_narrow`: a query for one outer document can read less than one for its values alone.
    - `own_cost`: the recent cost of such queries, for each outer document.
    - `tried`: the budget with which a shared query has lost against them, or 0 while the join uses shared queries.
    - `outer`: the number of outer documents so far.
    """

    can_narrow: bool | None = None
    tried = outer = 0

    def __init__(self) -> None:
        self.own_cost = _OWN_QUERY * QUERY_DOCUMENTS


class Lookup(NamedTuple):
    """The plan of a `$lookup`. The leading conditions of its pipeline are divided into three parts.

    The filter of `join` has those without variables, `equalities` make its keys, and `others` has the rest. `page` has
    the order and the limit that follow them. `stages` must run on the documents that the join finds.
    """

    join: Join
    equalities: Sequence[Equality]
    others: Spec
    page: Find
    stages: Stages

    def values(self, document: Document, variables: Variables) -> Values | None:
        """Return what the join searches for this outer document, or None if an expression for that fails."""
        found = []
        for equality in self.equalities:
            if (values := equality.values(document, variables)) is None:
                return None
            found.append(values)
        return combined(found)

    def load(self, batch: Sequence[Wanted], values: Values, context: Context) -> Generator[Wait, None, Table | None]:
        """Return a table with the documents for a batch that has these values, or None to let `found` read them."""
        joined = self.join.start(context)
        choice: _Choice = context.shared.setdefault(id(self), _Choice())
        choice.outer += len(batch)
        if choice.outer == 1 and self.page.limit and self._others(batch[0])[1]:  # a choice costs more than the query
            return (yield from self._load_each(joined, batch, choice, context))
        if choice.can_narrow is None:
            choice.can_narrow = yield from self._can_narrow(joined, batch)
        if not choice.can_narrow:
            table = yield from joined.all_if_cheaper(values)
            return (yield from joined.some(values)) if table is None and len(batch) > 1 else table
        most = self._budget(choice, len(batch), len(values))
        if most > 2 * choice.tried:
            table = None if choice.tried else (yield from joined.all_if_cheaper(values))
            table = table or (yield from joined.some(values, most=most))
            if table is not None and self._is_quick(table, batch, choice.own_cost * _TESTS_PER_READ):
                choice.tried = 0
                return table
            choice.tried, table = most, None
        return (yield from self._load_each(joined, batch, choice, context))

    def found(self, wanted: Wanted, table: Table | None, context: Context) -> Iterable[Item]:
        """Return the input of `stages` for an outer document. `table` is the result of `load` for its batch."""
        assert wanted.values is not None
        if table is None or wanted.number == _NO_QUERY:
            return self.join.start(context).stream(wanted.values)
        return map(table.value, table.find(wanted.values if wanted.number is None else [(0, wanted.number)]))

    def _budget(self, choice: _Choice, documents: int, values: int) -> int:
        """Return how many documents a shared query may find for a batch with that many documents and values."""
        if choice.outer == 1:
            return 0
        served = documents if self.equalities else choice.outer  # without keys, one table serves all batches
        repeated = max(served - values, 0) if self.others else 0  # queries that would read for a value again
        if choice.tried:
            return repeated * choice.own_cost
        query = _OWN_QUERY * QUERY_DOCUMENTS if self.others and self.equalities else QUERY_DOCUMENTS
        return max(repeated * choice.own_cost, documents * (query + self.page.limit))

    def _is_quick(self, table: Table, batch: Sequence[Wanted], tests: int) -> bool:
        """Estimate whether the inner pipeline takes at most `tests` documents from the table for each outer one."""
        samples = [one for one in batch[:: len(batch) // _SAMPLES + 1] if one.values]
        left = tests * len(samples)
        for wanted in samples:
            ids = list(islice(table.find(wanted.values or ()), left + 1))
            taken = len(ids)
            if taken > tests and self.page.limit and not self.page.sort:
                matches = compile_filter(self._others(wanted)[0]).matches
                places = (place for place, one in enumerate(each(ids)) if matches(table.value(one)))
                taken = next(islice(places, min(self.page.limit - 1, taken), None), taken)
            left -= taken
            if left < 0:
                return False
        return True

    def _others(self, wanted: Wanted) -> tuple[Spec, bool]:
        """Return the `query_part` of `others` with the variables of this document."""
        if wanted.others is None:
            wanted.others = query_part(self.others, wanted.variables)
        return wanted.others

    def _query(self, wanted: Wanted) -> Find:
        assert wanted.values is not None
        if wanted.query is None:
            others, is_whole = self._others(wanted)
            spec = all_of([self.join.query(wanted.values.values()).filter, others])
            wanted.query = self.page._replace(filter=spec) if is_whole else Find(spec)
        return wanted.query

    def _can_narrow(self, joined: Joined, batch: Sequence[Wanted]) -> Generator[Wait, None, bool]:
        """Return whether an index serves the whole query of a document better than that for its values alone."""
        for wanted in batch if self.others or self.page.limit else ():
            if not wanted.values or len(wanted.values) > limits.JOIN_VALUES:
                continue
            own, plain = self._query(wanted), self.join.query(wanted.values.values())
            if own.limit and (yield from joined.indexed_places()):
                return True
            if own.filter != plain.filter:
                shared = yield from joined.rows_read(plain)
                narrowed = yield from joined.rows_read(Find(own.filter) if own.limit else own)
                return any(rows not in shared for rows in narrowed)
        return False

    def _load_each(
        self, joined: Joined, batch: Sequence[Wanted], choice: _Choice, context: Context
    ) -> Generator[Wait, None, Table | None]:
        """Run the query of each document, and keep the results under its number. Equal queries run once."""
        numbers: dict[object, int] = {}
        queries: dict[int, Find] = {}
        incomplete: set[int] = set()
        table, held = Table(context.disk), Hold()
        for place, wanted in enumerate(each(batch)):
            wanted.number = _NO_QUERY
            if wanted.values and len(wanted.values) <= limits.JOIN_VALUES:
                others = repr(self._others(wanted))
                held.add(len(others))
                wanted.number = numbers.setdefault((tuple(wanted.values), others), place)
                if wanted.number == place:
                    queries[place] = self._query(wanted)

        def keep(number: int, document: Document) -> bool:
            if any(key in (batch[number].values or ()) for key in joined.keys(document)):
                return table.add(document, [(0, number)])
            if queries[number].limit:  # a filter also finds arrays with the value, which take the places of matches
                incomplete.add(number)
            return True

        before = context.foreign.documents_examined
        fits = yield from joined.run(queries.items(), keep, at_once=len(queries) > 1)
        read = context.foreign.documents_examined - before
        choice.own_cost = (len(queries) * _OWN_QUERY * QUERY_DOCUMENTS + read) // len(batch)
        for wanted in each(batch):
            if wanted.number in incomplete:
                wanted.number = _NO_QUERY
        return table if fits else None


def plan_lookup(
    collection: str, fields: Sequence[str], inner: Stages, names: Iterable[str], *, joins_by_variables: bool = True
) -> Lookup:
    """Plan a `$lookup` whose pipeline can use these variables. `fields` has its local and foreign field, if any."""
    filters = [spec for _, spec in takewhile(lambda stage: stage[0] == "$match", inner.parsed)]
    equalities = [equal_fields(*fields)] if fields else []
    fixed, others = [], []
    for condition in conditions_of(all_of(filters)):
        if query_condition(condition, {})[1]:
            fixed.append(condition)
        elif joins_by_variables and (equality := equality_in(condition, names)) and _can_add(equality, equalities):
            equalities.append(equality)
        else:
            others.append(condition)
    page, _ = leading_find(list(takewhile(lambda stage: stage[0] != "$match", inner.parsed[len(filters) :])), {})
    page = Find({}, page.sort, limit=page.skip + page.limit) if page.limit else Find({})
    join = Join(collection, query_part(all_of(fixed), {})[0], [one.key for one in equalities])
    return Lookup(join, equalities, all_of(others), page, inner if others else inner.after(len(filters)))


def _can_add(new: Equality, equalities: Sequence[Equality]) -> bool:
    """Return whether the join can also search by `new`. Two lists of values would have too many combinations."""
    conflicts = (one.key.path == new.key.path or (one.has_several and new.has_several) for one in equalities)
    return len(equalities) < _EQUALITIES and not any(conflicts)
