"""Reads the documents of another collection that match given values, for `$lookup` and `$graphLookup`.

With an index, each batch of values becomes one query, or several that run together. Without an index, the collection is
read once into a hash table. The same happens once more values were searched than the collection has documents. If that
table does not fit into memory and there is no disk, each batch queries the collection again.
"""

from collections.abc import Callable, Collection, Generator, Iterable, Iterator, Sequence
from itertools import count
from typing import Any, Final, NamedTuple

from zkv.core.client.steps import Steps
from zkv.documents import limits
from zkv.documents.aggregation.conditions import Spec
from zkv.documents.aggregation.join_keys import JoinKey, Values, by_key, keys_of
from zkv.documents.aggregation.stage import Context, Document, Find, Item, Wait, waiting
from zkv.documents.meter import Hold, each
from zkv.documents.query.normal_form import all_of
from zkv.documents.spilling.table import Table, key_bytes

Links = Callable[[Document], Iterable[Any]]
Keep = Callable[[int, Document], bool]  # takes the number of a query and a result, and returns whether to go on

QUERY_DOCUMENTS: Final = 12  # a query costs about as much as reading this many documents
_FEW_VALUES: Final = 8  # for no more, one scan with a filter is cheaper than a table
_QUERIES_AT_ONCE: Final = 16


class Join(NamedTuple):
    """The plan of a join: read the documents of `collection` that match `filter`, and look them up by `keys`."""

    collection: str
    filter: Spec
    keys: Sequence[JoinKey]

    def start(self, context: Context) -> "Joined":
        """Return the reader for this run of the pipeline.

        A stage inside a `$lookup` starts again for each outer document. All those starts share one reader and its
        table.
        """
        joined: Joined = context.shared.get(id(self)) or Joined(self, context)
        context.shared[id(self)] = joined
        return joined

    def query(self, values: Collection[Any]) -> Find:
        """Return a query that finds at least the documents with these values."""
        if len(self.keys) == 1:
            return Find(all_of([self.filter, self.keys[0].filter(values)]))
        parts = [key.filter(by_key([one[place] for one in values]).values()) for place, key in enumerate(self.keys)]
        return Find(all_of([self.filter, *parts]))


class _Asked:
    """Remembers which query has searched for each key, so that no document is returned twice.

    A document with several keys can be found by several queries. It counts only for the first of them.
    """

    def __init__(self) -> None:
        self.numbers: dict[Any, int] = {}
        self.hold = Hold()

    def parts(self, values: Values, equal: Sequence[int] = ()) -> Iterator[tuple[int, list[Any]]]:
        """Split the values that were not searched yet into queries, and yield the number and the values of each.

        Each yielded value is recorded as searched by that query. The values of a query agree at the places `equal`.
        """
        groups: dict[Any, list[Any]] = {}
        for key in each(values):
            if key not in self.numbers:
                groups.setdefault(tuple([key[1][place] for place in equal]) if equal else (), []).append(key)
        for group in groups.values():
            for start in range(0, len(group), limits.JOIN_VALUES):
                number, keys = len(self.numbers), group[start : start + limits.JOIN_VALUES]
                self.hold.add(sum(map(key_bytes, each(keys))))
                self.numbers |= dict.fromkeys(keys, number)
                yield number, [values[key] for key in keys]

    def first(self, keys: Collection[Any]) -> int | None:
        """Return the number of the first query that has searched for one of the keys, or None if no query has."""
        return min([self.numbers[key] for key in each(keys) if key in self.numbers], default=None)


class Joined:
    """Reads the other collection of a Join during one run of a pipeline.

    It searches for values with queries until reading the whole collection becomes cheaper. From then on, `_all` has all
    documents. `_searched` counts the values so far. `_is_too_large` says that the collection did not fit.
    """

    def __init__(self, join: Join, context: Context) -> None:
        self.join = join
        self.keys = keys_of(join.keys)
        self._collections = context.foreign
        self._disk = context.disk
        self._all: Table | None = None
        self._is_too_large = False
        self._needs_all_keys = False  # `_by_one_key` has failed
        self._indexed: list[int] | None = None
        self._count: int | None = None
        self._searched = 0

    def all_if_cheaper(self, values: Values) -> Generator[Wait, None, Table | None]:
        """Return a table of the whole collection if reading it once is cheaper than searching for these values.

        Later calls return the same table. The result is None if searching is cheaper or the collection does not fit.
        The caller then searches with `some` or `stream`.
        """
        if self._all is None and not self._is_too_large and (yield from self._needs_all(values)):
            table = Table(self._disk)
            if (yield from self.run([(0, Find(self.join.filter))], lambda _, one: table.add(one, self.keys(one)))):
                self._all = table
            self._is_too_large = self._all is None
        return self._all

    def some(
        self, values: Values, links: Links | None = None, depth: int | None = 0, most: int = 0
    ) -> Generator[Wait, None, Table | None]:
        """Return a table with at least the documents that match the values.

        The result is None if they do not fit, or if `most` is not 0 and the queries find that many.

        For `$graphLookup`, `links` gives further values from each document. They are followed `depth` times, or without
        a limit if `depth` is None. If reading the whole collection becomes cheaper meanwhile, the result is the table
        of all its documents.
        """
        if self._all is not None:
            return self._all
        places = yield from self._places_by_variety(values)
        equal = places[:-1]  # a query names one value for each of these keys, so it reads no unwanted combination
        if equal and (by_one := (yield from self._by_one_key(values, places))) is not None:
            return by_one
        table, asked, level, found = Table(self._disk), _Asked(), 0, 0
        following: Values = {}

        def keep(number: int, document: Document) -> bool:
            nonlocal found
            found += 1
            if most and found >= most:
                return False
            if asked.first(keys := self.keys(document)) != number:
                return True
            if links is not None and level != depth:
                new = by_key(list(links(document)))
                asked.hold.add(sum([key_bytes(key) for key in each(new) if key not in following]))
                following.update(new)
            return table.add(document, keys)

        while values:
            queries = (
                (number, self.join.query(some)._replace(limit=most)) for number, some in asked.parts(values, equal)
            )
            if not (yield from self.run(queries, keep, at_once=bool(equal))):
                return None
            if not self.join.keys:  # the query has found all documents
                self._all = table
            values, following, level = following, {}, level + 1
            if values and (whole := (yield from self.all_if_cheaper(values))) is not None:
                return whole
        return table

    def stream(self, values: Values) -> Iterator[Item]:
        """Yield each document of the other collection that matches one of the values, and a `Wait` for each read.

        The documents are not stored.
        """
        asked = _Asked()
        for number, some in asked.parts(values):
            for item in self._collections.find(self.join.collection, self.join.query(some)):
                if isinstance(item, Wait) or asked.first(self.keys(item)) == number:
                    yield item

    def run(
        self, queries: Iterable[tuple[int, Find]], keep: Keep, *, at_once: bool = False
    ) -> Generator[Wait, None, bool]:
        """Pass the results of numbered queries to `keep`, and return whether it has taken all."""
        given = iter(queries)
        is_refused = False

        def work() -> Steps[None]:
            nonlocal is_refused
            for number, query in given:
                for item in self._collections.find(self.join.collection, query):
                    if is_refused:
                        return
                    if isinstance(item, Wait):
                        item.result = yield from item.steps
                    else:
                        is_refused = not keep(number, item)

        yield from waiting(self._collections.run_all([work() for _ in range(_QUERIES_AT_ONCE)]) if at_once else work())
        return not is_refused

    def rows_read(self, query: Find) -> Generator[Wait, None, list[object]]:
        """See `Collections.rows_read`."""
        return waiting(self._collections.rows_read(self.join.collection, query))

    def indexed_places(self) -> Generator[Wait, None, list[int]]:
        """Return the places of the keys that the best index serves: another value there lets it read other rows."""
        if self._indexed is None:
            plans = []
            for changed in range(-1, len(self.join.keys)):
                parts = [key.filter(["b" if place == changed else "a"]) for place, key in enumerate(self.join.keys)]
                plans.append((yield from self.rows_read(Find(all_of([self.join.filter, *parts])))))
            served = [
                [place for place, rows in enumerate(others) if rows != first]
                for first, *others in zip(*plans, strict=False)
            ]
            self._indexed = max(served, key=len, default=[])
        return self._indexed

    def _by_one_key(self, values: Values, places: list[int]) -> Generator[Wait, None, Table | None]:
        """Search by the first key of an index alone, if that spares many queries. Returns None if it finds too much."""
        spared = len({tuple([key[1][one] for one in places[:-1]]) for key in each(values)}) - 1
        if self._needs_all_keys or spared < max(len(values) // _FEW_VALUES, 2) or len(values) > limits.JOIN_VALUES:
            return None
        if (place := (yield from self._leading_place(places))) is None:
            return None
        wanted = self.join.keys[place].filter([one[place] for one in values.values()])
        query = Find(all_of([self.join.filter, wanted]), limit=spared * QUERY_DOCUMENTS)
        table, found = Table(self._disk), count(1)

        def keep(_: int, document: Document) -> bool:
            return next(found) < query.limit and table.add(document, self.keys(document))

        self._needs_all_keys = not (yield from self.run([(0, query)], keep))
        return None if self._needs_all_keys else table

    def _leading_place(self, places: list[int]) -> Generator[Wait, None, int | None]:
        """Return the last of these places whose key an index serves without the other keys."""
        without = yield from self.rows_read(Find(self.join.filter))
        for place in reversed(places):
            sample = Find(all_of([self.join.filter, self.join.keys[place].filter(["a"])]))
            if (yield from self.rows_read(sample)) != without:
                return place
        return None

    def _places_by_variety(self, values: Values) -> Generator[Wait, None, list[int]]:
        """Return the places of the keys that a compound index serves, the one with the most different values last."""
        if len(self.join.keys) < 2 or len(values) < 2:
            return []
        places = yield from self.indexed_places()
        return sorted(places, key=lambda place: len({key[1][place] for key in each(values)}))

    def _needs_all(self, values: Values) -> Generator[Wait, None, bool]:
        is_first, self._searched = not self._searched, self._searched + len(values)
        if is_first and len(values) <= _FEW_VALUES:
            return False
        if not (yield from self.indexed_places()):
            return True
        if (
            not any(key.finds_arrays for key in self.join.keys)
            and self.join.query(values.values()).filter == self.join.filter
        ):
            return True
        if self._searched <= limits.JOIN_VALUES:
            return False
        if self._count is None:
            self._count = yield from waiting(self._collections.count(self.join.collection))
        return self._searched > self._count
