"""The loads of the benchmark, and the process that sends one of them."""

import asyncio
import itertools
import random
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Final, NamedTuple

import msgspec

import zkv
from zkv.lab.bench import worker
from zkv.lab.bench.clients import in_tasks, pin_to_one_processor
from zkv.lab.bench.plan import Plan, Workload

TABLE: Final = "rows"  # a hash table, which is created when all nodes are up
KEYS: Final = 50_000
VALUE: Final = b"x" * 100
TIMEOUT_S: Final = 30
_CALLERS: Final = 48  # of each process
_LONE_CALLERS: Final = 12
_TENANTS: Final = 5_000

Call = Callable[[], Awaitable[object]]


class Load(NamedTuple):
    """What one operation of a load is, and which table it uses."""

    title: str
    table: str = TABLE
    has_one_leader: bool = False


LOADS: Final = {
    "put": Load("put, uniform keys"),
    "put_lone": Load("put, a client for each caller"),
    "get": Load("get, uniform keys"),
    "zipf_put": Load("put, Zipfian keys"),
    "zipf_get": Load("get, Zipfian keys"),
    "hot_put": Load("put, one hot key", has_one_leader=True),
    "ascending": Load("put, ascending keys", "series", has_one_leader=True),
    "queue": Load("job added to one queue", "documents", has_one_leader=True),
    "app": Load("order of one app", "documents", has_one_leader=True),
    "app_parts": Load("order, an app for each node", "documents"),
    "sharded": Load("insert, sharded collection", "documents"),
    "redis_pipeline": Load("pipeline of ten Redis SETs", "redis-0"),
    "redis_set": Load("Redis SET", "redis-1"),
    "redis_get": Load("Redis GET", "redis-2"),
}


class Task(msgspec.Struct, frozen=True):
    """The argument of a load process."""

    load: str
    address: str
    nodes: int
    redis_port: int | None


def apps_of(load: str, nodes: int) -> list[str]:
    """Return the names of the apps among which the load divides its orders."""
    return {"app": ["shop"], "app_parts": [f"part{number}" for number in range(nodes)]}.get(load, [])


async def send_mail(tenant: int) -> None:
    """The task of an order. No worker runs it."""


async def account_page(tenant: int) -> str:
    """The cached function that an order invalidates."""
    return f"page of {tenant}"


def _order_of(app: zkv.AsyncApp) -> Call:
    orders, mail = app.collection("orders"), app.task(name="mail")(send_mail)
    page = app.memoize(ttl_s=300, name="page")(account_page)

    async def place(txn: zkv.AsyncTransaction) -> None:
        tenant = random.randrange(_TENANTS)
        await orders.within(txn).insert_one({"tenant": tenant, "item": "tea", "note": "x" * 100})
        await mail.within(txn).enqueue(tenant)
        page.within(txn).invalidate(tenant)

    return lambda: app.transact(place)


async def _redis_caller(task: Task) -> Call:
    reader, writer = await asyncio.open_connection("127.0.0.1", task.redis_port)

    async def send(commands: list[bytes]) -> None:
        writer.write(b"".join(commands))
        replies = [await reader.readline() for _ in commands]
        if not all(reply.startswith((b"+", b"$")) for reply in replies):
            raise zkv.Unavailable(f"the gateway has replied {replies}")

    def write() -> bytes:
        return b"*3\r\n$3\r\nSET\r\n$9\r\ns%08d\r\n$%d\r\n%b\r\n" % (random.randrange(KEYS), len(VALUE), VALUE)

    await send([b"SELECT %b\r\n" % LOADS[task.load].table.removeprefix("redis-").encode(), write()])
    if task.load == "redis_get":  # the keys are absent, and too many for the gateway's cache
        return lambda: send([b"*2\r\n$3\r\nGET\r\n$9\r\ng%08d\r\n" % random.randrange(10**8)])
    return lambda: send([write() for _ in range(10 if task.load == "redis_pipeline" else 1)])


async def _caller(task: Task) -> Call:
    """Connect a client, and return a function that runs one operation through it."""
    client = await zkv.connect_async(task.address, timeout_s=TIMEOUT_S)
    match task.load:
        case "app" | "app_parts":
            orders = [_order_of(client.app(name)) for name in apps_of(task.load, task.nodes)]
            await asyncio.gather(*[order() for order in orders])
            return lambda: random.choice(orders)()
        case "queue":
            return partial(client.app("mailer").task(name="mail")(send_mail).enqueue, 1)
        case "sharded":
            events = client.documents("log")["events"]
            return lambda: events.insert_one({"tenant": random.randrange(_TENANTS), "note": "x" * 100})
        case "hot_put":
            return lambda: client.put("hot", VALUE, table=TABLE)
        case "ascending":
            return lambda: client.put(b"%020d" % time.time_ns(), VALUE, table="series")
    weights = [rank**-0.99 for rank in range(1, KEYS + 1)] if task.load.startswith("zipf") else None
    numbers = itertools.cycle(random.choices(range(KEYS), weights, k=KEYS))
    if task.load.endswith("get"):
        return lambda: client.get(b"key%d" % next(numbers), table=TABLE)
    return lambda: client.put(b"key%d" % next(numbers), VALUE, table=TABLE)


async def _serve(task: Task) -> None:
    if task.redis_port:
        calls = [await _redis_caller(task) for _ in range(_CALLERS)]
    elif task.load == "put_lone":
        calls = [await _caller(task) for _ in range(_LONE_CALLERS)]
    else:
        calls = [await _caller(task)] * _CALLERS
    with suppress(msgspec.DecodeError):  # the parent has closed stdin
        while True:
            recorder = await in_tasks(calls, Plan(workload=Workload("put")), zkv.ZkvError)
            worker.answer(recorder.outcome())


if __name__ == "__main__":
    pin_to_one_processor()
    asyncio.run(_serve(worker.argument(Task)))
