"""What format 10 added: a ranked text index, a recorded tag and stored name, both kinds of job ids, a cached result
that is derived from another, and the kept changes of a tenant's collection.

`python -m tests.released.stored_desk formatN-COMMIT.tar.xz` writes such an archive of the present tree.
"""

import datetime
import sys
import tempfile
from pathlib import Path
from typing import Literal

from pydantic import BaseModel, Field

import zkv
from tests.released import stored_tenants
from tests.released.clients import command
from tests.released.stored_app import LONG
from zkv.testing import Cluster, run_jobs

NAMES = ["acme", "a.b/c d", "ä"]
SUBJECTS = [
    "shipping delayed",
    "Ship the refund",
    "happy O'Brien",
    "invoice refused",
    "refund of a late invoice",
    "Müller ships",
]
PAST, FUTURE = (datetime.datetime(year, 1, 1, tzinfo=datetime.UTC) for year in (2020, 2100))


class Ticket(BaseModel):
    id: int
    subject: str
    town: str = Field("Rome", alias="city")


class User(BaseModel):
    id: int


class Admin(User):
    role: Literal["admin"] = "admin"


class Login(BaseModel):
    id: int
    ends: datetime.datetime


class Desk:
    """The app of the archive. Its inner cached function returns `computed`."""

    def __init__(self, client: zkv.Client, computed: str) -> None:
        self.app = app = client.app("desk")
        self._ran: list[str] = []
        self.tickets = app.collection("tickets", Ticket, per_tenant=True, indexes=[zkv.Index([("subject", "text")])])
        self.users = app.collection("people", User, per_tenant=True, tag="role")
        self.admins = app.collection("people", Admin, per_tenant=True, tag="role")
        expiry = zkv.Index("ends", expireAfterSeconds=0)
        self.logins = app.collection("logins", Login, per_tenant=True, indexes=[expiry])

        @app.task(per_tenant=True, unique="once", result_ttl_s=LONG)
        def credit(what: str) -> None:
            self._ran.append(what)

        @app.task(per_tenant=True, unique="waiting")
        def publish(what: str) -> None:
            self._ran.append(what)

        @app.memoize(ttl_s=LONG, per_tenant=True, name="inner")
        def inner() -> str:
            return computed

        @app.memoize(ttl_s=LONG, per_tenant=True, name="outer")
        def outer() -> str:
            return f"outer {inner()}"

        self.credit, self.publish, self.inner, self.outer = credit, publish, inner, outer

    def fill(self, name: str) -> None:
        self.app.tenants.create(name)
        with self.app.tenant(name):
            self.tickets.insert_one(Ticket(id=0, subject="first"))
            with self.tickets.watch(timeout_s=30) as watcher:
                self.tickets.insert_many(map(_ticket, range(1, 600 if name == "acme" else 9)))
                next(watcher)
            self.tickets.delete_one({"id": 3})
            self.users.insert_one(User(id=1))
            self.admins.insert_one(Admin(id=2))
            self.logins.insert_many([Login(id=1, ends=PAST), Login(id=2, ends=FUTURE)])
            self.credit.using(id="paid").enqueue("credit")
            self.outer()

    def describe(self, name: str) -> str:
        """Return what the tenant has, as `expected.json` records it."""
        with self.app.tenant(name):
            found = [
                [self.search(words) for words in ("shipp", "invoices ref", "brien", "happy", "müller")],
                self.tickets.count_documents({"$text": {"$search": "refund ship"}}),
                self.tickets.find_one({"town": "Rome"}, sort=[("id", 1)]),
                self.admins.find().to_list(),
                self.users.count_documents({}),
                self.logins.find().to_list(),
            ]
        return repr(found)

    def search(self, words: str) -> list[int]:
        return sorted(one.id for one in self.tickets.search(words).to_list())

    def run_jobs(self) -> list[str]:
        """Run the due jobs, and return the argument of each."""
        self._ran.clear()
        run_jobs(self.app)
        return sorted(self._ran)


def _ticket(number: int) -> Ticket:
    return Ticket(id=number, subject=f"{SUBJECTS[number % 6]} {'again ' * (number % 5)}")


def fill(cluster: Cluster, client: zkv.Client, home: Path) -> dict[str, object]:
    desk = Desk(client, "stored")
    for name in NAMES:
        desk.fill(name)
    desk.run_jobs()
    for name in NAMES:
        with desk.app.tenant(name):
            desk.publish.using(id="page").enqueue("publish")
    command(cluster, "backup", str(home / "acme.zkv"), "--tenant", "desk/acme")
    return {name: desk.describe(name) for name in NAMES}


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(prefix="zkv-stored-") as scratch:
        stored_tenants.make(Path(sys.argv[1]), Path(scratch), fill)
