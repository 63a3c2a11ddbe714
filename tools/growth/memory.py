"""The memory of each server levels off under a mixed load: `python -m tools.growth.memory`.

The load is an app with tenants and a worker, clients of Redis, MongoDB and HTTP, a change stream and an open console.
Keys, documents and connections are new all the time, so that every cache fills. But they expire or are deleted, so the
live data stays small. In the last quarter of the run, no server may need much more memory than before.

The default block cache follows the machine, and can take hours to fill. So the targets leave out what it holds.
"""

import os
import time
import urllib.request
from collections.abc import Generator, Iterator, Sequence
from contextlib import ExitStack, closing
from importlib import import_module
from itertools import count
from types import ModuleType
from typing import Annotated, Any, NamedTuple

import psutil
import pymongo
import redis

import zkv
from tools.harness import Bench, benchmark
from tools.harness.loads import repeating
from zkv.testing import Cluster

_APP = "tools.growth.memory_app"
_PERIODS = 16
_GROWTH_MAX = 1.05
_MIB_MAX = {"coordinator": 75, "node": 225, "gateway": 225}
_NODES = ("node1", "node2", "node3")
_TENANTS = 20
_KEYS = 200  # that each interface overwrites
_ROUNDS_PER_CLIENT = 10
_CONSOLE_S = 10
_CONSOLE_PATHS = (
    "/metrics",
    *(f"/v1/console/{name}" for name in ("history", "hot-keys", "load", "events", "dead-counts", "sources", "apps")),
    "/v1/console/collections",
    "/v1/console/tenants?source=documents.service.*",
    "/v1/console/jobs?source=documents.service.*&queue=tasks:default",
    "/v1/console/items?kind=redis&source=0",
)

_Mongo = pymongo.MongoClient[dict[str, Any]]
_http = urllib.request.build_opener(urllib.request.ProxyHandler({}))


class _Memory(NamedTuple):
    """The resident memory of a process in MiB, and the part of it in the block cache.

    Mapped libraries do not count: the system drops their unused pages over time, which would hide a rise.
    """

    resident: float
    cached: float

    def __str__(self) -> str:
        return f"{self.resident:.0f}" + (f" ({self.cached:.0f})" if self.cached >= 1 else "")


def _request(url: str, method: str = "GET", body: bytes | None = None) -> bytes:
    with _http.open(urllib.request.Request(url, body, method=method), timeout=60) as reply:
        return bytes(reply.read())


def _use_app(service: ModuleType, number: int, value: bytes) -> None:
    with service.app.tenant(number % _TENANTS):
        service.app.transact(lambda txn: service.place(txn, number, number % _KEYS, value))
        assert service.orders_of(number % _KEYS) >= 1


def _use_redis(database: Any, number: int, value: bytes, ttl_s: int) -> None:
    database.set(f"page:{number}", value, ex=ttl_s)
    assert database.get(f"page:{number}") == value
    database.pipeline().hset(f"cart:{number}", "item", value).expire(f"cart:{number}", ttl_s).execute()
    database.rpush("jobs", number)
    assert database.blpop("jobs", 60) == (b"jobs", b"%d" % number)


def _use_mongo(mongo: _Mongo, number: int, value: bytes) -> None:
    posts = mongo.blog.posts
    posts.insert_one({"_id": number, "author": number % _TENANTS, "text": value})
    posts.update_one({"_id": number}, {"$inc": {"likes": 1}})
    assert posts.find_one({"_id": number}, {"likes": 1}) == {"_id": number, "likes": 1}
    posts.delete_one({"_id": number - _KEYS})
    if number % _ROUNDS_PER_CLIENT == 0:
        assert list(posts.find({"author": number % _TENANTS}, batch_size=5))
        with mongo.start_session() as session:
            session.with_transaction(lambda _: posts.update_one({"_id": number}, {"$set": {"top": 1}}, session=session))


def _rounds(cluster: Cluster, service: ModuleType, value_bytes: int) -> Generator[None]:
    """Do one round of work for each item. The clients of the gateway are replaced every few rounds."""
    gateway = cluster.gateway()
    for tenant in range(_TENANTS):
        service.app.tenants.create(tenant)
    with _Mongo(gateway.mongo_uri) as lasting:
        lasting.blog.posts.create_index("author")
        with lasting.blog.posts.watch([{"$match": {"operationType": "insert"}}]) as inserts:
            for first in count(step=_ROUNDS_PER_CLIENT):
                with redis.from_url(gateway.redis_url) as database, _Mongo(gateway.mongo_uri) as mongo:
                    for number in range(first, first + _ROUNDS_PER_CLIENT):
                        value = os.urandom(value_bytes)
                        _use_app(service, number, value)
                        _use_redis(database, number, value, service.TTL_S)
                        _use_mongo(mongo, number, value)
                        assert next(inserts)["documentKey"] == {"_id": number}
                        url = f"{gateway.http_url}/v1/tables/default/keys/row{number % _KEYS}"
                        _request(url, "PUT", value)
                        assert _request(url) == value
                        yield
                with cluster.client(timeout_s=60) as brief:
                    brief.put(f"visit:{first}", "1", ttl_s=service.TTL_S)


def _open_console(stack: ExitStack, url: str) -> None:
    overview = stack.enter_context(_http.open(f"{url}/v1/cluster/events", timeout=60))
    stack.enter_context(repeating(lambda _: overview.readline(), 0))
    stack.enter_context(repeating(lambda _: [_request(url + path) for path in _CONSOLE_PATHS], _CONSOLE_S))


def _measure(client: zkv.Client, processes: dict[str, psutil.Process]) -> dict[str, _Memory]:
    statuses, found = client.status(), {}
    for name, process in processes.items():
        cached = (statuses.get(name) or {}).get("block_cache_used_bytes", 0)
        assert isinstance(cached, int)
        memory = process.memory_info()
        found[name] = _Memory((memory.rss - memory.shared) / 2**20, cached / 2**20)
    return found


def _work_for(work: Iterator[None], seconds: float, rate: int) -> Iterator[None]:
    """Do `rate` rounds a second for this time, and yield after each second."""
    end_s = time.monotonic() + seconds
    while (began_s := time.monotonic()) < end_s:
        for _ in range(rate):
            next(work)
        yield
        time.sleep(max(0, began_s + 1 - time.monotonic()))


def _peak(samples: Sequence[_Memory]) -> _Memory:
    return _Memory(*map(max, zip(*samples, strict=True)))


def _judge(name: str, periods: list[_Memory], bench: Bench) -> None:
    """Compare peaks, because each flush and compaction frees memory for a while."""
    early, whole = _peak(periods[: -len(periods) // 4]), _peak(periods)
    growth = (whole.resident - (whole.cached - early.cached)) / early.resident
    bench.at_most(f"{name}: growth in the last quarter", growth, _GROWTH_MAX)
    bench.at_most(f"{name}: MiB beside a block cache", whole.resident - whole.cached, _MIB_MAX[name.rstrip("123")])


@benchmark
def measure(
    bench: Bench,
    minutes: float = 35,
    rate: Annotated[int, "rounds a second"] = 2,
    value_bytes: Annotated[int, "smaller values fill the caches later"] = 40_000,
    block_cache: Annotated[str, "its size in each node, in place of the default"] = "",
) -> None:
    """Run the load, and judge the memory of each process."""
    cluster = bench.cluster(
        gateways=1, options={node: ["--block-cache", block_cache] for node in _NODES if block_cache}
    )
    os.environ["ZKV_ADDRESS"] = cluster.address
    service, periods = import_module(_APP), []
    client = bench.enter(service.app.client)
    work = bench.enter(closing(_rounds(cluster, service, value_bytes)))
    next(work)
    worker = bench.start(cluster, "worker", _APP, "--concurrency", 1)
    _open_console(bench.stack, cluster.http_url)
    processes = {name: psutil.Process(cluster.pid(name)) for name in cluster.running()}
    bench.log("peak MiB of each period without mapped libraries, with the block cache's part in parentheses")
    for _ in range(_PERIODS):
        samples = [_measure(client, processes) for _ in _work_for(work, 60 * minutes / _PERIODS, rate)]
        periods.append({name: _peak([sample[name] for sample in samples]) for name in processes})
        bench.log(", ".join(f"{name} {peak}" for name, peak in periods[-1].items()))
    bench.holds("the worker still runs", worker.poll() is None)
    for name in processes:
        _judge(name, [period[name] for period in periods], bench)
