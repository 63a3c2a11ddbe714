"""The part of `stored` that format 7 added: an app, a collection that its shard key places, and settings.

`continue_format_7` goes on with the stored state: it runs the jobs, invalidates a group, and changes a shard key.
"""

import dataclasses
import datetime
import decimal
import enum
import json
import sys
import uuid
from collections.abc import Callable
from typing import Any

import bson
from pymongo.collection import Collection

import zkv
from tests.released.clients import PASSWORD, YEARS, Clients, command, error_code
from zkv.testing import Cluster, run_jobs

LONG = 9 * 365 * 86_400  # delays and results of jobs end at ten years
ORDERS = 200
CUSTOMER = bson.ObjectId("0123456789abcdef01234567")
TUNED = {"grace_s": 777, "scrub_every_s": 99_999, "election_s": 2}


class State(enum.Enum):
    OPEN = "open"
    PAID = "paid"


@dataclasses.dataclass
class Line:
    product: str
    price: decimal.Decimal


@dataclasses.dataclass
class Order:
    id: uuid.UUID
    number: int
    customer: bson.ObjectId
    due: datetime.date
    at: datetime.datetime
    baking: datetime.timedelta
    state: State
    lines: list[Line]


def order(n: int) -> Order:
    due, at = datetime.date(2027, 1, 1 + n % 28), datetime.datetime(2026, 12, 25, 8, n % 60, tzinfo=datetime.UTC)
    lines = [Line("bread", decimal.Decimal(n) / 100)]
    return Order(uuid.UUID(int=n), n, CUSTOMER, due, at, datetime.timedelta(minutes=n), list(State)[n % 2], lines)


class Bakery:
    """The app. `ran` has the jobs that this object has run. Its cached functions return `computed`."""

    def __init__(self, client: zkv.Client, computed: str) -> None:
        self.app = app = client.app("bakery")
        self.ran = ran = []
        self.orders = app.collection("orders", Order, indexes=["due", zkv.Index("number", unique=True)])
        self.labels = app.queue("labels")

        @app.task(result_ttl_s=LONG)
        def bill(order: Order, copies: int = 1) -> Line:
            ran.append(("bill", order.number))
            return Line(f"{copies} for {order.customer}", order.lines[0].price)

        @app.task(queue="money", result_ttl_s=LONG)
        def pay(txn: zkv.Transaction, number: int) -> int:
            return (
                self.orders.within(txn).update_one({"number": number}, {"$set": {"state": State.PAID}}).modified_count
            )

        @app.task(key=lambda city, number: city, concurrency=1)
        def deliver(city: str, number: int) -> None:
            ran.append((city, number))

        @app.task(rate="2/3000d", unique="waiting")
        def advertise(number: int) -> None:
            ran.append(("advertise", number))

        @app.task(final=LookupError, result_ttl_s=LONG)
        def mail(address: str) -> str:
            if computed == "stored":
                raise zkv.Postpone(LONG) if address == "away" else LookupError(f"no mailbox {address}")
            return f"sent to {address}"

        @app.memoize(ttl_s=LONG, name="menu", group="tenant", ignore=["request"])
        def menu(tenant: str, page: int = 1, request: object = None) -> Line:
            return Line(computed, decimal.Decimal(page))

        @app.memoize(ttl_s=LONG, name="regulars")
        def regulars(customer, since):
            return {"who": customer, "how": computed}

        self.bill, self.pay, self.deliver, self.advertise, self.mail = bill, pay, deliver, advertise, mail
        self.menu, self.regulars = menu, lambda: regulars(CUSTOMER, datetime.date(2020, 1, 1))


def fill_format_7(cluster: Cluster, clients: Clients) -> None:
    command(cluster, "tune", "--grace", "777", "--scrub-every", "99999", "--election", "2")
    command(cluster, "role", "grant", "baker", "write", "documents.bakery.*")
    command(cluster, "user", "add", "bea", "--role", "baker", stdin=PASSWORD + "\n")
    command(cluster, "user", "limit", "bea", "--requests", "321", "--bytes", "54321")
    fill_app(clients.native)
    fill_readings(clients.mongo.meters.readings)
    with clients.databases[0].pipeline(transaction=False) as pipe:
        for n in range(300):
            pipe.set(f"piped:{n}", n, ex=YEARS)
        pipe.execute()


def fill_app(client: zkv.Client) -> None:
    shop = Bakery(client, "stored")
    shop.app.task(name="leap_day", queue="nightly", cron="0 3 29 2 *", timezone="Europe/Madrid")(lambda: None)
    shop.orders.insert_many([order(n) for n in range(1, ORDERS)])
    shop.bill.using(id="done").enqueue(order(7), copies=3)
    shop.mail.using(id="dead").enqueue("nobody")
    shop.mail.using(id="postponed").enqueue("away")
    for n in range(4):
        shop.advertise.using(id=str(n)).enqueue(n)
    sys.tracebacklimit = 0  # keeps the paths of this machine out of the dead letter
    run_jobs(shop.app, raises=False)
    del sys.tracebacklimit
    shop.bill.using(id="delayed", delay_s=LONG).enqueue(order(8))
    shop.bill.using(id="cancelled").enqueue(order(9)).cancel()
    for n in range(10, 30):
        shop.bill.using(id=str(n)).enqueue(order(n))
        shop.deliver.enqueue(("Oslo", "Rome")[n % 2], n)
    for tenant in ("ada", "bob", "eve"):
        shop.menu(tenant), shop.menu(tenant, 2)
    shop.regulars()

    def place(txn: zkv.Transaction) -> None:
        shop.orders.within(txn).insert_one(order(0))
        shop.pay.using(id="0").within(txn).enqueue(0)
        shop.labels.within(txn).put({"for": CUSTOMER})
        shop.menu.within(txn).invalidate_group("eve")

    shop.app.transact(place)


def fill_readings(readings: Collection) -> None:
    readings.database.client.admin.command("shardCollection", "meters.readings", key={"site.tenant": 1, "at": 1})
    readings.create_index([("site.tenant", 1), ("serial", 1)], unique=True)
    readings.create_index("code", unique=True)
    readings.insert_many(
        {"_id": n, "site": {"tenant": tenants()[n % 12]}, "at": n, "serial": n, "code": n} for n in range(360)
    )
    readings.insert_one({"_id": "no key", "code": -1})
    for n in range(0, 60, 12):
        readings.update_one({"_id": n}, {"$set": {"site.tenant": f"moved {n}"}})
    readings.delete_one({"_id": 13})


def tenants() -> list[object]:
    """One value of each usual type, because a later release must hash each to the same bucket."""
    others = [CUSTOMER, bson.Binary.from_uuid(uuid.UUID(int=5)), datetime.datetime(2026, 1, 1), bson.Decimal128("1.10")]
    return ["ada", "Åsa", 7, 2**40, 2.5, True, None, {"org": 1}, *others]


def shown(cluster: Cluster, *words: str) -> Any:
    """The JSON output of a command."""
    return json.loads(command(cluster, *words, "--json"))


def plain(value: Line) -> list[str]:
    """A model as a tuple, with texts that no version of a library changes."""
    return [str(part) for part in dataclasses.astuple(value)]


def duplicate(write: Callable[[], object]) -> int | None:
    try:
        write()
    except zkv.DocumentError as error:
        return error.code
    return None


def read_format_7(cluster: Cluster, clients: Clients, *, has_labels: bool = True) -> dict[str, object]:
    """A cached result without a label is a miss. Without `has_labels`, the functions compute what was stored."""
    shop, readings = Bakery(clients.native, "computed again" if has_labels else "stored"), clients.mongo.meters.readings
    states = [shop.bill.job(name).status().state for name in ("done", "delayed", "cancelled", "10")]
    dead = shop.mail.job("dead").status()
    is_restored = not (cluster.folder_of("node1").parents[1] / "backup.key").exists()  # a backup has no settings
    return {
        "typed": shop.orders.find().sort("number").to_list() == [order(n) for n in range(ORDERS)],
        "typed, as BSON": bson.encode(readings.database.client.bakery.orders.find_one({"number": 5})),
        "typed, by index": sorted(
            one.number for one in shop.orders.find({"due": datetime.date(2027, 1, 5)}, hint="due_1")
        ),
        "typed, unique": duplicate(lambda: shop.orders.insert_one(dataclasses.replace(order(999), number=3))),
        "states of jobs": (states, shop.mail.job("postponed").status().state),
        "ids of jobs": [
            (job.id, job.is_new) for job in (shop.bill.using(id=name).enqueue(order(1)) for name in ("done", "delayed"))
        ],
        "result": plain(shop.bill.job("done").result(timeout_s=20)),
        "dead letter": (dead.state, dead.attempts, "no mailbox nobody" in dead.error, "LookupError" in dead.traceback),
        "schedule": [
            (one["task"], one["cron"], one["timezone"])
            for one in shown(cluster, "queues", "schedules", "--app", "bakery")
        ],
        "cached": (plain(shop.menu("ada", request=object())), plain(shop.menu(page=2, tenant="bob")), shop.regulars()),
        "limit of a user": [
            (one["requests_per_s"], one["bytes_per_s"])
            for one in shown(cluster, "user", "list")["users"]
            if one["name"] == "bea"
        ],
        "settings": is_restored or TUNED.items() <= shown(cluster, "tune").items(),
        "placed": [
            sorted(str(one["_id"]) for one in readings.find({"site.tenant": tenant}))
            for tenant in [*tenants(), "moved 24"]
        ],
        "placed, by _id": [readings.find_one({"_id": n}, {"at": 1}) for n in (*range(40), "no key")],
        "placed, unique": [
            error_code(lambda same=same: readings.insert_one({"site": {"tenant": "Åsa"}, "code": -2} | same))
            for same in ({"_id": 24}, {"serial": 1}, {"code": 2})
        ],
        "placed, valid": readings.database.validate_collection("readings")["valid"],
    }


CONTINUED = {
    "queued jobs": list(range(10, 30)),
    "jobs of one key": [list(range(10, 30, 2)), list(range(11, 30, 2))],
    "rate, used up": ([], "queued"),
    "arguments": [f"1 for {CUSTOMER}", "0.29"],
    "job with a transaction": (1, "paid"),
    "requeued": "sent to nobody",
    "queue of an app": {"for": CUSTOMER},
    "groups": ["computed again", "stored", "computed again"],
    "placed, changed": ([24], 0, 360),
}


def continue_format_7(cluster: Cluster, clients: Clients) -> dict[str, object]:
    """This changes the stored state, so a new archive records CONTINUED instead."""
    shop, readings = Bakery(clients.native, "computed again"), clients.mongo.meters.readings
    command(cluster, "queues", "requeue", "tasks:default", "--app", "bakery", "--all")
    run_jobs(shop.app)
    shop.menu.invalidate_group("nobody")  # it drops the results whose stamps do not show their groups
    for tenant in ("ada", "bob"):
        Bakery(clients.native, "stored").menu(tenant, 2)
    shop.menu.invalidate_group("ada")
    readings.update_one({"_id": 24}, {"$set": {"site.tenant": "moved again"}})

    def numbers(name: str) -> list[int]:
        return [number for what, number in shop.ran if what == name]

    moved = [one["_id"] for one in readings.find({"site.tenant": "moved again"})]
    return {
        "queued jobs": sorted(numbers("bill")),
        "jobs of one key": [numbers("Oslo"), numbers("Rome")],
        "rate, used up": (numbers("advertise"), shop.advertise.job("3").status().state),
        "arguments": plain(shop.bill.job("29").result(timeout_s=20)),
        "job with a transaction": (
            shop.pay.job("0").result(timeout_s=20),
            shop.orders.find_one({"number": 0}).state.value,
        ),
        "requeued": shop.mail.job("dead").result(timeout_s=20),
        "queue of an app": shop.labels.claim(timeout_s=20).value,
        "groups": [shop.menu(tenant, 2).product for tenant in ("ada", "bob", "eve")],
        "placed, changed": (moved, readings.count_documents({"site.tenant": "moved 24"}), readings.count_documents({})),
    }
