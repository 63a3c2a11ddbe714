"""Equivalent spellings of a query have the same result, and read about as many rows as each other and as mongod."""

from collections.abc import Callable, Iterator
from contextlib import closing
from functools import partial
from random import Random
from typing import Any

import pytest

from tests.differential import real_servers
from tests.differential.mongo_servers import Client, OnPorts, in_memory
from tests.differential.spellings import BOOKS, INDEXES, SHELVES, Case, Document, draw_join, draw_read, draw_write
from tests.documents.store.memory import MemoryStore
from zkv.core.client.request import READ, SCAN, KeyRequest

Draw = Callable[[Random], Case]

FACTOR = 3
FEW_ROWS = 20  # less work counts as this much, because each command also reads the catalogue and the index row


class CountingStore(MemoryStore):
    """Counts the rows that it returns, so that the test does not rely on the statistics of the planner."""

    rows_read = 0

    def on_rows(self, request: Any) -> Any:
        if isinstance(request, KeyRequest) and request.kind == READ:
            self.rows_read += len(request.items)
        elif isinstance(request, KeyRequest) and request.kind == SCAN:
            self.rows_read += len(self.page(request.items[0]).rows)
        return super().on_rows(request)


class Library:
    """A server with the books. `rows_read` returns how many documents and index entries it has read so far."""

    def __init__(self, client: Client, rows_read: Callable[[], int]) -> None:
        self._client, self._rows_read = client, rows_read
        for command in (
            {"createIndexes": "books", "indexes": [{"key": key, "name": "_".join(key)} for key in INDEXES]},
            {"insert": "books", "documents": BOOKS},
            {"insert": "shelves", "documents": SHELVES},
            {"create": "view", "viewOn": "books", "pipeline": [{"$match": {"$expr": {"$ne": ["$kind", -1]}}}]},
        ):
            assert client.ask(command)["ok"]

    def work(self, command: Document, expected: object) -> int:
        """Check the result of a command, and return the rows that it has read."""
        before = self._rows_read()
        reply = self._client.read_all(command)
        assert reply["ok"], (reply, command)
        assert "writeErrors" not in reply, command
        result = sorted(reply["found"], key=lambda one: one["_id"]) if "found" in reply else reply["n"]
        assert result == expected, command
        return max(self._rows_read() - before, FEW_ROWS)


@pytest.fixture
def ours() -> Iterator[Library]:
    rows = CountingStore()
    with in_memory(rows=rows) as server, closing(server.link()) as link:
        yield Library(Client(link, "library"), lambda: rows.rows_read)


@pytest.fixture(scope="module")
def mongod() -> Iterator[Library]:
    if real_servers.find("mongod") is None:
        pytest.skip(real_servers.missing("mongod"))
    with real_servers.mongod() as port, closing(OnPorts(port).link()) as link:
        client = Client(link, "library")

        def rows_read() -> int:
            counts = client.ask({"serverStatus": 1})["metrics"]["queryExecutor"]
            return counts["scanned"] + counts["scannedObjects"]

        yield Library(client, rows_read)


@pytest.mark.parametrize("draw", [draw_read, draw_write, draw_join])
@pytest.mark.parametrize("seeds", [range(6), pytest.param(range(6, 150), marks=pytest.mark.slow)], ids=["few", "many"])
def test_spellings_read_about_the_same_rows(ours: Library, draw: Draw, seeds: range) -> None:
    for seed in seeds:
        commands, expected = draw(Random(seed))
        work = [ours.work(command, expected) for command in commands]
        assert max(work) <= FACTOR * min(work), f"seed {seed}: {work}, most by {commands[work.index(max(work))]}"
        assert min(work) < len(BOOKS), f"seed {seed}: no spelling uses an index"


@pytest.mark.release
@pytest.mark.parametrize("draw", [draw_read, draw_write, partial(draw_join, limits=(100,))])
def test_no_spelling_reads_much_more_than_on_mongod(ours: Library, mongod: Library, draw: Draw) -> None:
    """No join reaches its limit here. mongod would stop at that document, while zkv reads whole pages."""
    for seed in range(100):
        commands, expected = draw(Random(seed))
        for command in commands:
            ours.work(command, expected)  # the first query of a shape also probes the plans that lose
            assert ours.work(command, expected) <= FACTOR * mongod.work(command, expected), f"seed {seed}: {command}"
