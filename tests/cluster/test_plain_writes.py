"""In the function or block of a transaction, a write that is no part of it is refused before it has any effect."""

import asyncio
import inspect
import logging
import os
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, nullcontext, suppress
from dataclasses import dataclass
from typing import Any

import pytest
from pymongo import DeleteOne

import zkv
from zkv.client.transactions.plain_writes import RUNS, FunctionRun
from zkv.testing import Cluster, run_jobs

pytestmark = pytest.mark.cluster


@dataclass
class Visit:
    id: int
    room: int = 0


def refused() -> Any:
    return pytest.raises(zkv.InvalidRequest, match=r"within\(txn\).*with zkv\.outside_transaction\(\):")


ONE, CHANGE = {"room": 0}, {"$set": {"room": 1}}
# The arguments of each method that writes, by its name, or by its class and name.
WRITES: dict[str, tuple] = {
    **dict.fromkeys(["update_one", "update_many", "find_one_and_update"], (ONE, CHANGE)),
    **dict.fromkeys(["delete_one", "delete_many", "find_one_and_delete"], (ONE,)),
    **dict.fromkeys(["delete", "increment", "enqueue", "invalidate", "invalidate_group"], ("old",)),
    **dict.fromkeys(["Queue.put", "Queue.requeue", "Queue.discard"], ("old",)),
    **dict.fromkeys(["put", "append"], ("new/", "1")),
    **dict.fromkeys(["create_collection", "create_index", "create_table", "create"], ("new",)),
    **dict.fromkeys(["Tenants.drop", "release_jobs"], ("acme",)),
    **dict.fromkeys(["pause", "resume"], ("default",)),
    **dict.fromkeys(["drop", "invalidate_all", "cancel", "run_now", "requeue", "discard", "migrate"], ()),
    **dict.fromkeys(["claim", "Queue.jobs", "ack", "retry", "fail", "release", "transaction", "ValueWriter.close"], ()),
    **dict.fromkeys(["ask", "receipt"], (zkv.requests.put("new", "1"),)),
    "insert_one": ({},),
    "insert_many": ([{}],),
    "bulk_write": ([DeleteOne(ONE)],),
    "replace_one": (ONE, {"room": 2}),
    "Collection.aggregate": ([{"$out": "copy"}],),
    "drop_index": ("room_1",),
    "drop_collection": ("visits",),
    "drop_table": ("rooms",),
    "transact": (print,),
    "expire": ("old", 1),
    "mput": ({"new": "1"},),
    "mdelete": (["old"],),
    "delete_range": ("a", "z"),
    "write": (b"1",),
}
# The same for the methods that read, or that renew a lease.
READS: dict[str, tuple] = {
    **dict.fromkeys(["get", "get_entry", "exists"], ("old",)),
    **dict.fromkeys(["find", "find_one", "index_information", "ensure_indexes", "list_collection_names"], ()),
    **dict.fromkeys(["status", "counts", "dead_letters", "paused_queues", "scan", "extend", "Pipeline.wait"], ()),
    **dict.fromkeys(["tables", "quotas", "shard_map", "access_rules", "ValueWriter.discard"], ()),
    "count_documents": (ONE,),
    "distinct": ("room",),
    "search": ("room",),
    "mget": (["old"],),
    "TypedCollection.aggregate": ([],),
}
# These send nothing, only wait, or change no row.
OTHERS = {
    *("within", "using", "job", "jobs", "collection", "migration", "memoize", "queue", "table", "app", "documents"),
    *("tenant", "current_tenant", "around_job", "pipeline", "open", "lock", "lease", "snapshot", "close", "tell"),
    *("result", "wait", "watch", "set_quota", "set_leader_zone", "split_table", "merge_shards", "move_replica"),
    *("transfer_leadership", "cache_statistics"),
    *("sql", "names"),  # a transaction's function cannot call the first, and the second only lists
}


async def call(function: Any, *args: Any) -> Any:
    """Call a method of either kind, and begin its result. A blocking one must not run in the event loop."""
    is_async = "Async" in type(getattr(function, "__self__", function)).__name__
    result = function(*args) if is_async else await asyncio.to_thread(function, *args)
    if inspect.isgenerator(result):
        return await asyncio.to_thread(next, result)
    if inspect.isasyncgen(result):
        return await anext(result)
    return await result if inspect.isawaitable(result) else result


async def handles_of(app: Any) -> list[Any]:
    """Return a handle of each kind, each with something stored."""

    def plain(name: str) -> int:
        return 1

    async def awaited(name: str) -> int:
        return 1

    function, client, queue = plain if isinstance(app, zkv.App) else awaited, app.client, app.queue("mail")
    found = [app, client, app.tenants, client.documents(app.name), client.table("rooms", codec="text"), queue]
    for name, per_tenant in ("visits", False), ("own", True):
        task = app.task(plain, name=name, per_tenant=per_tenant)
        visits = app.collection(name, Visit, indexes=["room"], per_tenant=per_tenant)
        await call(visits.insert_one, Visit(1))
        found += [task, await call(task.using(delay_s=600).enqueue, "old"), visits, visits.raw]
        for group in "name", None:
            cached = app.memoize(ttl_s=600, name=f"{name} {group}", group=group, per_tenant=per_tenant)(function)
            await call(cached, "old")
            found.append(cached)
    for _ in range(2):
        await call(queue.put, 1)
    found += [await call(queue.claim), app.jobs(), client.open("file", "wb")]
    return [*found, client.pipeline()] if isinstance(app, zkv.App) else found


def methods_of(handle: Any) -> list[str]:
    def is_own(name: str) -> bool:
        member = inspect.getattr_static(type(handle), name)
        return inspect.isfunction(member) and not name.startswith("_")

    return list(filter(is_own, dir(type(handle))))


@pytest.mark.slow
@pytest.mark.parametrize("form", ["blocking", "aio"])
def test_each_method_is_refused_or_changes_nothing(zkv_client: zkv.Client, form: str) -> None:
    """A new method fails here until it is in one of the three lists."""
    zkv_client.create_table("rooms", partitioner="range", delimiter="/", if_not_exists=True)
    app, used = getattr(zkv_client.app("clinic"), form), set()

    def stored() -> dict[bytes, bytes]:
        rows = [row for table in ("documents", "rooms", "default") for row in zkv_client.scan(table=table)]
        return {key: value for key, value in rows if not key.endswith(b"/j")}  # the event of a new index expires

    async def check(handle: Any, name: str) -> None:
        own = f"{type(handle).__name__.replace('Async', '').replace('PerTenant', '')}.{name}"
        key = own if own in WRITES or own in READS else name
        used.add(key)
        if key in READS:
            await call(getattr(handle, name), *READS[key])
        elif key not in WRITES:
            assert key in OTHERS or own == "ValueWriter.writable", own
        elif name != "invalidate_group" or handle._keys.name.endswith("name"):
            with refused() as caught:
                await call(getattr(handle, name), *WRITES[key])
            assert caught.value.effect == "none"

    async def walk() -> None:
        handles, before = await handles_of(app), await call(stored)

        async def function(txn: zkv.AsyncTransaction) -> None:
            for handle in handles:
                for name in methods_of(handle):
                    await check(handle, name)

        await app.aio.transact(function)
        assert await call(stored) == before
        await app.aio.client.close()

    zkv_client.app("clinic").tenants.create("acme")
    with app.tenant("acme"):
        asyncio.run(walk())
    assert used >= WRITES.keys()


@pytest.mark.parametrize("per_tenant", [False, True])
def test_invalidation_is_refused_without_an_await(*, per_tenant: bool) -> None:
    """A caller who forgets `within` writes no `await`, because the invalidation of a transaction has none."""
    app = zkv.AsyncApp("clinic")

    @app.memoize(ttl_s=600, name="page", group="name", per_tenant=per_tenant)
    async def page(name: str) -> int:
        return 1

    with app.tenant("acme"), FunctionRun(object(), page._client.ask):
        for name in "invalidate", "invalidate_group", "invalidate_all":
            with refused():
                getattr(page, name)(*WRITES[name])


def test_repeated_function_credits_once(zkv_client: zkv.Client) -> None:
    app, runs = zkv_client.app("bank"), []
    accounts, audit = app.collection("accounts"), app.collection("audit")
    accounts.insert_many([{"_id": "ada", "money": 30}, {"_id": "grace", "money": 0}])

    def transfer(txn: zkv.Transaction) -> None:
        accounts.within(txn).update_one({"_id": "ada"}, {"$inc": {"money": -10}})
        with refused():
            accounts.update_one({"_id": "grace"}, {"$inc": {"money": 10}})
        accounts.within(txn).update_one({"_id": "grace"}, {"$inc": {"money": 10}})
        with zkv.outside_transaction():
            audit.insert_one({})
        with refused():
            audit.aggregate([{"$merge": "accounts"}])
        runs.append(txn)
        if len(runs) == 1:
            with ThreadPoolExecutor() as pool:  # another caller
                pool.submit(accounts.update_one, {"_id": "ada"}, {"$set": {"seen": 1}}).result()

    app.transact(transfer)
    assert [one["money"] for one in accounts.find(sort="_id")] == [20, 10]
    assert audit.count_documents({}) == len(runs) == 2


def test_other_clients_of_the_cluster_are_refused(zkv_client: zkv.Client) -> None:
    """Neither the client of the transaction nor that of the write has connected before."""

    def function(txn: zkv.Transaction) -> None:
        with zkv.LazyClient() as second, refused():
            second.put("key", "1")
        with refused():
            asyncio.run(zkv.AsyncApp("bank").collection("accounts").insert_one({}))

    with zkv.LazyClient() as first:
        first.transact(function)
    assert zkv_client.get("key") is None


@pytest.mark.slow
def test_another_cluster_takes_writes_and_transactions(zkv_client: zkv.Client) -> None:
    def inner(txn: zkv.Transaction) -> None:
        txn.put("inner", "1")
        with refused():
            zkv_client.put("key", "1")

    with Cluster(nodes=1) as cluster, zkv.LazyClient(cluster.address) as other:
        zkv_client.transact(lambda _: (other.put("plain", "1"), other.transact(inner)))
        assert other.mget(["plain", "inner"]) == {b"plain": b"1", b"inner": b"1"}


def test_nested_transactions(zkv_client: zkv.Client) -> None:
    earlier = zkv_client.transaction()
    earlier.put("earlier", "1")

    def function(txn: zkv.Transaction) -> None:
        with refused():
            earlier.commit()
        with zkv.outside_transaction():
            zkv_client.transact(inner)
        txn.put("outer", "1")
        txn.commit()

    def inner(txn: zkv.Transaction) -> None:
        txn.put("inner", "1")
        with refused():
            zkv_client.put("plain", "1")

    zkv_client.transact(function)
    assert [key for key, _ in sorted(zkv_client.scan())] == [b"inner", b"outer"]


def test_block_is_covered_until_its_transaction_ends(zkv_client: zkv.Client) -> None:
    earlier = zkv_client.transaction()
    with zkv_client.transaction() as txn:
        with refused():
            zkv_client.put("plain", "1")
        with refused(), earlier:
            earlier.put("nested", "1")
        txn.cancel()
        zkv_client.put("cancelled", "1")
    with suppress(KeyError), zkv_client.transaction():
        raise KeyError
    zkv_client.put("after", "1")
    assert [key for key, _ in sorted(zkv_client.scan())] == [b"after", b"cancelled"]
    assert RUNS.get() == ()


def test_async_block_covers_its_tasks_until_the_commit_has_ended(zkv_client: zkv.Client) -> None:
    client = zkv_client.app("bank").aio.client

    async def main() -> None:
        async with client.transaction() as txn:
            txn.put("joined", "1")
            with refused():
                await client.put("plain", "1")
            task = asyncio.create_task(client.put("task", "1"))
        with refused():
            await task
        await client.put("after", "1")
        await client.close()

    asyncio.run(main())
    assert [key for key, _ in sorted(zkv_client.scan())] == [b"after", b"joined"]


def test_block_of_a_generator_covers_its_consumer_only_as_a_context_manager(zkv_client: zkv.Client) -> None:
    def steps() -> Iterator[None]:
        with zkv_client.transaction():
            yield
            with refused():
                zkv_client.put("generator", "1")

    generator = steps()
    next(generator)
    zkv_client.put("consumer", "1")
    with contextmanager(steps)():
        list(generator)
        with refused():
            zkv_client.put("body", "1")
    assert list(zkv_client.scan()) == [(b"consumer", b"1")]


class Calling(logging.Handler):
    def __init__(self, function: Callable[[], object]) -> None:
        super().__init__()
        self.function = function

    def emit(self, record: logging.LogRecord) -> None:
        assert sys._getframe(3).f_code.co_filename == logging.__file__, "zkv must add no frame"
        self.function()


def test_log_handler_and_its_tasks_are_outside(zkv_client: zkv.Client) -> None:
    client, log, tasks = zkv_client.app("bank").aio.client, logging.Logger("bank"), []
    log.addHandler(Calling(lambda: zkv_client.put("line", zkv_client.get("line") or "1")))
    log.addHandler(Calling(lambda: tasks.append(asyncio.create_task(client.put("task", "1")))))

    async def pay(txn: zkv.AsyncTransaction) -> None:
        log.info("paying")
        await tasks[0]
        txn.put("paid", "1")
        with refused():
            await client.put("plain", "1")

    async def main() -> None:
        await client.transact(pay)
        await client.close()

    asyncio.run(main())
    assert [key for key, _ in sorted(zkv_client.scan())] == [b"line", b"paid", b"task"]


def test_transaction_of_a_log_handler_is_covered(zkv_client: zkv.Client) -> None:
    log = logging.Logger("bank")
    log.addHandler(Calling(lambda: zkv_client.transact(lambda _: zkv_client.put("plain", "1"))))
    with refused():
        log.info("paying")


def test_tasks_are_covered_while_the_function_runs(zkv_client: zkv.Client) -> None:
    client = zkv_client.app("bank").aio.client
    began, has_written, has_ended = asyncio.Event(), asyncio.Event(), asyncio.Event()

    async def write_after(event: asyncio.Event, key: str) -> None:
        await event.wait()
        await client.put(key, "1")
        has_written.set()

    async def function(txn: zkv.AsyncTransaction) -> asyncio.Task:
        with refused():
            await asyncio.create_task(client.put("task", "1"))
        with zkv.outside_transaction():
            await client.put("outside", "1")
            task = asyncio.create_task(client.put("its task", "1"))
        await task
        began.set()
        await has_written.wait()
        return asyncio.create_task(write_after(has_ended, "later"))

    async def main() -> None:
        neighbour = asyncio.create_task(write_after(began, "neighbour"))
        later = await client.transact(function)
        has_ended.set()
        await asyncio.gather(neighbour, later)
        await client.close()

    asyncio.run(main())
    assert [key for key, _ in sorted(zkv_client.scan())] == [b"its task", b"later", b"neighbour", b"outside"]


def test_task_that_first_runs_during_the_commit_is_refused(zkv_client: zkv.Client) -> None:
    client = zkv_client.app("bank").aio.client
    started: list[asyncio.Task] = []

    async def credit() -> None:
        await client.increment("credits")

    async def function(txn: zkv.AsyncTransaction) -> None:
        await txn.get("contested")
        txn.put("result", "1")
        if not started:
            with zkv.outside_transaction():
                await client.put("contested", "1")
        started.append(asyncio.create_task(credit()))

    async def main() -> list[Any]:
        await client.transact(function)
        outcomes = await asyncio.gather(*started, return_exceptions=True)
        await client.close()
        return outcomes

    assert [type(one) for one in asyncio.run(main())] == [zkv.InvalidRequest] * 2
    assert zkv_client.get("credits") is None


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_new_thread_and_forked_child_are_other_callers(zkv_client: zkv.Client) -> None:
    def function(txn: zkv.Transaction) -> None:
        thread = threading.Thread(target=zkv_client.put, args=("thread", "1"))
        thread.start()
        thread.join()
        if not (child := os.fork()):
            with suppress(zkv.ZkvError):
                zkv_client.put("child", "1")
            os._exit(0)
        os.waitpid(child, 0)

    zkv_client.transact(function)
    assert [key for key, _ in sorted(zkv_client.scan())] == [b"child", b"thread"]


@pytest.mark.parametrize("form", ["blocking", "aio"])
def test_own_writes_are_allowed(zkv_client: zkv.Client, form: str) -> None:
    """Each handle has its first use inside the function, and so has the app."""
    app, computed = getattr(zkv_client.app("clinic"), form), []

    def plain() -> None:
        computed.append(1)

    async def awaited() -> None:
        plain()

    cached = app.memoize(ttl_s=600, name="cached")(plain if form == "blocking" else awaited)
    visits, lock, lease = app.collection("visits", Visit, indexes=["room"]), app.client.lock("lock"), app.client.lease()
    task = app.task(plain, per_tenant=True)

    async def function(txn: zkv.AsyncTransaction) -> None:
        for step in cached, cached, visits.ensure_indexes, lock.acquire, lock.extend, lock.release:
            await call(step)
        await call(lease.put, "member", "1")
        await call(lease.revoke)
        await app.aio.tenants.within(txn).create("acme")
        await app.aio.queue("mail").within(txn).put(1, delay_s=600)
        with app.tenant("acme"):
            await task.within(txn).using(delay_s=600).enqueue()

    async def main() -> None:
        await app.aio.client.transact(function)
        await app.aio.client.close()

    asyncio.run(main())
    assert computed == [1]
    assert zkv_client.app("clinic").queue("mail").counts().delayed == 1


def test_job_with_a_transaction_is_covered_and_its_hook_is_not(zkv_client: zkv.Client) -> None:
    app = zkv_client.app("bank")
    app.around_job(lambda job: nullcontext(zkv_client.increment("hooks")))

    def blocking(txn: zkv.Transaction) -> None:
        zkv_client.put("plain", "1")

    async def awaited(txn: zkv.AsyncTransaction) -> None:
        await app.aio.client.put("plain", "1")

    functions: list[Callable[..., Any]] = [blocking, awaited]
    for function in functions:
        app.task(function, max_attempts=1).enqueue()
        with refused():
            run_jobs(app)
    assert list(zkv_client.scan()) == [(b"hooks", b"2")]
