"""What an application asks of a store, and the data that it uses."""

import inspect
from abc import ABC, abstractmethod
from contextlib import AsyncExitStack
from typing import Any, ClassVar, Final

WORKER_LOADS: Final = ("drain", "delay", "shop")
DOCUMENT_LOADS: Final = ("insert", "find", "page", "update")
CALLER_LOADS: Final = ("enqueue", "order", "hit", "miss", *DOCUMENT_LOADS)
LOADS: Final = (*CALLER_LOADS, *WORKER_LOADS)
STORED: Final = 2_000  # orders before a load
USERS: Final = 50
PAGE: Final = 20  # orders
TTL_S: Final = 300


def order_of(number: int) -> dict[str, Any]:
    """Return the document of an order."""
    lines = [{"item": "tea", "cents": 450}, {"item": "cup", "cents": 900}]
    return {"_id": number, "user": f"user{number % USERS}", "at": number, "state": "new", "views": 0, "lines": lines}


def text_of(user: int) -> str:
    """Return what the cache holds for a user."""
    return f"page of {user} ".ljust(500, ".")


class Driver(ABC):
    """One library on one store, for one measurement. `name` keeps its data apart from that of other measurements.

    The method of a load takes the serial number of its call. If the library `is_blocking`, each caller gets a thread.
    """

    store: ClassVar[str]
    loads: ClassVar[tuple[str, ...]] = LOADS
    is_blocking: ClassVar[bool] = False

    def __init__(self, address: str, name: str) -> None:
        self.address = address
        self.name = name
        self.rendered: list[int] = []

    async def render(self, user: int) -> str:
        """Compute a text that the cache lacks."""
        self.rendered.append(user)
        return text_of(user)

    async def analyze(self) -> None:
        """Let the store plan its queries for the present data."""
        return

    def worker(self, slots: int) -> list[str]:
        """Return the arguments of Python for a worker. Only a driver with the WORKER_LOADS has one."""
        raise NotImplementedError

    @abstractmethod
    async def open(self, stack: AsyncExitStack) -> None:
        """Connect until the stack ends."""

    @abstractmethod
    async def fill(self) -> None:
        """Store the first STORED orders, with two indexes."""

    @abstractmethod
    async def enqueue(self, number: int) -> None:
        """Add a job."""

    @abstractmethod
    async def order(self, number: int) -> None:
        """Insert an order, add its job and invalidate a cached text, in one transaction."""

    @abstractmethod
    async def cached(self, user: int) -> str:
        """Read a text from the cache, or render and store it."""

    @abstractmethod
    async def insert(self, number: int) -> None:
        """Insert an order."""

    @abstractmethod
    async def find(self, number: int) -> object:
        """Read an order by its id."""

    @abstractmethod
    async def page(self, number: int) -> object:
        """Read the newest orders of a user."""

    @abstractmethod
    async def update(self, number: int) -> None:
        """Count a view of an order."""

    @abstractmethod
    async def totals(self) -> tuple[int, int]:
        """Count the orders and their views."""

    @abstractmethod
    async def jobs(self) -> int:
        """Count the unfinished jobs."""


class CollectionDriver(Driver):
    """The loads on documents, for blocking and asyncio libraries with the methods of pymongo."""

    orders: Any

    async def fill(self) -> None:
        await result_of(self.orders.create_index([("user", 1), ("at", -1)]))
        await result_of(self.orders.create_index("state"))
        await result_of(self.orders.insert_many([order_of(number) for number in range(STORED)]))

    async def insert(self, number: int) -> None:
        await result_of(self.orders.insert_one(order_of(STORED + number)))

    async def find(self, number: int) -> object:
        return await result_of(self.orders.find_one({"_id": number % STORED}))

    async def page(self, number: int) -> object:
        cursor = self.orders.find({"user": f"user{number % USERS}"}, sort=[("at", -1)], limit=PAGE)
        return await result_of(cursor.to_list())

    async def update(self, number: int) -> None:
        await result_of(self.orders.update_one({"_id": number % STORED}, {"$inc": {"views": 1}}))

    async def totals(self) -> tuple[int, int]:
        views = [one["views"] for one in await result_of(self.orders.find({}, {"views": 1}).to_list())]
        return len(views), sum(views)


async def result_of(returned: object) -> Any:
    """Return the result of a call of a blocking or an asyncio library."""
    return await returned if inspect.isawaitable(returned) else returned
