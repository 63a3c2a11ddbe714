"""Runs pipelines over lists of documents, without a store."""

from collections.abc import Iterable, Iterator, Mapping, Sequence

from zkv.core.client.steps import Steps
from zkv.documents.aggregation.stage import Document, Find, Item, Wait
from zkv.documents.query import compile_filter, compile_sort
from zkv.documents.store.layout.parallel import at_once, one_by_one


class Listed:
    """See Collections. `queries`: those that were run."""

    def __init__(self, documents: Mapping[str, list[Document]], *, is_indexed: bool = True) -> None:
        self.queries: list[tuple[str, Find]] = []
        self.documents_examined = 0
        self._documents = documents
        self._is_indexed = is_indexed

    def find(self, name: str, query: Find) -> Iterator[Item]:
        """See Collections. A Wait comes before each document."""
        self.queries.append((name, query))
        found = list(filter(compile_filter(query.filter).matches, self._documents.get(name, [])))
        if query.sort:
            found.sort(key=compile_sort(query.sort))
        for document in found[query.skip :][: query.limit or None]:
            self.documents_examined += 1
            yield Wait(at_once(list))
            yield document

    def is_random(self, name: str) -> bool:
        """See Collections."""
        return False

    def rows_read(self, name: str, query: Find) -> Steps[list[object]]:
        """See Collections."""
        return at_once(lambda: [query.filter if self._is_indexed else None])

    def run_all(self, operations: Sequence[Steps[None]]) -> Steps[object]:
        """See Collections."""
        return one_by_one(operations)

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
