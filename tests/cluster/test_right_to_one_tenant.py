"""A user with the right to one tenant reads it through each interface, and reads nothing of another (rule 123)."""

import asyncio
import json
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from itertools import count
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import ProxyHandler, Request, build_opener

import pymongo
import pytest
import redis

import zkv
from tests.cluster.users import target
from tests.cluster.waits import wait_until
from tests.gateway.dashboard.app_routes import sender
from tests.gateway.http.memory_gateway import basic
from zkv.backup.users import archived_access, mirror_access
from zkv.cli.main import run
from zkv.client import tenant_grants
from zkv.client.documents import copies
from zkv.core.access.scram import ITERATIONS_MIN, make_verifier
from zkv.core.client.users import requests
from zkv.core.formats import apps, tenants
from zkv.documents.store.catalogue import placements
from zkv.net.keys import PROCESS_KEYS
from zkv.testing import Cluster

pytestmark = [pytest.mark.cluster, pytest.mark.slow]

PARTITION = tenants.partition_of("billing", "acme")
NEIGHBOUR = next(
    one for one in map("acme-secret{}".format, count()) if tenants.partition_of("billing", one) == PARTITION
)
Command = Callable[..., tuple[int, str]]


@dataclass
class Bill:
    id: int
    note: str


class Billing:
    def __init__(self, app: zkv.App) -> None:
        self.app = app
        self.bills = app.collection("bills", Bill, per_tenant=True, indexes=[zkv.Index([("note", "text")])])
        self.files = app.collection("files", per_tenant=True)
        self.plans = app.collection("plans")
        self.send = app.task(name="send", per_tenant=True)(lambda: None)
        self.total = app.memoize(name="total", ttl_s=600, per_tenant=True)(lambda: "secret result")

    def fill(self, name: str) -> None:
        self.app.tenants.create(name)
        with self.app.tenant(name):
            self.bills.insert_many([Bill(number, f"paid by {name}") for number in range(3)])
            self.files.insert_one({"_id": 0, "content": name * (1_500_000 // len(name))})
            self.send.enqueue()
            self.total()


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=3, secure=True) as started:
        yield started


@pytest.fixture(scope="module")
def owner(cluster: Cluster) -> Iterator[Billing]:
    with cluster.client(timeout_s=60) as client:
        billing = Billing(client.app("billing"))
        billing.plans.insert_one({"_id": 0, "name": "secret plan"})
        for name in "acme", NEIGHBOUR:
            billing.fill(name)
        add_reader(client, "sam", "acme")
        cluster.start("gateway1")
        yield billing


def add_reader(client: zkv.Client, user: str, tenant: str) -> None:
    tenant_grants.grant(client, user, "billing", tenant)
    client.ask(requests.add_user(user, make_verifier(user * 2, bytes(16), ITERATIONS_MIN), [user])).result()


@pytest.fixture
def sam(cluster: Cluster, owner: Billing) -> Iterator[Billing]:
    with zkv.connect(target(cluster, "sam", "samsam"), timeout_s=60) as client:
        yield Billing(client.app("billing"))


@pytest.fixture
def command(cluster: Cluster, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> Command:
    def command(*words: object, user: str = "", at: Cluster = cluster) -> tuple[int, str]:
        address = target(at, user, user * 2) if user else f"zkv://{at.address}/?keys={at.keys}"
        status = run([*map(str, words), "--address", address])
        PROCESS_KEYS.clear()
        return status, "".join(capsys.readouterr())

    monkeypatch.setenv("COLUMNS", "200")
    return command


def reads(billing: Billing) -> list[Callable[[], object]]:
    app, bills = billing.app, billing.bills
    join = [{"$lookup": {"from": "bills", "localField": "_id", "foreignField": "_id", "as": "same"}}]
    return [
        lambda: list(bills.find()),
        lambda: bills.find_one({"id": 1}),
        lambda: bills.count_documents({}),
        lambda: list(bills.search("paid")),
        lambda: list(bills.raw.aggregate([*join, {"$unionWith": "bills"}])),
        lambda: billing.files.find_one({}),
        lambda: list(app.collection("absent", per_tenant=True).find()),
        lambda: app.transact(lambda txn: list(bills.within(txn).find())),
        lambda: app.sql("SELECT * FROM bills ORDER BY id").to_list(),
        lambda: bills.watch().token != "",
        lambda: app.client.documents(f"billing:{app.current_tenant()}").list_collection_names(),
    ]


def refusals(calls: list[Callable[[], object]]) -> list[str]:
    found = []
    for call in calls:
        with pytest.raises(zkv.AccessDeniedError) as raised:
            call()
        found.append(str(raised.value))
    return found


def test_the_client_reads_what_the_owner_reads(cluster: Cluster, owner: Billing, sam: Billing) -> None:
    async def read() -> int:
        async with await zkv.connect_async(target(cluster, "sam", "samsam"), timeout_s=60) as client:
            return await client.documents("billing:acme").bills.count_documents({})

    with owner.app.tenant("acme"):
        expected = [read() for read in reads(owner)]
    with sam.app.tenant("acme"):
        assert [read() for read in reads(sam)] == expected
    assert ("acme" in sam.app.tenants, asyncio.run(read())) == (True, 3)


def test_the_client_reads_nothing_else_and_changes_nothing(sam: Billing) -> None:
    app, client = sam.app, sam.app.client
    texts = []
    for name in NEIGHBOUR, "absent":
        with app.tenant(name):
            texts.append(refusals(reads(sam)))
    assert texts[0] == texts[1]
    shared = [lambda: app.tenants.names(), lambda: app.tenants.drop("acme"), lambda: app.tenants.create("new")]
    shared += [lambda: app.sql("SELECT * FROM bills", all_tenants=True).to_list(), lambda: sam.plans.find_one({})]
    shared += [lambda: list(client.scan(table=apps.TABLE)), lambda: client.documents("billing").list_collection_names()]
    with app.tenant("acme"):
        join = [{"$lookup": {"from": "plans", "pipeline": [], "as": "plans"}}]
        own = [sam.send.enqueue, sam.total, lambda: list(app.jobs()), lambda: list(sam.files.aggregate(join))]
        own += [lambda: sam.bills.insert_one(Bill(9, "")), lambda: sam.bills.delete_many({}), sam.files.drop]
        assert "secret" not in str([texts, refusals(own + shared)])


def test_a_name_that_is_also_shared_is_read_unless_its_adoption_is_incomplete(owner: Billing, sam: Billing) -> None:
    client = owner.app.client
    for name, state in ("adopted", placements.ADOPTED), ("copying", placements.COPYING):
        for database in "billing", "billing:acme":
            client.documents(database)[name].insert_one({"_id": database})
        client.put(placements.record_key("billing", name), state, table=apps.TABLE)
    with sam.app.tenant("acme"):
        assert list(sam.app.collection("adopted", per_tenant=True).find()) == [{"_id": "billing:acme"}]
        with pytest.raises(zkv.InvalidRequest, match="is shared"):
            sam.app.collection("copying", per_tenant=True).find_one({})


def test_watchers_reports_and_copies_follow_the_tenant(owner: Billing, sam: Billing) -> None:
    late = sam.app.collection("late", per_tenant=True)
    with sam.app.tenant("acme"):
        watcher = late.watch(timeout_s=30)
        sam.app.sql("SELECT count(*) FROM bills").to_list()
    owner.app.tenants.drop(NEIGHBOUR)
    owner.fill(NEIGHBOUR)
    for name in NEIGHBOUR, "acme":
        with owner.app.tenant(name):
            owner.app.collection("late", per_tenant=True).insert_many([{"_id": n, "of": name} for n in range(600)])
            owner.bills.update_one({"id": 0}, {"$set": {"note": f"paid late by {name}"}})
    with sam.app.tenant("acme"):
        assert next(watcher).document == {"_id": 0, "of": "acme"}
        assert sam.app.sql("SELECT note FROM bills WHERE id = 0").to_list() == [{"note": "paid late by acme"}]
        pool = copies.pool_of_process()
        before = pool.answered
        wait_until(lambda: late.count_documents({"of": "acme"}) == 600 and pool.answered > before, "a copy answers")


def test_commands_export_and_report_only_the_tenant(
    owner: Billing, command: Command, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    declared = "bills = app.collection('bills', make_dataclass('Bill', [('id', int)]), per_tenant=True)"
    lines = ["import zkv", "from dataclasses import make_dataclass", "app = zkv.App('billing')", declared]
    (tmp_path / "billing_of_sam.py").write_text("\n".join(lines))
    monkeypatch.chdir(tmp_path)
    for name, status in ("acme", 0), (NEIGHBOUR, 1):
        assert command("export", "out.jsonl", "--documents", "billing.bills", "--tenant", name, user="sam")[0] == status
        report = command(
            "sql", "billing_of_sam", "SELECT count(*) n FROM bills", "--tenant", name, "--json", user="sam"
        )
        assert (report[0], '"n":3' in report[1].replace(" ", "")) == (status, not status), report
    assert (tmp_path / "out.jsonl").read_text().count("by acme") == 3
    refused = ["tenants list billing", "tenants show billing acme", "backup out.zkv --tenant billing/acme", "role list"]
    for words in [*refused, "queues jobs --app billing --tenant acme", "top", "export --table documents"]:
        status, text = command(*words.split(), user="sam")
        assert (status, "secret" in text) == (1, False), (words, text)
    for words in "status --json", "health", "tables":
        assert "secret" not in command(*words.split(), user="sam")[1]
    assert "secret" not in str(owner.app.client.shard_map())


def test_gateways_and_console_show_only_the_tenant(cluster: Cluster, owner: Billing) -> None:
    def get(path: str) -> tuple[int, str]:
        request = Request(cluster.http_url + path, headers={"Authorization": basic("sam")})
        try:
            with build_opener(ProxyHandler({})).open(request, timeout=60) as response:
                return response.status, response.read().decode()
        except HTTPError as error:
            with error:
                return error.code, error.read().decode()

    with pymongo.MongoClient(cluster.gateway().mongo_uri, username="sam", password="samsam") as driver:
        assert driver.list_database_names() == ["billing:acme"]
        with driver["billing:acme"].watch() as stream:
            for name in NEIGHBOUR, "acme":
                with owner.app.tenant(name):
                    owner.files.update_one({}, {"$set": {"seen by": name}})
            assert next(stream)["updateDescription"]["updatedFields"] == {"seen by": "acme"}
    other = redis.Redis("127.0.0.1", cluster.gateway().redis_port, username="sam", password="samsam")
    with other, pytest.raises(redis.exceptions.NoPermissionError):
        other.get("key")

    def send(route: str, body: object = None, source: str | None = None, **query: str) -> dict[str, object]:
        answer = sender(cluster, "billing")(route, body, user="sam", source=source, queue=None, **query)
        assert "secret" not in json.dumps(answer)
        return answer

    sources = send("collections", database=f"billing:{NEIGHBOUR}")["sources"]
    assert {(one["tenant"], one["may_write"]) for one in sources} == {("acme", False)}
    assert len(send("items", source="billing:acme.bills", kind="documents")["items"]) == 3
    edit = {"action": "set", "name": "", "seen": "", "value": "{}"}
    refused = [send("item", edit, "billing:acme.bills", kind="documents"), send("items", source="documents")]
    refused += [send("items", source=one, kind="documents") for one in (f"billing:{NEIGHBOUR}.bills", "billing.plans")]
    refused += [send(route, source="documents.billing.*") for route in ("tenants", "tenant", "queues", "jobs")]
    assert [one["status"] for one in refused] == [403] * len(refused)
    for route in "hot-keys", "events", "apps", "dead-counts", "tenant-apps", "sources":
        assert send(route)["status"] == 200
    assert get("/metrics")[0] == 403
    assert "secret" not in str([get(path) for path in ("/v1/tables", "/healthz", "/readyz", "/")])


def test_a_restore_ends_the_right_and_a_backup_of_the_users_carries_it(
    cluster: Cluster, owner: Billing, command: Command, tmp_path: Path
) -> None:
    def read(at: Cluster = cluster, name: str = "initech") -> int:
        return command("export", "--documents", "billing.bills", "--tenant", name, user="ida", at=at)[0]

    def states(at: Cluster = cluster) -> list[str]:
        grants = json.loads(command("role", "list", "--json", at=at)[1])["grants"]
        return [one["tenant"]["state"] for one in grants if one["role"] == "ida"]

    owner.fill("initech")
    add_reader(owner.app.client, "ida", "initech")
    grant = "role grant ida read --tenant billing/initech"
    whole = tmp_path / "whole.zkv"
    assert command("backup", whole)[0] == 0
    assert "grant it again" not in command("restore", whole, "--tenant", "billing/initech", "--as", "copy")[1]
    assert (read(), read(name="copy"), states()) == (0, 1, ["present"])

    status, text = command("restore", whole, "--tenant", "billing/initech", "--replace")
    assert (status, f"grant it again: zkv {grant}\n" in text, "sam" in text) == (0, True, False)
    assert (read(), states()) == (1, ["replaced"])
    assert (command(*grant.split())[0], read(), states()) == (0, 0, ["present"])
    owner.app.tenants.drop("initech")
    assert (read(), states()) == (1, ["dropped"])
    assert (command(*grant.replace("grant", "revoke").split())[0], states()) == (0, [])

    with Cluster(nodes=1, secure=True) as other:
        assert command("restore", whole, "--pause-tasks", at=other)[0] == 0
        assert (read(other), read(other, "acme"), states(other)) == (0, 1, ["present"])
        with other.client(timeout_s=60) as client:
            client.app("billing").tenants.drop("acme")
            Billing(client.app("billing")).fill("acme")
            mirror_access(client, archived_access(owner.app.client))  # as a standby does
            assert client.access_rules().policy.roles == owner.app.client.access_rules().policy.roles
        assert command("export", "--documents", "billing.bills", "--tenant", "acme", user="sam", at=other)[0] == 1


def test_wrong_grants_are_refused(owner: Billing, command: Command) -> None:
    for words in "write --tenant billing/acme", "read --tenant billing", "read", "read t --tenant billing/acme":
        assert command("role", "grant", "new", *words.split())[0] == 2, words
    assert "has no tenant 'absent'" in command("role", "grant", "new", "read", "--tenant", "billing/absent")[1]
    assert "new" not in command("role", "list")[1]
