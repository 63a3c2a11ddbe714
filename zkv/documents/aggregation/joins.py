"""Reads the documents of another collection that match given values, for `$lookup` and `$graphLookup`.

With an index, each batch of values becomes one query. Without an index, the collection is read once into a hash table.
The same happens once more values were searched than the collection has documents. If that table does not fit into
memory and there is no disk, each batch queries the collection again.
"""

from collections.abc import Callable, Collection, Container, Generator, Iterable, Iterator, Mapping
from itertools import islice
from typing import Any, Final, NamedTuple

from bson import Regex

from zkv.documents import limits
from zkv.documents.aggregation.stage import Context, Document, Find, Item, ParsedStages, Wait, waiting
from zkv.documents.expressions import compile_expression
from zkv.documents.meter import Hold, each
from zkv.documents.query import compile_filter
from zkv.documents.scalars.sizes import check_array_size
from zkv.documents.spilling.table import Table, key_bytes
from zkv.documents.store.layout.exact_bson import as_decoded
from zkv.documents.values import MISSING, lookup
from zkv.documents.values.collated import sort_key
from zkv.documents.values.order import unwrapped

Values = dict[Any, Any]  # by their sort keys
Links = Callable[[Document], Iterable[Any]]

_NULL: Final = sort_key(None)
_FEW_VALUES: Final = 8  # for no more, one scan with a filter is cheaper than a table


class JoinKey(NamedTuple):
    """The side of a join condition that belongs to the other collection.

    `keys` returns the distinct sort keys under which a document of that collection matches. A filter on `path` finds at
    least those documents. `path` is None if no filter can. If `finds_arrays` is false, the filter cannot be used to
    search for a value that is an array.
    """

    path: str | None
    keys: Callable[[Document], Collection[Any]]
    finds_arrays: bool = True


ANY_DOCUMENT: Final = JoinKey(None, lambda document: (_NULL,))  # joins all documents: each has the key null


def field_key(path: str) -> JoinKey:
    """Return the JoinKey for `foreignField`. An array there matches as a whole, and by each of its elements."""
    is_null = compile_filter({path: None}).matches  # or missing, also in one of several documents

    def keys(document: Document) -> Collection[Any]:
        found = {_NULL: None} if is_null(document) else {}
        for value in lookup(document, path):
            found[sort_key(value)] = None
            if isinstance(value, list):
                found |= dict.fromkeys(map(sort_key, each(value)))
        return tuple(found)

    return JoinKey(path, keys)


def expression_key(path: str) -> JoinKey:
    """Return the JoinKey for a field path of an expression, such as `$a.b`.

    A dotted path through an array evaluates to a new array, which no filter can search for.
    """
    value = compile_expression(path)
    return JoinKey(path[1:], lambda document: (sort_key(value(document, {})),), finds_arrays="." not in path)


def by_key(values: Collection[Any]) -> Values:
    """Return the distinct values, each under its sort key."""
    return {sort_key(value): value for value in each(values)}


def elements(document: Mapping[str, Any], path: str) -> list[Any]:
    """Return the values at a dotted path of the document, with each array replaced by its elements."""
    found: list[Any] = []
    for value in lookup(document, path):
        check_array_size("$lookup", len(found) + (len(value) if isinstance(value, list) else 1))
        found += value if isinstance(value, list) else [value]
    return found


def equal_parts(stages: ParsedStages, variables: Container[str]) -> tuple[str, str] | None:
    """Find `{$eq: ["$path", "$$variable"]}` in the `$expr` of a leading `$match`, and return (path, variable).

    The variable must be one of `variables`. A `$lookup` with such a pipeline can join on that equality instead of
    reading all documents. Returns None if there is no such condition.
    """
    conditions = stages[0][1].get("$expr", {}) if stages and stages[0][0] == "$match" else {}
    parts = conditions.get("$and", [conditions]) if isinstance(conditions, Mapping) else []
    for part in parts if isinstance(parts, list) else ():
        operands = part.get("$eq") if isinstance(part, Mapping) else None
        if not isinstance(operands, list) or not all(isinstance(operand, str) for operand in operands):
            continue
        if len(operands) != 2:
            continue
        variable, path = sorted(operands, key=lambda operand: not operand.startswith("$$"))
        name = variable.removeprefix("$$").partition(".")[0]
        if variable.startswith("$$") and name in variables and path.startswith("$") and not path.startswith("$$"):
            return path, variable
    return None


class Join(NamedTuple):
    """The plan of a join: read the documents of `collection` that match `filter`, and look them up by `key`."""

    collection: str
    filter: Mapping[str, Any]
    key: JoinKey

    def start(self, context: Context) -> "Joined":
        """Return the reader for this run of the pipeline.

        A stage inside a `$lookup` starts again for each outer document. All those starts share one reader and its
        table.
        """
        joined: Joined = context.shared.get(id(self)) or Joined(self, context)
        context.shared[id(self)] = joined
        return joined

    def query(self, values: Collection[Any]) -> Find | None:
        """Return a query that finds at least the documents with these values, or None if no filter can select them."""
        path = self.key.path
        if path is None or not (self.key.finds_arrays or not any(isinstance(one, list) for one in values)):
            return None
        plain = [None if one is MISSING else one for one in values if not _is_operator(one)]
        parts = [{path: {"$in": plain}}, *({path: {"$eq": one}} for one in values if _is_operator(one))]
        wanted: Mapping[str, Any] = as_decoded(parts[0] if len(parts) == 1 else {"$or": parts})
        return Find({"$and": [self.filter, wanted]} if self.filter else wanted)


def _is_operator(value: Any) -> bool:
    """Return whether `$in` would interpret the value as an operator or a pattern instead of comparing it."""
    if isinstance(value, Mapping):
        return next(iter(value), "").startswith("$")
    return isinstance(unwrapped(value), Regex)


class _Asked:
    """Remembers which query has searched for each key, so that no document is returned twice.

    A document with several keys can be found by several queries. It counts only for the first of them.
    """

    def __init__(self) -> None:
        self.numbers: dict[Any, int] = {}
        self.hold = Hold()

    def parts(self, values: Values) -> Iterator[tuple[int, list[Any]]]:
        """Split the values that were not searched yet into queries, and yield the number and the values of each.

        Each yielded value is recorded as searched by that query.
        """
        new = iter([key for key in each(values) if key not in self.numbers])
        while keys := list(islice(new, limits.JOIN_VALUES)):
            number = len(self.numbers)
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
        self._join = join
        self._collections = context.foreign
        self._disk = context.disk
        self._all: Table | None = None
        self._is_too_large = False
        self._is_indexed: bool | None = None
        self._count: int | None = None
        self._searched = 0

    def all_if_cheaper(self, values: Values) -> Generator[Wait, None, Table | None]:
        """Return a table of the whole collection if reading it once is cheaper than searching for these values.

        Later calls return the same table. The result is None if searching is cheaper or the collection does not fit.
        The caller then searches with `some` or `stream`.
        """
        if self._all is None and not self._is_too_large and (yield from self._needs_all(values)):
            table = Table(self._disk)
            for item in self._collections.find(self._join.collection, Find(self._join.filter)):
                if isinstance(item, Wait):
                    yield item
                elif not table.add(item, self._join.key.keys(item)):
                    self._is_too_large = True
                    return None
            self._all = table
        return self._all

    def some(
        self, values: Values, links: Links | None = None, depth: int | None = 0
    ) -> Generator[Wait, None, Table | None]:
        """Return a table with at least the documents that match the values, or None if they do not fit.

        For `$graphLookup`, `links` gives further values from each document. They are followed `depth` times, or without
        a limit if `depth` is None. If reading the whole collection becomes cheaper meanwhile, the result is the table
        of all its documents.
        """
        table, asked, level = Table(self._disk), _Asked(), 0
        while values:
            following: Values = {}
            for item in self._read(values, asked):
                if isinstance(item, Wait):
                    yield item
                    continue
                if not table.add(*item):
                    return None
                if links is not None and level != depth:
                    new = by_key(list(links(item[0])))
                    asked.hold.add(sum([key_bytes(key) for key in each(new) if key not in following]))
                    following |= new
            values, level = following, level + 1
            if values and (whole := (yield from self.all_if_cheaper(values))) is not None:
                return whole
        return table

    def stream(self, values: Values) -> Iterator[Item]:
        """Yield each document of the other collection that matches one of the values, and a `Wait` for each read.

        The documents are not stored.
        """
        return (item if isinstance(item, Wait) else item[0] for item in self._read(values, _Asked()))

    def _read(self, values: Values, asked: _Asked) -> Iterator[tuple[Document, Collection[Any]] | Wait]:
        for number, some in asked.parts(values):
            query = self._join.query(some) or Find(self._join.filter)
            for item in self._collections.find(self._join.collection, query):
                if isinstance(item, Wait):
                    yield item
                elif asked.first(keys := self._join.key.keys(item)) == number:
                    yield item, keys

    def _needs_all(self, values: Values) -> Generator[Wait, None, bool]:
        is_first, self._searched = not self._searched, self._searched + len(values)
        if is_first and len(values) <= _FEW_VALUES:
            return False
        name, path = self._join.collection, self._join.key.path
        if path is None or self._join.query(values.values()) is None:
            return True
        if self._is_indexed is None:
            self._is_indexed = yield from waiting(self._collections.has_index(name, self._join.filter, path))
        if not self._is_indexed or self._searched <= limits.JOIN_VALUES:
            return not self._is_indexed
        if self._count is None:
            self._count = yield from waiting(self._collections.count(name))
        return self._searched > self._count
