"""A document store on memory, as the tests use it."""

import random
from collections.abc import Callable, Generator
from typing import Any, TypeVar

import bson
from bson import ObjectId

from tests.documents.store.memory import MemoryStore
from zkv.core.client.request import Request
from zkv.documents.environment import Environment
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.layout.collection import Namespace

T = TypeVar("T")
USERS = Namespace("shop", "users")


class Shop:
    """One store and its clients. `run` executes an operation of one of them."""

    def __init__(self) -> None:
        self.now_ms = 1_000_000_000_000
        self.memory = MemoryStore()
        self.memory.wait = self.wait
        self.random = random.Random(1)
        self.client = self.new_client()

    @property
    def memory(self) -> MemoryStore:
        """The rows. Their commit times follow `now_ms`."""
        return self._memory

    @memory.setter
    def memory(self, memory: MemoryStore) -> None:
        self._memory, memory.times.wall_ms = memory, lambda: self.now_ms

    def new_client(self) -> DocumentStore:
        """A client that knows nothing yet, as after a change of the gateway."""
        return DocumentStore(self.environment, runs_together=True)

    def environment(self) -> Environment:
        """The time and the random numbers of all clients."""
        return Environment(self.now_ms, ObjectId, self.random.random)

    def wait(self, seconds: float) -> None:
        """Let time pass."""
        self.now_ms += round(seconds * 1_000)

    def run(self, steps: Generator[Request[Any], Any, T]) -> T:
        """Execute an operation."""
        return self.memory.run(steps)

    def insert(self, *documents: dict[str, Any], **options: Any) -> dict[str, Any]:
        """Insert users."""
        return self.run(self.client.insert(USERS, documents, **options))

    def find(self, filter: dict[str, Any] | None = None, *, batch: int = 100, **options: Any) -> list[dict[str, Any]]:
        """All users that match, read in batches."""

        def steps() -> Generator[Request[Any], Any, list[bytes]]:
            cursor = yield from self.client.find(USERS, filter=filter or {}, **options)
            found: list[bytes] = []
            while not cursor.is_exhausted:
                found += yield from cursor.next_batch(batch)
            return found

        return [bson.decode(content) for content in self.run(steps())]

    def requests_of(self, call: Callable[[], object]) -> int:
        """How many requests a call needs."""
        before = self.memory.requests
        call()
        return self.memory.requests - before


def shop_with(documents: list[dict[str, Any]], *keys: dict[str, int], **options: Any) -> Shop:
    """A shop whose users are these documents, with an index for each of the keys."""
    shop = Shop()
    shop.run(shop.client.create_indexes(USERS, [{"key": key, **options} for key in keys]))
    shop.insert(*documents)
    return shop


def ids_of(found: list[dict[str, Any]]) -> list[Any]:
    """The `_id` of each document."""
    return [one["_id"] for one in found]
