"""The cursors of `search`, for dicts and for models. `zkv.documents.search` decides what matches, and the order."""

from collections.abc import AsyncIterator, Callable, Generator, Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Any, Final, Self

from zkv.client.documents.excerpt_fields import ExcerptFields
from zkv.client.shared_methods import twin_of
from zkv.core.client.steps import Steps
from zkv.documents.errors import Code, DocumentError
from zkv.documents.meter import each
from zkv.documents.methods import (
    CollectionMethods,
    CursorReader,
    Projection,
    QueryBuilder,
    SortSpec,
    Spec,
    _fields_of,
    _require_fields,
)
from zkv.documents.python_types import DEFAULT_TYPES, PythonTypes
from zkv.documents.search.excerpts import ExcerptPiece
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.queries.cursors import Cursor
from zkv.documents.store.reading.paging import Page
from zkv.documents.text.search import BY_SCORE, search_filter

# Takes a caller's filter and sort. Returns the methods that run the query, and the two with stored names and values.
Prepare = Callable[[Spec, SortSpec], Steps[tuple[CollectionMethods, Spec, SortSpec]]]
_SCORE: Final = "zkv: the score of a search"  # the field that has the score until `Search.result` removes it
_NO_INDEX: Final = (
    '`search` needs a text index, and the collection has none that is ready; call `create_index([(FIELD, "text")])`, '
    'or declare `zkv.Index([(FIELD, "text")])` and run `zkv migrate` or `ensure_indexes()`'
)


@dataclass(frozen=True)
class Search:
    """The steps of one search. `read` makes a result of a document, and `check_field` refuses a path that none has.

    Each of `additions` makes a pair of what is there so far, and the excerpts or, for None, the score.
    """

    prepare: Prepare
    filter: Spec
    read: Callable[[Document], Any]
    projection: Projection = None
    types: PythonTypes = DEFAULT_TYPES
    check_field: Callable[[str], object] = str
    additions: tuple[ExcerptFields | None, ...] = ()

    def find(self, *, sort: SortSpec, **options: Any) -> Steps[Cursor]:
        """Begin the query. The `options` are those of `CollectionMethods.find`."""
        methods, filter, order = yield from self.prepare(self.filter, sort)
        cursor = yield from methods.find(filter, self._fields(), order, **options)
        yield from self._prepare_excerpts(methods)
        return cursor

    def page(self, *, sort: SortSpec, **options: Any) -> Steps[Page[Any]]:
        """Return one page of results."""
        methods, filter, order = yield from self.prepare(self.filter, sort)
        page = yield from methods.page(filter, self._fields(), sort=order, **options)
        yield from self._prepare_excerpts(methods)
        return Page(list(map(self.result, each(page.items))), page.next)

    def count(self, *, sort: SortSpec, **options: Any) -> Steps[int]:
        """Return the number of results."""
        methods, filter, _ = yield from self.prepare(self.filter, sort)
        return (yield from methods.count_documents(filter, **options))

    def result(self, document: Document) -> Any:
        """Return what the caller gets for a document of `find`."""
        if not self.additions:
            return self.read(document)
        score = document.pop(_SCORE, None)
        plain = result = self.read(document)
        for excerpts in self.additions:
            result = result, score if excerpts is None else excerpts.of(plain, document)
        return result

    def _prepare_excerpts(self, methods: CollectionMethods) -> Steps[None]:
        for excerpts in filter(None, self.additions):
            yield from excerpts.use_index_of(methods)

    def _fields(self) -> Projection:
        if None not in self.additions:
            return self.projection
        return {**_require_fields("projection", _fields_of(self.projection)), _SCORE: {"$meta": "textScore"}}


def with_text(text: str, filter: Spec | None) -> Spec:
    """Return the filter for the arguments of `search`. Raises DocumentError."""
    conditions = {} if filter is None else _require_fields("filter", filter)
    if "$text" in conditions:
        raise DocumentError("the filter of `search` cannot have `$text`; put its words into the text, or use `find`")
    return {**conditions, **search_filter(text)}


def of_dicts(methods: CollectionMethods, types: PythonTypes, filter: Spec, projection: Projection) -> Search:
    """Return the search of a collection without a model."""

    def prepare(filter: Spec, sort: SortSpec) -> "Steps[tuple[CollectionMethods, Spec, SortSpec]]":
        yield from ()
        return methods, filter, sort

    return Search(prepare, filter, lambda document: document, projection, types)


def _naming_the_cure[T](steps: Steps[T]) -> Steps[T]:
    """Run the steps. The error for a missing index has MongoDB's text, which is about `$text` and has no advice."""
    try:
        return (yield from steps)
    except DocumentError as error:
        if error.code != Code.IndexNotFound:
            raise
        raise DocumentError(_NO_INDEX, error.code) from None


class _SearchCursor(QueryBuilder):
    """The base of SearchResults and AsyncSearchResults. `run` runs steps as the client does."""

    def __init__(self, run: Callable[[Steps[Any]], Any], search: Search, options: Mapping[str, Any]) -> None:
        super().__init__(search.find, (), {"sort": BY_SCORE, "collation": None, **options})
        self._run_steps, self._search = run, search
        self._reader = CursorReader(self._query.begin, search.types)

    def _run(self, steps: Steps[Any]) -> Any:
        return self._run_steps(_naming_the_cure(steps))

    def _adding(self, addition: ExcerptFields | None) -> tuple[Callable[[Steps[Any]], Any], Search, Mapping[str, Any]]:
        additions = tuple(dict.fromkeys((*self._search.additions, addition)))
        return self._run_steps, replace(self._search, additions=additions), self._query._options

    def _excerpts(self, fields: tuple[str, ...], length: int) -> ExcerptFields:
        excerpts = ExcerptFields(self._search.filter["$text"]["$search"], fields, length)
        for field in fields:
            self._search.check_field(field)
        return excerpts


class SearchResults[T](_SearchCursor):
    """The cursor of `search`. The best come first, unless `sort` sets another order before the first result is read."""

    def page(self, size: int, *, after: str | None = None) -> Page[T]:
        """Return one page of results and the token for the next, as `FoundDocuments.page` does."""
        page: Page[T] = self._run(self._query.page(self._search.page, size, after))
        return page

    def with_scores(self) -> "SearchResults[tuple[T, float]]":
        """Return a new cursor for this search, whose results are pairs (result, score). A higher score is better."""
        return SearchResults(*self._adding(None))

    def with_excerpts(
        self, *fields: str, length: int = 160
    ) -> "SearchResults[tuple[T, dict[str, list[ExcerptPiece]]]]":
        """Return a new cursor for this search, whose results are pairs (result, excerpt of each field by its name).

        An excerpt has up to `length` characters around the most typed words, and a piece `…` where it cuts the text.
        A field can be a path, also through lists. If the result has no text there, the excerpt is empty.
        """
        return SearchResults(*self._adding(self._excerpts(fields, length)))

    def count(self) -> int:
        """Return the number of results, after `skip` and up to `limit`. The cursor keeps its place."""
        count: int = self._run(self._search.count(**self._query._options))
        return count

    def to_list(self) -> list[T]:
        """Return all results that were not returned yet."""
        return list(self)

    def explain(self) -> dict[str, Any]:
        """Explain the search as `DocumentCursor.explain` does. The result has the stored names and values."""
        explanation: Document = self._run(self._reader.explain())
        return explanation

    def close(self) -> None:
        """End the iteration, and drop the results that were not returned yet."""
        self._reader.close()

    def __iter__(self) -> Iterator[T]:
        return self

    def __next__(self) -> T:
        while (steps := self._reader.next_read()) is not None:
            with self._reader:
                self._run(steps)
        if (document := self._reader.take()) is None:
            raise StopIteration
        result: T = self._search.result(document)
        return result


@twin_of(SearchResults)
class AsyncSearchResults[T](_SearchCursor):
    """SearchResults for asyncio. `await cursor` begins the search, and returns the cursor."""

    async def page(self, size: int, *, after: str | None = None) -> Page[T]:
        page: Page[T] = await self._run(self._query.page(self._search.page, size, after))
        return page

    def with_scores(self) -> "AsyncSearchResults[tuple[T, float]]":
        return AsyncSearchResults(*self._adding(None))

    def with_excerpts(
        self, *fields: str, length: int = 160
    ) -> "AsyncSearchResults[tuple[T, dict[str, list[ExcerptPiece]]]]":
        return AsyncSearchResults(*self._adding(self._excerpts(fields, length)))

    async def count(self) -> int:
        count: int = await self._run(self._search.count(**self._query._options))
        return count

    async def to_list(self) -> list[T]:
        return [result async for result in self]

    async def explain(self) -> dict[str, Any]:
        explanation: Document = await self._run(self._reader.explain())
        return explanation

    async def close(self) -> None:
        self._reader.close()

    aclose = close  # for `contextlib.aclosing`

    def __await__(self) -> Generator[Any, None, Self]:
        yield from self._run(self._reader.open()).__await__()
        return self

    def __aiter__(self) -> AsyncIterator[T]:
        return self

    async def __anext__(self) -> T:
        while (steps := self._reader.next_read()) is not None:
            with self._reader:
                await self._run(steps)
        if (document := self._reader.take()) is None:
            raise StopAsyncIteration
        result: T = self._search.result(document)
        return result
