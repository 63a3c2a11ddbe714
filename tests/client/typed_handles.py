"""Examples for `mypy --strict`; they do not run. An ignored error must occur, or its comment is an error itself."""

from dataclasses import dataclass
from typing import Any, assert_type

import msgspec

import zkv


@dataclass
class User:
    name: str


class Mail(msgspec.Struct):
    to: str


class Fraction:
    def encode(self, value: float) -> bytes:
        return value.hex().encode()

    def decode(self, data: bytes) -> float:
        return float.fromhex(data.decode())


def codecs(client: zkv.Client) -> None:
    assert_type(client.table("t"), zkv.Table[bytes])
    assert_type(client.table("t", codec="text"), zkv.Table[str])
    assert_type(client.table("t", codec="json"), zkv.Table[Any])
    assert_type(client.table("t", codec="msgpack"), zkv.Table[Any])
    assert_type(client.table("t", codec=User), zkv.Table[User])
    assert_type(client.table("t", codec=list[Mail]), zkv.Table[list[Mail]])
    assert_type(client.table("t", codec=Fraction()), zkv.Table[float])
    assert_type(client.queue("q"), zkv.Queue[Any])
    assert_type(client.queue("q", codec="bytes", lease_s=5), zkv.Queue[bytes])
    assert_type(client.queue("q", codec="text"), zkv.Queue[str])
    assert_type(client.tables(), list[str])
    client.table("t", codec="pickle")  # type: ignore[call-overload]
    client.queue("q", lease=5)  # type: ignore[call-overload]


def table(users: zkv.Table[User], txn: zkv.Transaction) -> None:
    assert_type(users.get("a"), User | None)
    assert_type(users.get("a", 0), User | int)
    assert_type(users.get_entry("a"), zkv.TableEntry[User] | None)
    assert_type(users.mget(["a"]), dict[str, User])
    assert_type(users.mput({b"a": User("a")}), dict[bytes, int])
    assert_type(next(users.scan()), tuple[str, User])
    assert_type(next(users.scan(prefix=b"")), tuple[bytes, User])
    assert_type(next(users.watch()), zkv.TableChange[str, User])
    assert_type(users.within(txn).get("a"), User | None)
    assert_type(users.within(txn).scan(prefix="a"), list[tuple[str, User]])
    users.put("a", "text")  # type: ignore[arg-type]


def worker(client: zkv.Client) -> None:
    for job in client.queue("mail", codec=Mail):
        with job:
            assert_type(job.value, Mail)
    client.queue("mail", codec=Mail).put(User("a"))  # type: ignore[arg-type]


async def with_asyncio(client: zkv.AsyncClient) -> None:
    users = client.table("users", codec=User)
    assert_type(users, zkv.AsyncTable[User])
    assert_type(await users.get("a"), User | None)
    assert_type([row async for row in users.scan()], list[tuple[str, User]])
    async for job in client.queue("mail", codec=Mail):
        async with job, client.transaction() as txn:
            assert_type(job.value, Mail)
            assert_type(await users.within(txn).mget(["a"]), dict[str, User])
            await job.ack(txn)


async def memoized(client: zkv.LazyClient, async_client: zkv.AsyncLazyClient, txn: zkv.Transaction) -> None:
    @client.table("t", codec=User | None).memoize(ttl_s=5)
    def user(name: str) -> User | None:
        return User(name)

    @async_client.table("t", codec="json").memoize(ttl_s=5)
    async def length(name: str) -> int:
        return len(name)

    assert_type(user("a"), User | None)
    assert_type(await length(name="a"), int)
    user(1)  # type: ignore[arg-type]
    user.within(txn).invalidate(1)  # type: ignore[arg-type]
    await length.invalidate(1)  # type: ignore[arg-type]


async def tasks(app: zkv.App, async_app: zkv.AsyncApp, txn: zkv.Transaction, async_txn: zkv.AsyncTransaction) -> None:
    @app.task(max_attempts=12, key=lambda url, body: url, concurrency=2, rate="10/s")
    def deliver(url: str, body: Mail) -> int:
        return 200

    @app.task
    def book(txn: zkv.Transaction, user: User) -> None: ...

    @async_app.task
    async def greet(txn: zkv.AsyncTransaction, user: User) -> str:
        return user.name

    @app.task
    async def count(text: str) -> int:
        return len(text)

    @app.task
    def keep(anything: Any) -> None: ...

    @app.task(cron="0 3 * * *")
    def purge() -> None: ...

    assert_type(deliver.using(id="7").enqueue("url", body=Mail("a")).result(), int)
    assert_type(book.within(txn).enqueue(User("a")), zkv.JobHandle[None])
    assert_type(await book.within(async_txn).enqueue(User("a")), zkv.AsyncJobHandle[None])
    assert_type(await (await greet.enqueue(User("a"))).result(), str)
    assert_type(greet.blocking.job("7").result(), str)
    assert_type(count.enqueue("a").result(), int)
    keep.enqueue(7)
    purge.enqueue(7)  # type: ignore[call-arg]
    deliver.enqueue("url", User("a"))  # type: ignore[arg-type]
    deliver.enqueue("url")  # type: ignore[call-arg]
    book.enqueue(txn)  # type: ignore[arg-type]
    count.enqueue("a").result().upper()  # type: ignore[attr-defined]
    greet.enqueue(User("a"))  # type: ignore[unused-coroutine]
    app.task(attempts=3)  # type: ignore[call-overload]


def typed_collections(app: zkv.App, txn: zkv.Transaction) -> None:
    users = app.collection("users", User, indexes=[zkv.Index("name", unique=True)])
    assert_type(users.within(txn).find_one({"name": "ada"}), User | None)
    assert_type(users.find().sort("name").to_list(), list[User])
    assert_type(app.collection("users"), zkv.Collection)
    assert_type(app.client.documents("shop").collection("mails", Mail), zkv.TypedCollection[Mail])
    users.insert_one(Mail("ada"))  # type: ignore[arg-type]  # another model


async def async_typed_collections(app: zkv.AsyncApp, txn: zkv.AsyncTransaction) -> None:
    users = app.collection("users", User).within(txn)
    assert_type(await users.find_one_and_update({}, {"$set": {"name": "ada"}}), User | None)
    assert_type([user async for user in users.find().limit(1)], list[User])
    await users.replace_one({}, {"name": "ada"})  # type: ignore[arg-type]  # no model


async def tenants(app: zkv.App) -> None:
    assert_type(app.collection("c", User, per_tenant=True, indexes=["name"]), zkv.TypedCollection[User])
    assert_type(app.collection("c", per_tenant=True, indexes=["name"]), zkv.Collection)
    assert_type(await app.aio.collection("c", User, per_tenant=True).find_one(), User | None)
    assert_type(app.tenant(7), zkv.TenantBlock)
    app.collection("c", indexes=["name"])  # type: ignore[call-overload]
