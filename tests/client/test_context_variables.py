"""A model's code sees the variables and the thread of its own call, also while calls share a commit or a greenlet."""

import asyncio
import decimal
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextvars import ContextVar
from decimal import Decimal
from functools import partial
from threading import Semaphore, local
from types import SimpleNamespace
from typing import Annotated, Any

import pytest
from pydantic import AfterValidator, BaseModel, BeforeValidator, Field, model_validator

import zkv
from tests.documents.store.shop import USERS, Shop
from zkv.client.documents.blocking import Scope
from zkv.client.documents.thread_metering import ThreadMeter
from zkv.documents.meter import CURRENT


class Role:
    """A context variable and a `threading.local`, which must agree. Tasks set only the first."""

    def __init__(self) -> None:
        self._variable, self._thread = ContextVar("role", default="nobody"), local()

    def set(self, role: str, *, of_thread: bool = True) -> None:
        self._variable.set(role)
        if of_thread:
            self._thread.role = role

    def get(self) -> str:
        role = self._variable.get()
        return role if getattr(self._thread, "role", role) == role else "another thread's"


ROLE, BLOCK = Role(), ThreadMeter.block
ROLES = ["clerk", "manager", "manager", "clerk"] * 4
Call = Callable[[Any, int], Any]  # gets a collection, and the number of its caller


def within_limit(discount: int) -> int:
    if discount > 10 and ROLE.get() == "intern":
        raise zkv.InvalidRequest("interns give no discounts")
    if discount > 10 and ROLE.get() != "manager":
        raise ValueError("the discount is above your limit")
    return discount


def ranked(rank: Any) -> Any:
    """Older documents have the name of the role for which they come first."""
    return int(rank != ROLE.get()) if isinstance(rank, str) else rank


class Order(BaseModel):
    id: int
    state: str = "open"
    count: int = 0
    discount: Annotated[int, AfterValidator(within_limit)] = 0
    rank: Annotated[int, BeforeValidator(ranked)] = 1
    author: str = Field(default_factory=ROLE.get)


def outcome(call: Callable[[], Any]) -> Any:
    try:
        return call()
    except zkv.ZkvError as error:
        return error


def in_threads(orders: Any, call: Call, roles: list[str]) -> list[Any]:
    def one(number: int) -> Any:
        ROLE.set(roles[number])
        return outcome(partial(call, orders, number))

    with ThreadPoolExecutor(len(roles)) as pool:
        return list(pool.map(one, range(len(roles))))


async def in_tasks(orders: Any, call: Call, roles: list[str]) -> list[Any]:
    async def one(number: int) -> Any:
        ROLE.set(roles[number], of_thread=False)
        return await call(orders, number)

    return await asyncio.gather(*map(one, range(len(roles))), return_exceptions=True)


class Callers:
    """Runs one call for each role on memory. The callers take turns at each request, so each run is the same."""

    def __init__(self, is_async: bool) -> None:
        self.shop, self._is_async = Shop(), is_async
        self._thread, self._paused = local(), Semaphore(0)
        self._blocked: dict[Semaphore, Any] = {}
        self.raw = self._database().users

    def __call__(self, call: Call, roles: list[str] = ROLES, model: Any = Order, **options: Any) -> list[Any]:
        """Return the result or error of each caller. `commits` then has the number of their atomic writes."""
        orders = self._database().collection("users", model, **options)
        orders.ensure_indexes()
        before = len(self.shop.memory.writes)
        if self._is_async:
            base = zkv.AsyncDatabase(Scope(self._ask_async, lambda: self.shop.client), "shop")
            results = asyncio.run(in_tasks(base.collection("users", model, **options), call, roles))
        else:
            results = self._in_turns([partial(call, orders, number) for number in range(len(roles))], roles)
        self.commits = len(self.shop.memory.writes) - before
        return results

    def pass_turn(self, *_: object) -> None:
        if hasattr(self._thread, "turn"):
            self._paused.release()
            self._thread.turn.acquire()

    def block(self, *_: object) -> bool:
        """Pass the turn, but run what other callers ask of this thread meanwhile."""
        turn, meter = self._thread.turn, CURRENT.get()
        self._blocked[turn] = meter
        self._paused.release()
        while not turn.acquire(blocking=False):
            BLOCK(meter, 60)
        return True

    def _in_turns(self, calls: list[Any], roles: list[str]) -> list[Any]:
        def one(call: Any, role: str, turn: Semaphore) -> Any:
            self._thread.turn = turn
            turn.acquire()
            ROLE.set(role)
            try:
                return outcome(call)
            finally:
                turns.remove(turn)
                self._paused.release()

        turns = [Semaphore(0) for _ in calls]
        with ThreadPoolExecutor(len(calls)) as pool:
            results = pool.map(one, calls, roles, turns.copy())
            while turns:
                for turn in turns.copy():
                    meter = self._blocked.pop(turn, None)
                    turn.release()
                    if meter is not None:
                        meter.wake()
                    self._paused.acquire()
        return list(results)

    def _database(self) -> zkv.Database:
        return zkv.Database(Scope(self._ask, lambda: self.shop.client), "shop")

    def _ask(self, request: Any, timeout_s: object = None) -> Any:
        self.pass_turn()
        future: Any = Future()
        future.set_result(self.shop.memory.ask(request))
        future.error = lambda: None
        return future

    async def _ask_async(self, request: Any, timeout_s: object = None) -> Any:
        await asyncio.sleep(0)
        return self.shop.memory.ask(request)


@pytest.fixture(params=[False, True], ids=["threads", "tasks"])
def callers(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Callers:
    callers = Callers(request.param)
    monkeypatch.setattr("zkv.documents.limits.SLICE_S", 1_000)
    monkeypatch.setattr("zkv.documents.store.writing.shared_commits._PAUSES_MAX", 10_000)
    monkeypatch.setattr("zkv.client.runners.time", SimpleNamespace(sleep=callers.pass_turn))
    monkeypatch.setattr(ThreadMeter, "block", callers.block)
    monkeypatch.setattr("zkv.client.documents.thread_metering._TAKEN_WITHIN_S", 1)
    return callers


def stored(count: int = len(ROLES), **fields: Any) -> list[dict[str, Any]]:
    usual = {"state": "open", "count": 0, "discount": 0, "rank": 1, "author": "nobody"}
    return [{"_id": id} | usual | fields for id in range(count)]


def discounted(id: int) -> Order:
    return Order.model_construct(id=id, state="sold", discount=40)


OPEN = {"state": "open", "count": 0}
SELL = {"$set": {"state": "sold", "discount": 40}}
WRITES: dict[str, Call] = {
    "insert_one": lambda orders, n: orders.insert_one(discounted(100 + n)),
    "insert_many": lambda orders, n: orders.insert_many([discounted(100 + n)]),
    "replace_one": lambda orders, n: orders.replace_one({"id": n}, discounted(n)),
    "update_one": lambda orders, n: orders.update_one(OPEN, SELL),
    "update_many": lambda orders, n: orders.update_many({"id": {"$in": [n]}}, SELL),
    "find_one_and_update": lambda orders, n: orders.find_one_and_update(OPEN, SELL, sort={"id": 1}),
    "upsert": lambda orders, n: orders.update_one({"id": 100 + n}, SELL, upsert=True),
}
DELETES = ("delete_one", "delete_many", "find_one_and_delete")


def require_only_managers_sold(results: list[Any], raw: Any) -> None:
    assert [isinstance(one, zkv.DocumentError | zkv.CodecError) for one in results] == [r == "clerk" for r in ROLES]
    assert raw.count_documents({"discount": 40}) == ROLES.count("manager")


@pytest.mark.parametrize("is_placed", [False, True])
@pytest.mark.parametrize("method", WRITES)
def test_each_write_is_validated_for_its_own_caller(callers: Callers, method: str, is_placed: bool) -> None:
    if is_placed:
        callers.shop.run(callers.shop.client.shard_collection(USERS, {"count": 1}))
    callers.raw.insert_many(stored())
    require_only_managers_sold(callers(WRITES[method]), callers.raw)


@pytest.mark.parametrize("method", DELETES)
@pytest.mark.parametrize("role", ["clerk", "manager"])
def test_each_delete_sees_older_documents_as_its_own_caller(callers: Callers, method: str, role: str) -> None:
    callers.raw.insert_many(stored(6, rank=role))
    results = callers(lambda orders, n: getattr(orders, method)({"rank": 0}))
    counts = [getattr(one, "deleted_count", isinstance(one, Order)) for one in results]
    assert sum(counts) == sum(count for count, own in zip(counts, ROLES, strict=True) if own == role) == 6


@pytest.mark.cluster
@pytest.mark.slow
@pytest.mark.parametrize("is_async", [False, True])
def test_each_method_of_an_app(zkv_client: zkv.Client, is_async: bool) -> None:
    async def of_async_app(name: str, call: Call) -> list[Any]:
        app = zkv.AsyncApp("shop")
        try:
            return await in_tasks(app.collection(name, Order), call, ROLES)
        finally:
            await app.client.close()

    def run(name: str, call: Call, **fields: Any) -> list[Any]:
        app.collection(name).insert_many(stored(**fields))
        return (
            asyncio.run(of_async_app(name, call)) if is_async else in_threads(app.collection(name, Order), call, ROLES)
        )

    app = zkv_client.app("shop")
    for name, call in WRITES.items():
        require_only_managers_sold(run(name, call), app.collection(name))
    for name in DELETES:
        results = run(name, lambda orders, n, name=name: getattr(orders, name)({"rank": 0}), rank="manager")
        counts = [getattr(one, "deleted_count", isinstance(one, Order)) for one in results]
        assert {role for role, count in zip(ROLES, counts, strict=True) if count} == {"manager"}


def test_factory_of_an_upsert_sees_its_caller(callers: Callers) -> None:
    callers(lambda orders, n: orders.update_one({"id": n}, {"$inc": {"count": 1}}, upsert=True))
    assert [one["author"] for one in callers.raw.find(sort={"_id": 1})] == ROLES


def test_sort_sees_older_documents_as_its_own_caller(callers: Callers) -> None:
    callers.raw.insert_many([one | {"rank": role} for one, role in zip(stored(), sorted(ROLES), strict=True)])
    found = callers(lambda orders, n: orders.find_one_and_delete({}, sort={"rank": 1}))
    assert [sorted(ROLES)[one.id] for one in found] == ROLES


def test_any_error_of_a_validator_reaches_only_its_own_caller(callers: Callers) -> None:
    callers.raw.insert_many(stored())
    roles = ["manager", "manager", "intern", "manager"]
    results = callers(WRITES["update_one"], roles)
    assert [isinstance(one, zkv.InvalidRequest) for one in results] == [role == "intern" for role in roles]
    assert callers.raw.count_documents({"discount": 40}) == 3


@pytest.mark.parametrize(("role", "error"), [("manager", zkv.DocumentError), ("intern", zkv.InvalidRequest)])
def test_search_for_a_duplicate_reads_as_the_caller_of_its_write(callers: Callers, role: str, error: type) -> None:
    class Ticket(BaseModel):
        id: int
        discount: Annotated[int, AfterValidator(within_limit)]

    callers(lambda tickets, _: tickets.insert_one(Ticket(id=0, discount=0)), ["clerk"], Ticket)
    callers.raw.insert_one({"_id": "07", "discount": 40})
    results = callers(
        lambda tickets, n: tickets.insert_one(Ticket(id=n + 5, discount=0)), ["clerk", "clerk", role], Ticket
    )
    assert [isinstance(one, zkv.ZkvError) for one in results] == [False, False, True]
    assert isinstance(results[2], error)
    assert role != "manager" or results[2].code == 11000


def test_validator_rounds_as_its_caller(callers: Callers) -> None:
    class Invoice(BaseModel):
        id: int
        tax: Annotated[Decimal, AfterValidator(lambda tax: tax.quantize(Decimal("0.1")))]

    def find(invoices: Any, number: int) -> Any:
        decimal.setcontext(decimal.Context(rounding=decimal.ROUND_UP if number else decimal.ROUND_DOWN))
        return invoices.find_one({})

    callers.raw.insert_one({"_id": 0, "tax": "0.15"})
    assert [str(one.tax) for one in callers(find, ["clerk"] * 2, Invoice)] == ["0.1", "0.2"]


@pytest.mark.parametrize("filter", [{"id": 0}, {"state": "open"}, {"rank": 1}])
def test_callers_with_different_variables_share_commits(callers: Callers, filter: dict[str, Any]) -> None:
    callers.raw.insert_many(stored(1, rank="older"))
    callers(lambda orders, n: orders.update_one(filter, {"$inc": {"count": 1}}), [str(n) for n in range(32)])
    assert (callers.raw.find_one()["count"], callers.commits) == (32, 2)


@pytest.mark.parametrize("lacking", ["count", "state"])
def test_sorted_claims_share_commits_if_documents_lack_a_constant_default(callers: Callers, lacking: str) -> None:
    callers.raw.insert_many([one | {"count": one["_id"] % 3 - 1} for one in stored(40)])
    callers.raw.update_many({"count": 0}, {"$unset": {lacking: 1}})

    def claim(orders: Any, _: int) -> Any:
        return orders.find_one_and_update({"state": "open"}, {"$set": {"state": "sold"}}, sort={"count": 1})

    found = callers(claim, [str(n) for n in range(32)])
    assert (sorted(one.count for one in found), callers.commits) == ([-1] * 14 + [0] * 13 + [1] * 5, 2)


def test_sort_sees_a_default_as_the_hook_of_its_own_caller_sets_it(callers: Callers) -> None:
    class Ranked(BaseModel):
        id: int
        author: str
        rank: int = 1

        @model_validator(mode="after")
        def own_first(self) -> "Ranked":
            self.rank = ranked(self.author)
            return self

    callers.raw.insert_many([{"_id": id, "author": role} for id, role in enumerate(sorted(ROLES))])
    found = callers(lambda orders, n: orders.find_one_and_delete({}, sort={"rank": 1}), model=Ranked)
    assert [one.author for one in found] == ROLES
