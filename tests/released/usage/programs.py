"""Short programs: transactions, a MongoDB driver, and apps."""

import contextlib
from decimal import Decimal
from typing import Any

import pydantic
import pymongo

import zkv
import zkv.testing
from tests.released.usage import models as m
from tests.released.usage.case import Case, Site, expect


def skip_duplicates(site: Site) -> None:
    inbox = site.client.documents(site.name)
    inbox.events.insert_one({"_id": 2, "status": "done"})

    def take(txn: zkv.Transaction) -> None:
        with contextlib.suppress(zkv.DocumentError):
            inbox.within(txn).events.insert_many([{"_id": n, "status": "done"} for n in (1, 2, 3)], ordered=False)

    site.client.transact(take)


def update_key_field(site: Site) -> None:
    with pymongo.MongoClient(site.cluster.mongo_uri) as mongo:
        mongo.admin.command("shardCollection", f"{site.name}.events", key={"tenant": 1, "status": 1})
        mongo[site.name].events.insert_many({"tenant": "ada", "status": "open"} for _ in range(3))
        mongo[site.name].events.update_many({"tenant": "ada"}, {"$set": {"status": "done"}})


def read_events(site: Site) -> None:
    expect([event["status"] for event in site.client.documents(site.name).events.find()], ["done"] * 3)


class Item(pydantic.BaseModel):
    sku: str
    count: int = 1


class Cart(pydantic.BaseModel):
    items: list[Item]
    credits: int = 10
    remark: str = pydantic.Field("", validation_alias=pydantic.AliasChoices("remark", "note"))


def change_older_cart(site: Site) -> None:
    carts = site.client.app(site.name).collection("carts", Cart)
    carts.raw.insert_one({"items": [{"sku": "tea", "unused": 1}], "remark": "new"})
    expect(carts.update_many({"credits": {"$exists": False}}, {"$set": {"credits": 10}}).modified_count, 1)
    cart = carts.find_one({"credits": 10})
    carts.replace_one({"remark": "new"}, cart)
    carts.update_one({}, {"$set": {"items.0.count": 2}})


def read_cart(site: Site) -> None:
    found = site.client.app(site.name).collection("carts", Cart).find_one()
    expect(found, Cart(items=[Item(sku="tea", count=2)], remark="new"))


def in_app(value: object) -> Case:
    """The value must return equal as a document, and as the argument and the result of a task."""
    model = type(value)

    def declare(site: Site) -> tuple[Any, Any, Any]:
        app = site.client.app(site.name)

        @app.task(result_ttl_s=9 * 365 * 86_400)  # the archives keep the result
        def echo(argument: model) -> model:
            expect(argument, value)
            return argument

        return app, echo, app.collection("values", model)

    def write(site: Site) -> None:
        _, echo, values = declare(site)
        values.insert_one(value)
        echo.using(id="first").enqueue(value)

    def read(site: Site) -> None:
        app, echo, values = declare(site)
        expect(values.find_one(), value)
        zkv.testing.run_jobs(app, raises=True)
        expect(echo.job("first").result(timeout_s=30), value)
        echo.enqueue(value)  # this job runs after the upgrade

    return Case(write, read)


CASES = {
    "transaction that skips duplicates": Case(skip_duplicates, read_events),
    "update of a key field that places nothing": Case(update_key_field, read_events),
    "backfill and save of an older document": Case(change_older_cart, read_cart),
    "app with a dataclass": in_app(m.Square(3)),
    "app with a Struct": in_app(m.Reading("roof")),
    "app with a computed field": in_app(m.Basket(prices=(Decimal("1.10"),))),
    "app with a tagged union": in_app(m.Checkout(method=m.Cash())),
}
