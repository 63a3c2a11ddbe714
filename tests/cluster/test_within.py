"""Everything that comes from `within(txn)` belongs to the transaction, or is refused."""

import asyncio
import inspect
import re
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from pymongo import UpdateOne

import zkv
from zkv.testing import run_jobs

pytestmark = pytest.mark.cluster


@dataclass
class Visit:
    id: int
    room: int = 0


ONE, CHANGE = {"room": 0}, {"$set": {"room": 1}}
# The arguments of each method that needs some, by its name, or by its class and name.
ARGUMENTS: dict[str, tuple] = {
    **dict.fromkeys(["update_one", "update_many", "find_one_and_update"], (ONE, CHANGE)),
    **dict.fromkeys(["delete_one", "delete_many", "find_one_and_delete", "count_documents", "migration"], (ONE,)),
    **dict.fromkeys(["get", "delete", "increment", "check", "version_read", "job", "enqueue"], ("old",)),
    **dict.fromkeys(["invalidate", "invalidate_group"], ("old",)),
    **dict.fromkeys(["distinct", "sort"], ("room",)),
    **dict.fromkeys(["skip", "limit", "QueueTransaction.put"], (1,)),
    **dict.fromkeys(["put", "append"], ("new/", 1)),
    **dict.fromkeys(["create_collection", "create_index"], ("new",)),
    **dict.fromkeys(["drop_index", "hint"], ("room_1",)),
    "insert_one": ({},),
    "insert_many": ([{}],),
    "replace_one": (ONE, {"room": 2}),
    "TypedCollection.insert_one": (Visit(2),),
    "TypedCollection.insert_many": ([Visit(2)],),
    "TypedCollection.replace_one": (ONE, Visit(1, 2)),
    "bulk_write": ([UpdateOne(ONE, CHANGE)],),
    "search": ("old",),
    "aggregate": ([{"$out": "copy"}],),
    "drop_collection": ("visits",),
    "transact": (lambda database: database.visits.insert_one({}),),
    "mget": (["old"],),
    "collation": ({"locale": "en"},),
    "page": (10,),
    "Tenants.create": ("new",),
    **dict.fromkeys(["Tenants.drop", "Tenants.exists", "release_jobs"], ("acme",)),
}
HANDLE = re.compile(r"Collection|Database|Task|JobHandle|Cursor|Found")


async def call(function: Any, *args: Any, **kwargs: Any) -> Any:
    """Call a method of either kind. A blocking one must not run in the event loop."""
    result = await asyncio.to_thread(function, *args, **kwargs)
    return await result if inspect.isawaitable(result) else result


async def follow(handle: Any, name: str, txn: Any) -> Any:
    if isinstance(inspect.getattr_static(handle, name), property) or not callable(getattr(handle, name)):
        return getattr(handle, name)
    kind = type(handle).__name__.removeprefix("Async")
    args = (txn,) if name == "within" else ARGUMENTS.get(f"{kind}.{name}", ARGUMENTS.get(name, ()))
    return await call(getattr(handle, name), *args, **({"timeout_s": 0} if name == "result" else {}))


async def filled(app: Any) -> list[Any]:
    """Return an object of each class that has `within`, each with something stored."""

    def plain(name: str) -> int:
        return 1

    async def awaited(name: str) -> int:
        return 1

    task, visits = app.task(plain), app.collection("visits", Visit, indexes=["room"])
    function = plain if isinstance(app, zkv.App) else awaited
    cached = app.memoize(ttl_s=600, name="cached", group="name")(function)
    of_tenant = app.memoize(ttl_s=600, name="of_tenant", group="name", per_tenant=True)(function)
    table = app.client.table("rooms", codec="json")
    await call(task.using(id="old", delay_s=600).enqueue, "old")
    await call(visits.insert_one, Visit(1))
    await call(cached, "old")
    await call(of_tenant, "old")
    await call(table.put, "old", 1)
    documents = [visits, app.collection("visits"), app.client.documents(app.name)]
    return [task, *documents, app.queue("mail"), cached, of_tenant, app.tenants, table]


@pytest.mark.slow
@pytest.mark.parametrize("form", ["blocking", "aio"])
def test_no_method_writes_outside_the_transaction(zkv_client: zkv.Client, form: str) -> None:
    """Each method of each handle runs in its own transaction, which is then cancelled."""
    with suppress(zkv.TableExists):
        zkv_client.create_table("rooms", partitioner="range", delimiter="/")
    app, seen = getattr(zkv_client.app("clinic"), form), set()

    def stored() -> dict[bytes, bytes]:
        rows = [row for table in ("documents", "rooms") for row in zkv_client.scan(table=table)]
        return {key: value for key, value in rows if not key.endswith(b"/j")}  # the event of a new index expires

    async def walk(root: Any, path: tuple[str, ...], before: dict[bytes, bytes]) -> None:
        txn, result = app.client.transaction(), None
        with suppress(zkv.InvalidRequest, zkv.DocumentError, zkv.Timeout, KeyError):  # the last of version_read
            handle = root.within(txn)
            for name in path:
                handle = await follow(handle, name, txn)
            result = handle
        await call(txn.cancel)
        assert await call(stored) == before, (root, path)
        origin = type(result), path[-1:]
        if not path or (HANDLE.search(type(result).__name__) and origin not in seen):
            seen.add(origin)
            for name in dir(result):
                if not name.startswith("_"):
                    await walk(root, (*path, name), before)

    async def walk_all() -> None:
        roots = await filled(app)
        sources = "".join(path.read_text() for path in Path(zkv.__file__).parent.glob("client/**/*.py"))
        kind = "Transaction" if form == "blocking" else "AsyncTransaction"
        assert len(re.findall(rf"def within\(self, txn: (?:{kind}|TransactionWrites)\)", sources)) == len(roots)
        for root in roots:
            await walk(root, (), await call(stored))
        await app.aio.client.close()

    zkv_client.app("clinic").tenants.create("acme")
    with app.tenant("acme"):
        asyncio.run(walk_all())
    assert {(zkv.JobHandle, ("job",)), (zkv.AsyncJobHandle, ("enqueue",))} <= seen


def test_handle_belongs_to_its_transaction_until_that_ends(zkv_client: zkv.Client) -> None:
    app = zkv_client.app("clinic")

    @app.task
    def remind(visit: int) -> int:
        return visit

    def move(txn: zkv.Transaction) -> zkv.JobHandle[int]:
        task = remind.within(txn).using(id="visit", delay_s=600)
        assert task.job("done").result() == 7
        for visit in 1, 2:
            assert task.job("visit").cancel()
            assert task.job("visit").status().state == "cancelled"
            job = task.enqueue(visit)
            assert job.status().state == "delayed"
        with pytest.raises(zkv.InvalidRequest, match="after the commit"):
            job.result()
        assert task.job("early").run_now()
        assert task.using(id="own").enqueue(4).run_now()
        return job

    remind.using(id="done").enqueue(7)
    for name in "visit", "early":
        remind.using(id=name, delay_s=600).enqueue(3)
    run_jobs(app)
    moved = app.transact(move)
    assert [(job.state, job.arguments["visit"]) for job in app.jobs()] == [("delayed", 2), ("queued", 3), ("queued", 4)]
    assert app.queue("tasks:default").counts() == (2, 1, 0, 0)
    assert moved.run_now()
    assert (run_jobs(app), moved.result()) == (3, 2)


def test_cancellation_that_is_awaited_too_late_is_refused(zkv_client: zkv.Client) -> None:
    app, late = zkv_client.app("clinic").aio, []

    @app.task(unique="waiting")
    def remind() -> None: ...

    async def forget(txn: zkv.AsyncTransaction) -> None:
        late.append(remind.within(txn).job("visit").cancel())

    async def main() -> None:
        await remind.using(id="visit").enqueue()
        with pytest.raises(zkv.InvalidRequest, match="not awaited"):
            await app.transact(forget)
        with pytest.raises(zkv.InvalidRequest, match="has ended"):
            await late[0]
        await app.pause("default")
        assert [job.state async for job in app.jobs(task="remind")] == ["queued"]
        assert (await app.jobs().cancel(), await app.paused_queues()) == (1, ["default"])
        await app.client.close()

    asyncio.run(main())
