"""Plans a `$lookup` as a query for each outer document, and finds the documents for its inner pipeline.

The queries of a batch of outer documents normally become one, which names all their values. If that finds many
documents for each, and the inner pipeline's limit or other conditions would spare reads, each runs by itself instead.
"""

from collections.abc import Generator, Iterable, Sequence
from itertools import takewhile
from typing import Any, Final, NamedTuple

from zkv.documents import limits
from zkv.documents.aggregation.conditions import Spec, query_part
from zkv.documents.aggregation.join_keys import Equality, Values, combined, equal_fields, equality_in
from zkv.documents.aggregation.joins import QUERY_DOCUMENTS, Join, Joined
from zkv.documents.aggregation.pushdown import leading_find
from zkv.documents.aggregation.stage import Context, Document, Find, Item, Stages, Wait
from zkv.documents.expressions import Variables
from zkv.documents.meter import Hold, each
from zkv.documents.query.normal_form import all_of, conditions_of
from zkv.documents.spilling.table import Table

_NO_QUERY: Final = -1  # in place of a query's number: the table lacks the documents
_EQUALITIES: Final = 8  # further ones are tested as other conditions are


class Wanted:
    """An outer document, with the variables of the inner pipeline and the `values` to search for.

    `values` is None if they could not be computed. `number` is that of its own query, if it has one.
    """

    __slots__ = ("document", "number", "values", "variables")

    def __init__(self, document: Document, variables: dict[str, Any], values: Values | None) -> None:
        self.document = document
        self.variables = variables
        self.values = values
        self.number: int | None = None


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
        if joined.can_narrow is None:
            joined.can_narrow = yield from self._can_narrow(joined, batch)
        if not joined.can_narrow:
            table = yield from joined.all_if_cheaper(values)
            return (yield from joined.some(values)) if table is None and len(batch) > 1 else table
        if not joined.is_narrowed and len(batch) > 1:
            most = len(batch) * (QUERY_DOCUMENTS + self.page.limit)
            table = (yield from joined.all_if_cheaper(values)) or (yield from joined.some(values, most=most))
            if table is not None:
                return table
            joined.is_narrowed = True
        return (yield from self._load_each(joined, batch, Table(context.disk)))

    def found(self, wanted: Wanted, table: Table | None, context: Context) -> Iterable[Item]:
        """Return the input of `stages` for an outer document. `table` is the result of `load` for its batch."""
        assert wanted.values is not None
        if table is None or wanted.number == _NO_QUERY:
            return self.join.start(context).stream(wanted.values)
        return map(table.value, table.find(wanted.values if wanted.number is None else [(0, wanted.number)]))

    def _query(self, wanted: Wanted) -> Find:
        assert wanted.values is not None
        others, is_whole = query_part(self.others, wanted.variables)
        spec = all_of([self.join.query(wanted.values.values()).filter, others])
        return self.page._replace(filter=spec) if is_whole else Find(spec)

    def _can_narrow(self, joined: Joined, batch: Sequence[Wanted]) -> Generator[Wait, None, bool]:
        """Return whether an index serves the whole query of a document better than that for its values alone."""
        for wanted in batch if self.others or self.page.limit else ():
            if not wanted.values or len(wanted.values) > limits.JOIN_VALUES:
                continue
            own, plain = self._query(wanted), self.join.query(wanted.values.values())
            if own.limit and (yield from joined.indexed_places()):
                return True
            if own.filter != plain.filter:
                return (yield from joined.rows_read(Find(own.filter))) != (yield from joined.rows_read(plain))
        return False

    def _load_each(self, joined: Joined, batch: Sequence[Wanted], table: Table) -> Generator[Wait, None, Table | None]:
        """Run the query of each document, and keep the results under its number. Equal queries run once."""
        numbers: dict[object, int] = {}
        queries: dict[int, Find] = {}
        incomplete: set[int] = set()
        held = Hold()
        for place, wanted in enumerate(each(batch)):
            wanted.number = _NO_QUERY
            if wanted.values and len(wanted.values) <= limits.JOIN_VALUES:
                query = self._query(wanted)
                others = repr(query_part(self.others, wanted.variables))
                held.add(len(others))
                wanted.number = numbers.setdefault((tuple(wanted.values), others), place)
                queries.setdefault(wanted.number, query)

        def keep(number: int, document: Document) -> bool:
            if any(key in (batch[number].values or ()) for key in joined.keys(document)):
                return table.add(document, [(0, number)])
            if queries[number].limit:  # a filter also finds arrays with the value, which take the places of matches
                incomplete.add(number)
            return True

        fits = yield from joined.run(queries.items(), keep, at_once=True)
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
        if query_part(condition, {})[1]:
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
