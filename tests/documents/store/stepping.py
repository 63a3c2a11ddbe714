"""Operations that stop between their requests, and checks of all rows of a store."""

from collections.abc import Callable, Iterator
from itertools import count
from typing import Any

import bson
import pytest

from tests.documents.store.shop import Shop
from zkv.documents.errors import DocumentError
from zkv.documents.store.indexes.entries import entries_of
from zkv.documents.store.indexes.unique_keys import entry_key
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.id_field import encoded_id
from zkv.documents.store.layout.keys import (
    CATALOGUE_DROPPED,
    CATALOGUE_FAILURES,
    CATALOGUE_FORMER,
    CATALOGUE_LEASES,
    CATALOGUE_SUCCESSION,
    CATALOGUE_UUIDS,
    NOTES,
    RENAMED,
    kind_of,
    name_key,
)
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.queries.cursors import Cursor
from zkv.errors import ZkvError

SIZES = ("PAGE_ROWS", "FIRST_PAGE_ROWS", "BUILD_PAGE_ROWS", "MODIFY_PAGE_ROWS", "GARBAGE_PAGE_ROWS", "DROP_REQUESTS")


@pytest.fixture
def tiny_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in SIZES:
        monkeypatch.setattr(limits, name, 2)


class Running:
    """An operation. `outcome`: its result, or the code of its DocumentError."""

    def __init__(self, shop: Shop, steps: Steps[Any]) -> None:
        self.is_done = False
        self.outcome: Any = None
        self._shop = shop
        self._steps = steps
        self._answer: Any = None

    def advance(self, requests: int) -> "Running":
        """Send so many further requests. The operation has not seen the answer to the last one yet."""
        for _ in range(requests):
            try:
                is_error = isinstance(self._answer, ZkvError)
                request = self._steps.throw(self._answer) if is_error else self._steps.send(self._answer)
            except (StopIteration, DocumentError) as end:
                self.is_done, self.outcome = True, end.code if isinstance(end, DocumentError) else end.value
                break
            try:
                self._answer = self._shop.memory.ask(request)
            except ZkvError as error:
                self._answer = error
        return self

    def finish(self) -> Any:
        """Run to the end, and return the outcome."""
        if not self.is_done:
            self.advance(100_000)
        assert self.is_done
        return self.outcome


def at_each_step(
    make: Callable[[], Shop], begin: Callable[[Shop], Steps[Any]], stride: int = 1
) -> Iterator[tuple[Shop, Running]]:
    """New stores, in which the operation has stopped after one request, after two, and so on."""
    for requests in count(1, stride):
        shop = make()
        running = Running(shop, begin(shop)).advance(requests)
        if running.is_done:
            assert requests > 1
            return
        yield shop, running


def run_interrupted(shop: Shop, call: Callable[[], object], answers: int, other: Callable[[], object]) -> bool:
    """Run a blocking call, and all of `other` before the call sees that many answers. False: it needed fewer."""
    ask, asked = shop.memory.ask, count(1)

    def interrupted(request: Any) -> Any:
        try:
            return ask(request)
        finally:
            if next(asked) == answers:
                expire_leases(shop)
                other()

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(shop.memory, "ask", interrupted)
        call()
    return next(asked) > answers


def all_of(found: Steps[Cursor], batch: int = 100) -> Steps[list[dict[str, Any]]]:
    """The documents of a cursor."""
    return (yield from rest_of((yield from found), batch))


def rest_of(cursor: Cursor, batch: int = 100) -> Steps[list[dict[str, Any]]]:
    """The documents that a cursor has not returned yet."""
    contents: list[bytes] = []
    while not cursor.is_exhausted:
        contents += yield from cursor.next_batch(batch)
    return [bson.decode(content) for content in contents]


def expire_leases(shop: Shop) -> None:
    """Let the time of all leases pass."""
    for key in [key for key in shop.memory.keys if key.startswith((CATALOGUE_LEASES, CATALOGUE_FAILURES))]:
        assert shop.memory.ttls[key]
        shop.memory.store(key, None)


def keep_house(shop: Shop) -> None:
    """One round of housekeeping by a new client."""
    client = shop.new_client()
    shop.run(client.finish_builds())
    shop.run(client.collect_garbage())


def checked_content(shop: Shop) -> dict[str, tuple[list[str], list[dict[str, Any]]]]:
    """The index names and the documents of each collection. Asserts that the table has exactly the rows of these."""
    client, expected, content = shop.new_client(), set(), {}
    catalogue = client._state.catalogue
    for listed in shop.run(catalogue.all_names()):
        namespace: Namespace = listed.namespace
        collection = shop.run(catalogue.current(namespace))
        assert all(index.is_ready for index in collection.indexes)
        documents = sorted(shop.run(all_of(client.find(namespace))), key=lambda one: one["_id"])
        content[namespace.collection] = [index.name for index in collection.indexes], documents
        expected |= {name_key(*namespace), *(prefix + b"c" for prefix in collection.prefixes)}
        expected |= {prefix + kind for prefix in collection.prefixes for kind in (b"e", b"n")} & set(shop.memory.keys)
        for document in documents:
            encoded = encoded_id(document["_id"])
            bucket = collection.bucket(encoded)
            expected.add(collection.prefixes[bucket] + b"d" + encoded)
            expected |= {
                entry_key(collection, bucket, index, values, encoded)
                for index in collection.indexes
                for values in entries_of(index, document).values
            }
    of_catalogue = (CATALOGUE_DROPPED, CATALOGUE_FAILURES, CATALOGUE_FORMER, CATALOGUE_SUCCESSION, CATALOGUE_UUIDS)
    expiring = {key for key in shop.memory.ttls if key.startswith(of_catalogue) or kind_of(key) in (NOTES, RENAMED)}
    assert set(shop.memory.keys) - expiring == expected
    return content


def restore(shop: Shop, rows: dict[bytes, tuple[int, bytes]]) -> None:
    """Replace all rows by these, with new versions. A restore leaves out the notes for change streams."""
    for key in list(shop.memory.keys):
        shop.memory.store(key, None)
    for key, (_, value) in sorted(rows.items()):
        if kind_of(key) != NOTES:
            shop.memory.version += 1
            shop.memory.store(key, (shop.memory.version, value))
