"""Table handles and work queues of both clients. Each test is written for asyncio, and awaits only what needs it."""

import asyncio
import inspect
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from datetime import timedelta
from typing import Any

import pytest

import zkv
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster


@dataclass
class User:
    name: str


async def done(result: Any) -> Any:
    return await result if inspect.isawaitable(result) else result


async def listed(items: Any) -> list[Any]:
    return [item async for item in items] if hasattr(items, "__aiter__") else list(items)


async def following(items: Any) -> Any:
    return await anext(items) if hasattr(items, "__anext__") else next(items)


@asynccontextmanager
async def block(context: Any) -> AsyncIterator[Any]:
    async with AsyncExitStack() as stack:
        is_async = hasattr(context, "__aenter__")
        yield await stack.enter_async_context(context) if is_async else stack.enter_context(context)


@pytest.fixture(scope="module", params=[zkv.connect, zkv.connect_async], ids=["blocking", "asyncio"])
def run(zkv_cluster: Cluster, request: pytest.FixtureRequest) -> Iterator[Callable[..., None]]:
    """Calls a function with a client and the name of a range table."""
    with asyncio.Runner() as runner:
        client, table = runner.run(done(request.param(zkv_cluster.address))), request.param.__name__
        runner.run(done(client.create_table(table, "range", delimiter="/")))
        yield lambda test: runner.run(test(client, table))
        runner.run(done(client.close()))


def with_both_clients(test: Callable[..., Any]) -> Callable[..., None]:
    def test_with(run: Callable[..., None]) -> None:
        run(test)

    return test_with


@with_both_clients
async def test_calls_on_keys(client: Any, table: str) -> None:
    users = client.table(table, codec=User)
    assert table in await done(client.tables())
    version = await done(users.put("a/1", User("ada"), if_absent=True, ttl_s=timedelta(hours=1)))
    assert await done(client.get("a/1", table=table)) == b'{"name":"ada"}'
    entry = await done(users.get_entry("a/1"))
    assert (entry.value, entry.version, round(entry.ttl_s / 3_600)) == (User("ada"), version, 1)
    with pytest.raises(zkv.ConditionFailed):
        await done(users.put("a/1", User("other"), if_version=version + 1))
    assert await done(users.expire("a/1", None)) is True
    assert await done(users.wait("a/1", version=version + 1)) is True
    assert list(await done(users.mput({"a/2": User("b"), b"a/3": User("c")}, ttl_s=60))) == ["a/2", b"a/3"]
    assert await done(users.mget(iter([b"a/2", "a/3", "a/4"]))) == {b"a/2": User("b"), "a/3": User("c")}
    assert await done(users.mdelete(["a/2", "a/4"])) == {"a/2": True, "a/4": False}
    assert await done(users.delete("a/3")) is True
    assert await done(users.delete_range(prefix="a/")) == 1
    assert await done(users.get("a/1", "missing")) == "missing"
    assert await done(client.table(table, codec=int).increment("a/n", 2, ttl_s=60)) == 2
    with pytest.raises(zkv.InvalidRequest):
        await done(users.increment("a/n"))


@with_both_clients
async def test_scan_continues_after_a_row_that_it_cannot_decode(client: Any, table: str) -> None:
    numbers = client.table(table, codec=int)
    versions = await done(client.mput({b"b/1": b"1", b"b/2": b"x", b"b/3\xff": b"3", b"b/4": b"4"}, table=table))
    rows = numbers.scan(prefix="b/")
    assert await following(rows) == ("b/1", 1)
    cursor = rows.cursor
    for key in ("b/2", b"b/3\xff"):
        with pytest.raises(zkv.CodecError) as caught:
            await following(rows)
        assert (caught.value.table, caught.value.key) == (table, key)
    assert await listed(rows.with_versions()) == [("b/4", 4, versions[b"b/4"])]
    assert await listed(client.table(table).scan(prefix=b"b/", cursor=cursor, limit=1)) == [(b"b/2", b"x")]
    key = await done(numbers.append("b/log/", 7))
    assert await listed(numbers.scan(prefix=b"b/log/")) == [(key, 7)]


@with_both_clients
async def test_null_differs_from_a_missing_row(client: Any, table: str) -> None:
    values = client.table(table, codec="json")
    changes = values.watch("c/")
    await done(getattr(changes, "begin", lambda: None)())
    await done(values.put("c/1", None))
    assert await done(values.get("c/1", "missing")) is None
    await done(values.delete("c/1"))
    seen = [await following(changes), await following(changes)]
    assert [(one.key, one.value, one.is_deleted) for one in seen] == [("c/1", None, False), ("c/1", None, True)]
    assert (await following(values.watch("c/", after=seen[0].cursor))).version == seen[1].version


@with_both_clients
async def test_table_in_a_transaction(client: Any, table: str) -> None:
    numbers = client.table(table, codec=int)
    await done(numbers.mput({"d/a": 1, "d/b": 2}))
    async with block(client.transaction()) as txn:
        within = numbers.within(txn)
        within.check("d/c", version=0)
        within.put("d/c", await done(within.get("d/a")) + await done(within.get("d/x", 10)))
        assert (within.version_read("d/a") > 0, within.version_read("d/x")) == (True, 0)
        within.increment("d/a", 5)
        within.delete("d/b")
        appended = within.append("d/log/", 9)
        assert await done(within.mget(["d/a", "d/b"])) == {"d/a": 6}
        assert await done(within.scan(prefix="d/")) == [("d/a", 6), ("d/c", 11)]
    assert await listed(numbers.scan(prefix=b"d/")) == [(b"d/a", 6), (b"d/c", 11), (appended.key, 9)]


@with_both_clients
async def test_block_retries_a_job_after_an_exception(client: Any, table: str) -> None:
    queue = client.queue("retried", codec=User, table=table, max_attempts=2, backoff_s=0)
    job_id = await done(queue.put(User("ada")))
    for attempt in (1, 2):
        async with block(await following(queue.jobs())) as job:
            assert (job.id, job.value, job.attempt) == (job_id, User("ada"), attempt)
            raise OSError("no route")
    (letter,) = await done(queue.dead_letters())
    assert (letter.value, letter.attempts, letter.error) == (User("ada"), 2, "OSError: no route")
    assert await done(queue.requeue(job_id)) is True
    async with block(await done(queue.claim())):
        assert await done(queue.counts()) == (0, 0, 1, 0)
    assert await done(queue.counts()) == (0, 0, 0, 0)
    assert await listed(queue.jobs(timeout_s=0)) == []


@with_both_clients
async def test_value_that_cannot_be_decoded_becomes_a_dead_letter(client: Any, table: str) -> None:
    job_id = await done(client.queue("undecodable", codec="bytes", table=table).put(b"\xff"))
    queue = client.queue("undecodable", table=table, max_attempts=1)
    async with block(await done(queue.claim())) as job:
        assert job.value
    assert (await done(queue.dead_letters()))[0].error.startswith("CodecError")
    assert await done(queue.discard(job_id)) is True


@with_both_clients
async def test_interrupt_releases_the_job(client: Any, table: str) -> None:
    queue = client.queue("interrupted", table=table)
    await done(queue.put(1))
    with pytest.raises(asyncio.CancelledError):
        async with block(await done(queue.claim())):
            raise asyncio.CancelledError
    assert (await done(queue.claim(timeout_s=0))).attempt == 1


@with_both_clients
async def test_job_and_its_effects_are_one_transaction(client: Any, table: str) -> None:
    queue = client.queue("effects", table=table)
    async with block(client.transaction()) as txn:
        txn.put(f"{table}/order", "paid")
        await done(queue.put(1, txn=txn))
        with zkv.outside_transaction():
            assert await done(queue.claim(timeout_s=0)) is None
    stale = await done(queue.claim())
    await done(stale.extend(0.01))
    async with block(await done(queue.claim(timeout_s=60))) as job, block(client.transaction()) as txn:
        txn.increment(f"{table}/effects")
        await done(job.ack(txn))
    assert await done(client.get(f"{table}/effects")) == b"1"
    assert await done(queue.counts()) == (0, 0, 0, 0)
    txn = client.transaction()
    txn.increment(f"{table}/effects")
    await done(stale.ack(txn))
    with pytest.raises(zkv.LeaseLost):
        await done(txn.commit())
    assert await done(client.get(f"{table}/effects")) == b"1"


@with_both_clients
async def test_block_of_a_job_is_refused_inside_a_transaction(client: Any, table: str) -> None:
    queue = client.queue("inside", table=table)
    await done(queue.put(1))
    job = await done(queue.claim())

    async def fail_halfway() -> None:
        async with block(client.transaction()) as txn, block(job):
            txn.put(f"{table}/partial", "written")
            raise OSError("no route")

    with pytest.raises(zkv.InvalidRequest, match="begin the transaction inside"):
        await fail_halfway()
    assert await done(client.get(f"{table}/partial")) is None
    async with block(job):
        pass
    assert await done(queue.counts()) == (0, 0, 0, 0)


@with_both_clients
async def test_exception_after_the_commit_leaves_the_job_acknowledged(client: Any, table: str) -> None:
    queue = client.queue("late", table=table)
    await done(queue.put(1))
    async with block(await done(queue.claim())) as job:
        async with block(client.transaction()) as txn:
            await done(job.ack(txn))
        raise OSError("no route")
    assert (job._job.failure, await done(queue.counts())) == (None, (0, 0, 0, 0))


@with_both_clients
async def test_wait_refuses_a_version_for_a_prefix(client: Any, table: str) -> None:
    with pytest.raises(zkv.InvalidRequest, match="a prefix has no version"):
        await done(client.wait(prefix="w/", version=1, table=table, timeout_s=0.01))


@pytest.mark.release
@with_both_clients
async def test_block_renews_the_lease(client: Any, table: str) -> None:
    queue = client.queue("renewed", table=table, lease_s=1.5)
    await done(queue.put(1))
    async with block(await done(queue.claim())) as job:
        other = await done(queue.claim(timeout_s=3))
        await done(job.ack())
    assert (other, job.remaining_s) == (None, 0)  # the block would handle an AssertionError


@pytest.mark.release
@with_both_clients
async def test_block_renews_a_lease_that_was_shortened(client: Any, table: str) -> None:
    queue = client.queue("shortened", table=table, lease_s=60)
    await done(queue.put(1))
    async with block(await done(queue.claim())) as job:
        await done(queue.counts())  # the renewal task begins its pause
        await done(job.extend(1.5))
        other = await done(queue.claim(timeout_s=3))
    assert other is None


@with_both_clients
async def test_handle_has_the_arguments_of_the_client(client: Any, table: str) -> None:
    numbers = client.table(table, codec=int)
    async with block(client.transaction()) as txn:
        numbers.within(txn).increment("e/n", ttl_s=3_600)
    assert round((await done(numbers.get_entry("e/n"))).ttl_s / 3_600) == 1
    assert await done(numbers.delete_range("e/", "e0")) == 1


@with_both_clients
async def test_wrong_arguments_of_a_queue(client: Any, table: str) -> None:
    for options in ({"name": "a/b"}, {"name": ""}, {"lease_s": 0}, {"max_attempts": 0}, {"backoff_s": "1"}):
        with pytest.raises(zkv.InvalidRequest):
            client.queue(**{"name": "q", **options})
    queue = client.queue("q", table=table)
    for options in ({"delay_s": -1}, {"txn": client}, {"value": (1,)}):
        with pytest.raises(zkv.InvalidRequest):
            await done(queue.put(**{"value": 1, **options}))


@dataclass
class Member:
    name: str
    is_banned: bool = False


@with_both_clients
async def test_compare_and_set_drops_only_the_fields_that_it_may(client: Any, table: str) -> None:
    users, members = client.table(table, codec=User), client.table(table, codec=Member)
    version = await done(members.put("ban/a", Member("a", True)))
    for _ in range(2):  # first with a version from elsewhere, then with one that the handle has read
        with pytest.raises(zkv.CodecError, match=r'may_drop=\["is_banned"\]') as refused:
            await done(users.put("ban/a", User("b"), if_version=version))
        assert refused.value.effect == "none"
        assert await done(users.get_entry("ban/a")) == (User("a"), version, None)
    with pytest.raises(zkv.ConditionFailed):
        await done(users.put("ban/a", User("b"), if_version=version + 1))
    version = await done(members.put("ban/a", Member("b", True), if_version=version))
    dropping = client.table(table, codec=User, may_drop=["is_banned"])
    version = await done(dropping.put("ban/a", User("c"), if_version=version))
    await done(users.put("ban/a", User("d"), if_version=version))
    assert await done(members.get("ban/a")) == Member("d")


@with_both_clients
async def test_conditional_write_drops_no_field_of_a_row_that_it_cannot_read(client: Any, table: str) -> None:
    version = await done(client.table(table, codec="json").put("ban/b", {"title": "a"}))
    with pytest.raises(zkv.CodecError, match="stored field title"):
        await done(client.table(table, codec=User).put("ban/b", User("a"), if_version=version))
    await done(client.table(table, codec=User, may_drop=["title"]).put("ban/b", User("a"), if_version=version))
    with pytest.raises(zkv.InvalidRequest, match="may_drop"):
        client.table(table, codec="json", may_drop=["title"])


@with_both_clients
async def test_transaction_drops_no_field_of_a_row_that_it_relies_on(client: Any, table: str) -> None:
    users, members = client.table(table, codec=User), client.table(table, codec=Member)
    version = await done(members.put("ban/c", Member("a", True)))

    async def write(handle: Any, value: Any, before: Callable[[Any], Any], **options: Any) -> None:
        async with block(client.transaction()) as txn:
            await done(before(handle.within(txn)))
            handle.within(txn).put("ban/c", value, **options)

    for before, options in [
        (lambda joined: joined.get("ban/c"), {}),
        (lambda joined: joined.scan(prefix="ban/c"), {}),
        (lambda joined: joined.check("ban/c", version=version), {}),
        (lambda _: None, {"if_version": version}),
    ]:
        with pytest.raises(zkv.CodecError, match="is_banned"):
            await write(users, User("b"), before, **options)
    await write(members, Member("b", True), lambda _: None, if_version=version)
    await write(users, User("c"), lambda _: None)  # a blind write replaces the row
    assert await done(members.get("ban/c")) == Member("c")
