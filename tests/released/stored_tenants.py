"""What format 9 added: tenants with documents, jobs and cached results, a restored copy, and a backup of one tenant.

`python -m tests.released.stored_tenants formatN-COMMIT.tar.xz` writes such an archive of the present tree.
"""

import datetime
import sys
import tempfile
import uuid
from collections.abc import Callable
from decimal import Decimal
from pathlib import Path

from pydantic import BaseModel

import zkv
from tests.cluster.backup_follower import Follower
from tests.released import stored
from tests.released.clients import command
from zkv.testing import Cluster, run_jobs

NAMES = ["acme", "ACME", "a.b/c d", "ä", "7", str(uuid.UUID(int=7)), "x" * 255, *(f"small {n}" for n in range(40))]
DAY = datetime.datetime(2026, 3, 1, tzinfo=datetime.UTC)
LONG = 20 * 365 * 86_400


class Bill(BaseModel):
    id: int
    owner: str
    total: Decimal
    made: datetime.datetime
    code: str | None = None
    text: str = ""


class Billing:
    """The app of the archive. `computed` begins each result that its cached function computes."""

    def __init__(self, client: zkv.Client, computed: str) -> None:
        self.app = app = client.app("billing")
        self._ran: list[tuple[str, str]] = []
        indexes = [zkv.Index("code", unique=True), zkv.Index([("total", -1), ("made", 1)])]
        self.bills = app.collection("bills", Bill, per_tenant=True, indexes=indexes)
        self.notes = app.collection("notes", per_tenant=True, indexes=[zkv.Index([("text", "text")])])
        self.plans = app.collection("plans")

        @app.task(per_tenant=True, unique="waiting")
        def send(owner: str) -> None:
            self._ran.append((zkv.current_job().tenant, owner))

        @app.memoize(ttl_s=LONG, per_tenant=True, name="page")
        def page(owner: str) -> str:
            return f"{computed} for {owner}"

        self.send, self.page = send, page

    def fill(self, name: str) -> None:
        self.app.tenants.create(name)
        with self.app.tenant(name):
            self.bills.insert_many(_bill(name, number) for number in range(1_500 if name == "acme" else 4))
            self.bills.update_one({"id": 1}, {"$set": {"text": "z" * (1_200_000 if name == "acme" else 3)}})
            self.bills.delete_one({"id": 2})
            self.notes.insert_one({"_id": 1, "text": "running dogs", "owner": name})
            self.send.using(id="first").enqueue(name)
            self.page(name)

    def describe(self, name: str) -> str:
        """Return what the tenant has, as `expected.json` records it."""
        with self.app.tenant(name):
            bills = self.bills
            found = [
                bills.count_documents({}),
                bills.distinct("owner"),
                len(bills.find_one({"id": 1}).text),
                bills.find_one({"code": "c3"}),
                [bill.id for bill in bills.find().sort([("total", -1), ("made", 1)]).limit(2)],
                bills.aggregate([{"$group": {"_id": None, "sum": {"$sum": "$total"}}}]).to_list(),
                self.notes.find({"$text": {"$search": "run"}}).to_list(),
                [job.arguments for job in self.app.jobs()],
            ]
        return repr(found)

    def refuses_duplicate(self, name: str) -> bool:
        try:
            with self.app.tenant(name):
                self.bills.insert_one(Bill(id=9_999, owner=name, total=0, made=DAY, code="c3"))
        except zkv.DocumentError as error:
            return error.code == 11000
        return False

    def run_jobs(self) -> list[tuple[str, str]]:
        """Run the due jobs, and return the tenant and the argument of each."""
        self._ran.clear()
        run_jobs(self.app)
        return sorted(self._ran)


def _bill(owner: str, number: int) -> Bill:
    made, code = DAY + datetime.timedelta(number % 300), f"c{number}" if number % 2 else None
    return Bill(id=number, owner=owner, total=Decimal(number % 97) / 4, made=made, code=code)


def fill(cluster: Cluster, client: zkv.Client, home: Path) -> dict[str, object]:
    billing = Billing(client, "stored")
    billing.plans.insert_one({"_id": "basic"})
    for name in ("dropped", "ACME"):
        billing.fill(name)
        billing.app.tenants.drop(name)
    for name in NAMES:
        billing.fill(name)
    command(cluster, "backup", str(home / "acme.zkv"), "--tenant", "billing/acme")
    command(cluster, "restore", str(home / "acme.zkv"), "--tenant", "billing/acme", "--as", "copy")
    return {name: billing.describe(name) for name in [*NAMES, "copy"]}


def make(archive: Path, home: Path, fill: Callable[[Cluster, zkv.Client, Path], dict[str, object]]) -> None:
    """Archive the data directories, a backup and the points of a cluster, with the result of `fill`."""
    (home / "points").mkdir()
    (home / "location").mkdir()
    with Cluster(nodes=3, data=home / "data") as cluster:
        with Follower(cluster, str(home / "points")) as follower, cluster.client(timeout_s=120) as client:
            expected = fill(cluster, client, home)
            follower.point_after_now()
        command(cluster, "backup", f"{home}/location/", "--keep", "7")
        cluster.terminate("node1")
        for name in ("node2", "node3", "coordinator"):
            cluster.kill(name)
    stored.pack(archive, home, expected)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(prefix="zkv-stored-") as scratch:
        make(Path(sys.argv[1]), Path(scratch), fill)
