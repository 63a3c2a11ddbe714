"""Backups bring back tenants with their documents, indexes, jobs and dead letters: all of them, an app's, or one."""

import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from itertools import count
from pathlib import Path
from secrets import token_hex
from threading import Event

import msgspec
import pytest

import zkv
from tests.cluster.backup_follower import Follower
from zkv.backup.encryption import load_keys
from zkv.backup.locations import locate
from zkv.backup.points.recording import Recorder, record_point
from zkv.cli.main import run
from zkv.client import runners
from zkv.client.queues.blocking import wall_ms
from zkv.core.apps.tenants import directory
from zkv.core.formats import apps, tenants, upkeep
from zkv.documents.store.operations.tenant_drops import delete_remains
from zkv.testing import Cluster, run_jobs
from zkv.testing.single_node import SingleNode

pytestmark = pytest.mark.cluster
LARGE = "x" * 1_500_000
NAMES = ["acme", "b/c.d"]
KILLED_BEFORE_THE_SWITCH = """
import os
from zkv.__main__ import main
from zkv.backup.tenant_writer import TenantWriter
TenantWriter.finish = lambda *_, **__: os.kill(os.getpid(), 9)
main()
"""


@dataclass
class Numbered:
    id: int
    number: int


class Billing:
    """An app whose tenants have invoices, jobs and a cached count."""

    def __init__(self, client: zkv.Client, name: str = "billing") -> None:
        self.app, self.computed, self.sent = client.app(name), 0, []
        self.plans = self.app.collection("plans")
        self.invoices = self.app.collection("invoices", per_tenant=True, indexes=[zkv.Index("number", unique=True)])
        self.notes = self.app.collection("notes", per_tenant=True)

        @self.app.task(per_tenant=True, name="send", max_attempts=1)
        def send(text: str) -> None:
            if text == "bad":
                raise ValueError(text)
            self.sent.append((self.invoices.find_one({"_id": 1})["tenant"], len(text)))

        @self.app.memoize(ttl_s=1_000, name="total", per_tenant=True)
        def total() -> int:
            self.computed += 1
            return self.invoices.count_documents({}) + self.plans.count_documents({})

        self.send, self.total = send, total

    def fill(self, name: str) -> None:
        with self.app.tenant(name):
            self.invoices.insert_many([{"_id": 1, "number": 1, "tenant": name}, {"_id": 2, "number": 2, "scan": LARGE}])
            self.send.enqueue("bad")
            run_jobs(self.app, raises=False)
            assert self.total() == 2

    def queue(self, name: str) -> None:
        with self.app.tenant(name):
            self.send.enqueue("a")
            self.send.enqueue(LARGE)
            self.send.using(delay_s=2_000).enqueue("later")

    def spoil(self, name: str) -> None:
        """Give a tenant a state that no backup has, and cache it."""
        self.app.tenants.create(name)
        with self.app.tenant(name):
            self.invoices.delete_many({})
            self.invoices.insert_one({"_id": 1, "number": 7, "tenant": "spoiled"})
            self.notes.insert_one({})
            self.send.enqueue("spoiled")
            self.total.invalidate()
            assert self.total() == 1

    def assert_documents(self, name: str, saved: str = "") -> None:
        with self.app.tenant(name):
            first, second = self.invoices.find()
            assert (first["tenant"], second["scan"] == LARGE) == (saved or name, True)
            assert (self.invoices.find_one({"number": 2})["_id"], self.notes.count_documents({})) == (2, 0)
            assert self.total() == 2
            with pytest.raises(zkv.ZkvError, match="E11000"):
                self.invoices.insert_one({"number": 1})

    def assert_jobs(self, names: dict[str, str]) -> None:
        """Run the due jobs. `names` has the tenants that must have them, with their saved names."""
        self.sent.clear()
        run_jobs(self.app)
        assert sorted(self.sent) == sorted((name, size) for name in names.values() for size in (1, len(LARGE)))
        for name in names:
            with self.app.tenant(name):
                assert sorted(job.state for job in self.app.jobs()) == ["dead", "delayed"]


@pytest.fixture(scope="module")
def cluster() -> Iterator[SingleNode]:
    with SingleNode() as running:
        yield running


@pytest.fixture(scope="module")
def saved(cluster: SingleNode, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A directory with `full.zkv`, the tenant's `acme.zkv`, and `points` whose last segment has the tenants."""
    home = tmp_path_factory.mktemp("saved")
    (home / "points").mkdir()
    location, _ = locate(str(home / "points"), load_keys(None))
    recorder = Recorder(1_000, 600_000, wall_ms, lambda: token_hex(8), location.writing, lambda header: header)
    with cluster.client(timeout_s=30) as client:
        billing = Billing(client)
        client.documents("billing").create_collection("plans")
        first = runners.run(client.ask, record_point(recorder, None))
        for step in (billing.app.tenants.create, billing.fill, billing.queue):
            for name in NAMES:
                step(name)
        runners.run(client.ask, record_point(recorder, first))
    assert command(cluster, home, "backup full.zkv") == 0
    assert command(cluster, home, "backup acme.zkv --tenant billing/acme") == 0
    return home


@pytest.fixture
def client(cluster: SingleNode, saved: Path) -> Iterator[zkv.Client]:
    with cluster.client(timeout_s=30) as client:
        cluster.empty(client)
        yield client


def command(cluster: SingleNode | Cluster, home: Path, words: str) -> int:
    name, file, *options = words.split()
    return run([name, str(home / file), *options, "--address", cluster.address])


def stored_ids(client: zkv.Client) -> set[str]:
    return {tenants.id_in(key) for key, _ in client.scan(table=apps.TABLE) if b"/d" in key} - {""}


@pytest.mark.parametrize("source", ["full.zkv", "points --to latest"])
@pytest.mark.parametrize("selection", ["--app billing", "--table documents"])
def test_tenants_are_replaced(
    cluster: SingleNode, client: zkv.Client, saved: Path, source: str, selection: str
) -> None:
    billing = Billing(client)
    billing.spoil("acme")
    billing.spoil("newer")
    assert command(cluster, saved, f"restore {source} {selection}") != 0
    assert command(cluster, saved, f"restore {source} {selection} --replace --run-tasks") == 0
    assert list(billing.app.tenants) == NAMES
    for name in NAMES:
        billing.assert_documents(name)
    assert (billing.computed, len(stored_ids(client))) == (2, 2)
    billing.assert_jobs({name: name for name in NAMES})


@pytest.mark.parametrize(("options", "app"), [("", "billing"), ("--app billing --as copy", "copy")])
def test_tenants_return_in_a_new_cluster(saved: Path, options: str, app: str) -> None:
    with SingleNode() as other, other.client(timeout_s=30) as client:
        assert command(other, saved, f"restore full.zkv {options or '--run-tasks'}") == 0
        billing = Billing(client, app)
        for name in NAMES:
            billing.assert_documents(name)
        if app == "copy":
            billing.assert_jobs({})
            billing.app.resume("default")
        billing.assert_jobs({name: name for name in NAMES})


@pytest.mark.parametrize("selection", ["--app billing --as copy", "--table documents"])
def test_paused_restore_runs_no_job_of_a_tenant(
    cluster: SingleNode, client: zkv.Client, saved: Path, selection: str
) -> None:
    assert command(cluster, saved, f"restore full.zkv {selection} --pause-tasks") == 0
    billing = Billing(client, "copy" if "copy" in selection else "billing")
    billing.assert_jobs({})
    billing.app.resume("default")
    billing.assert_jobs({name: name for name in NAMES})


@pytest.mark.rule(107, cases=["full.zkv"])
@pytest.mark.parametrize("source", ["full.zkv", "points --to latest", "acme.zkv"])
def test_one_tenant_returns_in_its_place(cluster: SingleNode, client: zkv.Client, saved: Path, source: str) -> None:
    assert command(cluster, saved, "restore full.zkv --app billing") == 0
    billing = Billing(client)
    billing.assert_jobs({name: name for name in NAMES})
    billing.spoil("acme")
    assert command(cluster, saved, f"restore {source} --tenant billing/acme") != 0
    assert command(cluster, saved, f"restore {source} --tenant billing/acme --replace") == 0
    billing.assert_documents("acme")
    billing.assert_jobs({"acme": "acme"})
    assert len(stored_ids(client)) == 2


@pytest.mark.parametrize(("options", "name"), [("", "b/c.d"), ("--as e/f", "e/f")])
def test_dropped_tenant_and_copy_hold_their_jobs(
    cluster: SingleNode, client: zkv.Client, saved: Path, options: str, name: str
) -> None:
    billing = Billing(client)
    billing.spoil(name)
    assert billing.app.tenants.drop(name)
    assert command(cluster, saved, f"restore full.zkv --tenant billing/b/c.d {options}") == 0
    assert (billing.app.tenants.names(with_copies=True), list(billing.app.tenants)) == (
        [name],
        [] if options else [name],
    )
    billing.assert_documents(name, "b/c.d")
    billing.assert_jobs({})
    billing.app.tenants.release_jobs(name)
    billing.assert_jobs({name: "b/c.d"})


def test_exported_tenant_is_imported_into_a_new_cluster(saved: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["backups", "verify", str(saved / "acme.zkv")]) == 0
    assert "of 1 tenant" in capsys.readouterr().out
    with SingleNode() as other, other.client(timeout_s=30) as client:
        for options in ("", "--table documents", "--app billing"):
            assert command(other, saved, f"restore acme.zkv --replace {options}") != 0
            assert "--tenant billing/acme" in capsys.readouterr().err
        assert command(other, saved, "restore acme.zkv --tenant billing/acme") == 0
        assert "runs no jobs" in capsys.readouterr().err
        billing = Billing(client)
        billing.assert_documents("acme")
        billing.app.tenants.release_jobs("acme")
        billing.assert_jobs({"acme": "acme"})


def test_restored_shared_collection_outdates_the_results_of_tenants(
    cluster: SingleNode, client: zkv.Client, saved: Path
) -> None:
    (billing := Billing(client)).plans.insert_one({})
    billing.app.tenants.create("acme")
    with billing.app.tenant("acme"):
        assert billing.total() == 1
        assert command(cluster, saved, "restore full.zkv --collection billing.plans --replace") == 0
        assert billing.total() == 0


def test_collection_of_a_tenant_returns_only_outside_of_tenants(
    cluster: SingleNode, client: zkv.Client, saved: Path
) -> None:
    assert command(cluster, saved, "restore acme.zkv --collection billing:acme.invoices") != 0
    assert command(cluster, saved, "restore acme.zkv --collection billing:acme.invoices --as old.invoices") == 0
    assert client.documents("old")["invoices"].find_one({"number": 1})["tenant"] == "acme"


def test_export_of_the_table_has_the_tenants_but_not_their_results(
    cluster: SingleNode, client: zkv.Client, tmp_path: Path
) -> None:
    billing = Billing(client)
    for step in (billing.app.tenants.create, billing.fill):
        step("acme")
    assert command(cluster, tmp_path, "export rows.jsonl --table documents") == 0
    cluster.empty(client)
    assert command(cluster, tmp_path, "import rows.jsonl --table documents") == 0
    billing.assert_documents("acme")
    assert billing.computed == 2


def test_killed_restore_changes_nothing_and_its_rows_are_collected(
    cluster: SingleNode, client: zkv.Client, saved: Path
) -> None:
    (billing := Billing(client)).spoil("acme")
    words = ["restore", str(saved / "full.zkv"), "--tenant", "billing/acme", "--replace", "--address", cluster.address]
    assert subprocess.run([sys.executable, "-c", KILLED_BEFORE_THE_SWITCH, *words], check=False).returncode == -9
    (present,) = runners.run(client.ask, directory.listed("billing"))
    (written,) = stored_ids(client) - {present.record.id}
    run_jobs(billing.app)
    assert billing.sent == [("spoiled", 7)]
    client.delete_range(prefix=upkeep.lease_key("billing"), table=apps.TABLE)  # as if it had expired
    runners.run(client.ask, delete_remains(tenants.partition_of("billing", "acme"), written))
    assert [key for key, _ in client.scan(table=apps.TABLE) if written.encode() in key] == []
    assert run(words) == 0
    billing.assert_documents("acme")


def test_mistaken_delete_is_undone_under_the_load_of_other_tenants(tmp_path: Path) -> None:
    partition, stop = tenants.partition_of("billing", "acme"), Event()
    others = ["other", next(f"n{n}" for n in count() if tenants.partition_of("billing", f"n{n}") == partition)]

    def serve(name: str) -> int:
        for number in count():
            with billing.app.tenant(name):
                assert billing.notes.count_documents({}) == number
                if stop.is_set():
                    break
                billing.notes.insert_one({"_id": number})
        return number

    with Cluster() as cluster, cluster.client(timeout_s=30) as client, ThreadPoolExecutor() as threads:
        billing = Billing(client)
        for name in ("acme", *others):
            billing.app.tenants.create(name)
        loads = [threads.submit(serve, name) for name in others]
        try:
            with Follower(cluster, str(tmp_path)) as follower:
                follower.next_point()
                billing.fill("acme")
                before = follower.point_after_now()
                billing.spoil("acme")
                follower.point_after_now()
            restore = ["restore", str(tmp_path), "--address", cluster.address, "--tenant", "billing/acme"]
            assert run([*restore, "--to", before, "--as", "acme-before"]) == 0
            billing.assert_documents("acme-before", "acme")
            assert run([*restore, "--to", before, "--replace"]) == 0
            billing.assert_documents("acme")
        finally:
            stop.set()
        assert all(load.result() > 0 for load in loads)


def test_copy_is_no_customer_until_its_release(
    cluster: SingleNode, client: zkv.Client, saved: Path, tmp_path: Path
) -> None:
    pytest.importorskip("duckdb")
    app = client.app("billing")
    app.collection("invoices", Numbered, per_tenant=True)

    def counted(**options: bool) -> list[str]:
        names = app.tenants.names(**options)
        for table in "invoices", "tenants":
            rows = app.sql(f"SELECT DISTINCT tenant FROM {table} ORDER BY 1", all_tenants=True, **options).to_list()
            assert [row["tenant"] for row in rows] == names
        return names

    assert command(cluster, saved, "restore acme.zkv --tenant billing/acme") == 0
    assert counted() == ["acme"]  # it is only held
    assert command(cluster, saved, "restore acme.zkv --tenant billing/acme --as copy") == 0
    assert (counted(), list(app.tenants), "copy" in app.tenants) == (["acme"], ["acme"], True)
    assert counted(with_copies=True) == app.tenants.names(held=True) == ["acme", "copy"]
    with app.tenant("copy"):
        assert app.sql("SELECT count(*) AS count FROM invoices").to_list() == [{"count": 2}]
        with pytest.raises(zkv.InvalidRequest, match="beside all_tenants"):
            app.sql("FROM invoices", with_copies=True)
    assert command(cluster, tmp_path, "backup both.zkv") == 0
    assert command(cluster, tmp_path, "restore both.zkv --app billing --as other") == 0
    other = client.app("other").tenants
    assert (other.names(), other.names(with_copies=True)) == (["acme"], ["acme", "copy"])
    app.tenants.release_jobs("copy")
    assert counted() == ["acme", "copy"]
    assert command(cluster, tmp_path, "restore both.zkv --tenant billing/copy --replace") == 0
    assert counted() == ["acme", "copy"]


def test_reader_without_the_mark_takes_a_copy_for_held() -> None:
    earlier = msgspec.defstruct("Record", [("id", str), ("created_ms", int), ("holds_jobs", bool)], array_like=True)
    copy = tenants.Record("0" * tenants.ID_DIGITS, 1, holds_jobs=True, is_copy=True)
    read = msgspec.msgpack.decode(tenants.encode_record(copy), type=earlier)
    assert tenants.decode_record(msgspec.msgpack.encode(read)) == msgspec.structs.replace(copy, is_copy=False)
