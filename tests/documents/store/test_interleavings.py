"""Concurrent writes over a network that loses and delays requests: each has one effect, and the indexes stay exact."""

import random
from typing import Any

import pytest

from tests.documents.store.shop import USERS, Shop
from zkv.core.client.request import Request
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.retryable_writes import RetryId
from zkv.errors import ZkvError

SESSIONS = 6
WRITES = 12  # of each session
USERS_COUNT = 4


class Driver:
    """A driver with one session. It repeats a write through any client until it gets an answer."""

    def __init__(self, source: random.Random, name: bytes) -> None:
        self._source = source
        self._name = name
        self._number = 0
        self._statement: dict[str, Any] = {}
        self.answers: list[dict[str, Any]] = []
        self.steps: Steps[dict[str, Any]] | None = None
        self.request: Request[Any] | None = None

    @property
    def is_finished(self) -> bool:
        return len(self.answers) == WRITES

    def begin(self, clients: list[DocumentStore], *, is_repeated: bool = False) -> None:
        """Send the next write, or the same again."""
        if not is_repeated:
            self._number += 1
            user = self._source.randrange(USERS_COUNT)
            specs: list[dict[str, Any]] = [{"_id": user}, {"place": user}, {"place": {"$gte": 0}}]
            self._statement = {"q": self._source.choice(specs), "u": {"$inc": {"visits": 1, "place": 1}}}
        retry = RetryId(self._name, self._number)
        self.steps = self._source.choice(clients).update(USERS, [self._statement], retry=retry)
        self.resume(lambda steps: next(steps))

    def resume(self, advance: Any) -> None:
        """Continue the write up to its next request, or to its answer."""
        assert self.steps is not None
        try:
            self.request = advance(self.steps)
        except StopIteration as end:
            self.request = None
            self.answers.append(end.value)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(6))
def test_each_write_has_one_effect(seed: int) -> None:
    source = random.Random(seed)
    shop = Shop()
    clients = [shop.new_client() for _ in range(3)]
    shop.run(shop.client.create_collection(USERS, is_sharded=seed % 2 == 1))
    shop.run(shop.client.create_indexes(USERS, [{"key": {"place": 1}}, {"key": {"visits": -1}}]))
    shop.insert(*({"_id": number, "place": number, "visits": 0} for number in range(USERS_COUNT)))
    drivers = [Driver(source, b"session%d" % number) for number in range(SESSIONS)]
    delayed: list[Request[Any]] = []
    for driver in drivers:
        driver.begin(clients)
    while not all(driver.is_finished for driver in drivers):
        driver = source.choice([one for one in drivers if not one.is_finished])
        _deliver(shop, source, driver, delayed, clients)
        if delayed and source.random() < 0.3:
            _ask(shop, delayed.pop(source.randrange(len(delayed))))
    for request in delayed:
        _ask(shop, request)
    effects = sum(answer["nModified"] for driver in drivers for answer in driver.answers)
    users = shop.find()
    assert sum(user["visits"] for user in users) == effects == SESSIONS * WRITES - _missed(drivers)
    for user in users:
        assert user in shop.find({"visits": user["visits"]})
        assert user in shop.find({"place": user["place"]}, hint="place_1")
    assert shop.run(shop.client.count(USERS, {"place": {"$gte": 0}})) == len(users)
    assert len([key for key in shop.memory.keys if b"/i" in key]) == 2 * len(users)


def _deliver(
    shop: Shop, source: random.Random, driver: Driver, delayed: list[Request[Any]], clients: list[DocumentStore]
) -> None:
    """Answer the driver's request, or lose the connection; then its request can arrive later."""
    request = driver.request
    assert request is not None
    chance = source.random()
    if chance < 0.15:
        if chance < 0.1:
            delayed.append(request)
        elif chance < 0.13:
            _ask(shop, request)
        assert driver.steps is not None
        driver.steps.close()
        driver.begin(clients, is_repeated=True)
    else:
        answer = _ask(shop, request)
        if isinstance(answer, ZkvError):
            driver.resume(lambda steps: steps.throw(answer))
        else:
            driver.resume(lambda steps: steps.send(answer))
    if driver.request is None and not driver.is_finished:
        driver.begin(clients)


def _ask(shop: Shop, request: Request[Any]) -> Any:
    try:
        return shop.memory.ask(request)
    except ZkvError as error:
        return error


def _missed(drivers: list[Driver]) -> int:
    """Writes that found no document: `place` changes meanwhile."""
    return sum(answer["n"] == 0 for driver in drivers for answer in driver.answers)
