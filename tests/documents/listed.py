"""Runs pipelines over lists of documents, without a store."""

from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from zkv.core.client.steps import Steps
from zkv.documents.aggregation.stage import Document, Find, Item, Wait
from zkv.documents.query import compile_filter, compile_sort
from zkv.documents.store.layout.parallel import at_once


class Listed:
    """See Collections. `queries`: those that were run."""

    def __init__(self, documents: Mapping[str, list[Document]], *, is_indexed: bool = True) -> None:
        self.queries: list[tuple[str, Find]] = []
        self._documents = documents
        self._is_indexed = is_indexed

    def find(self, name: str, query: Find) -> Iterator[Item]:
        """See Collections. A Wait comes before each document."""
        self.queries.append((name, query))
        found = list(filter(compile_filter(query.filter).matches, self._documents.get(name, [])))
        if query.sort:
            found.sort(key=compile_sort(query.sort))
        for document in found[query.skip :][: query.limit or None]:
            yield Wait(at_once(list))
            yield document

    def has_index(self, name: str, filter: Mapping[str, Any], path: str) -> Steps[bool]:
        """See Collections."""
        return at_once(lambda: self._is_indexed)

    def count(self, name: str) -> Steps[int]:
        """See Collections."""
        return at_once(lambda: len(self._documents.get(name, [])))


def results_of(items: Iterable[Item]) -> list[Document]:
    """The documents of a run. The steps of its waits have no requests."""
    found = []
    for item in items:
        if not isinstance(item, Wait):
            found.append(item)
            continue
        try:
            next(item.steps)
        except StopIteration as end:
            item.result = end.value
    return found
