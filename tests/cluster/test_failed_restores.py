"""`zkv restore --replace` changes nothing before its switch. If it cannot keep the old rows so long, it refuses."""

import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from unittest.mock import Mock

import pytest

import zkv
from tests.cluster import users
from tests.cluster.full_disks import figure, shows_full
from tests.cluster.waits import wait_until
from tests.small_disk import SmallDisk
from zkv.backup.format import ArchivedRow, ArchivedTable, Header, HeaderWithQuotas, Rows
from zkv.backup.restoring import Restore
from zkv.backup.row_writer import RowWriter
from zkv.backup.saving import write_archive
from zkv.backup.staging import StagedTables
from zkv.backup.tables import raise_versions
from zkv.backup.tenant_writer import TenantWriter
from zkv.cli.main import run
from zkv.client.documents import blocking as documents
from zkv.core.client import admin, replies
from zkv.core.protocol.quotas import Quota, WhenFull
from zkv.core.shard.key_layout import ROW_HEADER_BYTES
from zkv.core.shardmap.messages import NodeState, Partitioner
from zkv.documents.store.layout.collection import Namespace
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster
NAMES = ("east", "redis-1")
TABLES = tuple(ArchivedTable(name, Partitioner.RANGE, 0, b"", 0, ()) for name in NAMES)
SAVED = {b"%03d" % number: os.urandom(1_000) for number in range(100)}
OLD = {b"old": b"row"}
SIGNALLED = """
import os, sys
from zkv.backup.row_writer import RowWriter
from zkv.cli.main import run
RowWriter.finish = lambda _: os.kill(os.getpid(), int(sys.argv[1]))
RowWriter.write = lambda *_: None
sys.exit(run(sys.argv[2:]))
"""


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=1) as running:
        yield running


@pytest.fixture
def client(cluster: Cluster) -> Iterator[zkv.Client]:
    with cluster.client(timeout_s=30) as client:
        fill(client)
        yield client


@pytest.fixture
def _no_staging(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(StagedTables, "why_impossible", lambda _: "an old process")


def staged_tables(client: zkv.Client) -> list[str]:
    return [info.name for info in client.shard_map().tables if info.name.startswith("zkv-")]


def fill(client: zkv.Client, replicas: int = 1) -> None:
    for name in NAMES:
        if name in [info.name for info in client.shard_map().tables]:
            client.drop_table(name)
        client.create_table(name, "range", replicas=replicas)
        client.mput(OLD, table=name)


def restore_words(folder: Path, address: str, *quotas: Quota) -> list[str]:
    """Save a backup of both tables."""
    rows = tuple(ArchivedRow(key, value, 1, 0) for key, value in SAVED.items())
    header = HeaderWithQuotas(0, 1, TABLES, quotas=quotas) if quotas else Header(0, 1, TABLES)
    with (folder / "a.zkv").open("wb") as file:
        write_archive(file, header, iter([Rows(0, rows), Rows(1, rows)]), lambda rows: None)
    return ["restore", str(folder / "a.zkv"), "--replace", "--address", address]


def contents(client: zkv.Client) -> list[dict[bytes, bytes]]:
    return [dict(client.scan(table=name)) for name in NAMES]


@pytest.mark.parametrize("when_full", [WhenFull.REFUSE, WhenFull.EVICT])
def test_quota_that_outlasts_the_drop_is_refused(
    cluster: Cluster, client: zkv.Client, tmp_path: Path, capsys: pytest.CaptureFixture[str], when_full: WhenFull
) -> None:
    client.ask(admin.set_quota(["redis-1"], 50_000, when_full)).result()
    try:
        assert run(restore_words(tmp_path, cluster.address)) != 0
        assert "redis-1 has a quota of 50000 bytes" in capsys.readouterr().err
        assert contents(client) == [OLD, OLD]
        assert run(restore_words(tmp_path, cluster.address, Quota("redis-1", 10**6))) == 0
        assert contents(client) == [SAVED, SAVED]
    finally:
        client.ask(admin.set_quota(["redis-1"], 0, WhenFull.REFUSE)).result()


@pytest.mark.parametrize(
    ("count", "size", "is_indexed", "max_bytes"),
    [
        (100, 2_000, False, 50_000),
        (100, 2_000, False, 350_000),
        (1, 2 * 10**6, False, 3 * 10**6),
        (1_000, 200, True, 850_000),
    ],
    ids=["full already", "small documents", "large document", "index"],
)
def test_quota_without_room_for_a_collection_is_refused_before_a_table_is_dropped(
    cluster: Cluster,
    client: zkv.Client,
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    count,
    size,
    is_indexed,
    max_bytes,
) -> None:
    def quota_and_size() -> tuple[Quota, int]:
        return next(one for one in client.ask(admin.quotas()).result().tables if one[0].name == "documents")

    file, items = str(tmp_path / "b.zkv"), client.documents("shop").items
    items.insert_many([{"_id": number, "content": os.urandom(size)} for number in range(count)])
    if is_indexed:
        items.create_index("content")
    assert run(["backup", file, "--address", cluster.address]) == 0
    client.put("later", "row", table="east")
    words = ["restore", file, "--table", "east", "--collection", "shop.items", "--replace"]
    words += ["--address", cluster.address]
    client.ask(admin.set_quota(["documents"], max_bytes, WhenFull.REFUSE)).result()
    try:
        wait_until(
            lambda: quota_and_size()[1] >= count * size * (1 + is_indexed),
            "the coordinator knows the size of the documents",
        )
        assert run(words) != 0
        assert contents(client) == [{**OLD, b"later": b"row"}, OLD]
        assert "raise the quota" in capsys.readouterr().err
        client.ask(admin.set_quota(["documents"], 10**7, WhenFull.REFUSE)).result()
        assert run(words) == 0
        assert (contents(client), items.count_documents({})) == ([OLD, OLD], count)
    finally:
        client.ask(admin.set_quota(["documents"], 0, WhenFull.REFUSE)).result()
        client.drop_table("documents")


def test_size_of_a_capped_collection_includes_its_order(cluster: Cluster, client: zkv.Client, tmp_path: Path) -> None:
    file, log = str(tmp_path / "b.zkv"), client.documents("shop").log
    options = {"capped": True, "size": 10**6}
    documents.run(client.ask, documents.new_store().create_collection(Namespace("shop", "log"), options))
    log.insert_many([{"_id": number} for number in range(1_000)])
    size = sum(len(key) + len(value) + ROW_HEADER_BYTES for key, value in client.scan(table="documents"))
    assert run(["backup", file, "--address", cluster.address]) == 0
    client.put("later", "row", table="east")
    client.drop_table("documents")
    client.documents("shop").other.insert_one({})
    client.ask(admin.set_quota(["documents"], size * 2 // 3, WhenFull.REFUSE)).result()
    try:
        words = ["restore", file, "--table", "east", "--collection", "shop.log", "--replace"]
        assert run([*words, "--address", cluster.address]) != 0
        assert contents(client) == [{**OLD, b"later": b"row"}, OLD]
    finally:
        client.ask(admin.set_quota(["documents"], 0, WhenFull.REFUSE)).result()
        client.drop_table("documents")


def test_coordinator_that_is_slow_to_name_the_quotas_stops_the_restore(
    cluster: Cluster, client: zkv.Client, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(admin, "quotas", Mock(side_effect=zkv.Timeout("no coordinator replies", effect="none")))
    assert run(restore_words(tmp_path, cluster.address)) != 0
    assert contents(client) == [OLD, OLD]


def test_disk_that_is_full_before_or_during_the_load(
    small_disk: SmallDisk, tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    prepare = Restore.prepare_tables

    def set_full(is_full: bool) -> None:
        left = figure(cluster, "node1", "disk_reserve_bytes") - (1 << 20)
        small_disk.fill(left=left) if is_full else small_disk.make_room()
        wait_until(lambda: shows_full(cluster, "node1") == is_full, "the node reports its disk")

    def prepare_and_fill(job: Restore) -> None:
        prepare(job)
        set_full(True)

    with Cluster(nodes=1, data=small_disk.path / "data") as cluster, cluster.client(timeout_s=30) as client:
        fill(client)
        words = restore_words(tmp_path, cluster.address)
        set_full(True)
        assert run([*words, "--timeout", "3"]) != 0
        assert contents(client) == [OLD, OLD]
        assert "the disks are too full" in capsys.readouterr().err
        set_full(False)
        with monkeypatch.context() as patch:
            patch.setattr(Restore, "prepare_tables", prepare_and_fill)
            assert run([*words, "--timeout", "3"]) != 0
        assert "cannot hold both copies" in capsys.readouterr().err
        assert contents(client) == [OLD, OLD]
        set_full(False)
        assert run(words) == 0
        assert contents(client) == [SAVED, SAVED]


@pytest.mark.interpreted
@pytest.mark.parametrize(
    ("size", "owner", "step", "options"),
    [
        (1_000, RowWriter, "write", ["--replace"]),
        (2_000_000, RowWriter, "write_part", ["--replace"]),
        (1_000, TenantWriter, "write_jobs", ["--tenant", "shop/acme", "--as", "copy"]),
    ],
    ids=["rows", "large values", "jobs of a tenant"],
)
def test_restore_outlasts_a_disk_that_is_full_for_a_moment(
    small_disk: SmallDisk, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, size, owner, step, options
) -> None:
    """Until a checkpoint, a fast load takes more space in the log than as rows. Here a file takes that space."""
    run_step, record, events = getattr(owner, step), replies.record_rejection, []

    def fill_and_run(*arguments):
        if not events:
            small_disk.fill(left=figure(cluster, "node1", "disk_reserve_bytes") - (4 << 20))
            wait_until(lambda: shows_full(cluster, "node1"), "the node reports its disk")
            events.append("filled")
        return run_step(*arguments)

    def record_and_make_room(part, effect, rule, detail):
        record(part, effect, rule, detail)
        if rule.error is zkv.OutOfDiskSpace and "refused" not in events:
            small_disk.make_room()
            events.append("refused")

    with Cluster(nodes=1, data=small_disk.path / "data") as cluster, cluster.client(timeout_s=30) as client:
        words, value = [str(tmp_path / "a.zkv"), "--address", cluster.address], os.urandom(size)
        app = client.app("shop")
        app.tenants.create("acme")
        with app.tenant("acme"):
            app.task(name="mail", per_tenant=True)(lambda: None).enqueue()
        client.put("key", value)
        assert run(["backup", *words]) == 0
        monkeypatch.setattr(owner, step, fill_and_run)
        monkeypatch.setattr(replies, "record_rejection", record_and_make_room)
        assert run(["restore", *words, *options]) == 0
        assert (events, client.get("key")) == (["filled", "refused"], value)
        with app.tenant("copy" if "copy" in options else "acme"):
            assert len(list(app.jobs())) == 1


@pytest.fixture
def _handled_sigint() -> Iterator[None]:
    """A suite that runs as a background job inherits an ignored SIGINT."""
    previous = signal.signal(signal.SIGINT, signal.default_int_handler)
    yield
    signal.signal(signal.SIGINT, previous)


@pytest.mark.interpreted
@pytest.mark.usefixtures("_handled_sigint")
def test_interrupt_ends_the_wait_for_space(
    small_disk: SmallDisk, tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    prepare, record, refused = Restore.prepare_tables, replies.record_rejection, []

    def prepare_and_fill(job: Restore) -> None:
        prepare(job)
        small_disk.fill(left=figure(cluster, "node1", "disk_reserve_bytes") - (4 << 20))
        wait_until(lambda: shows_full(cluster, "node1"), "the node reports its disk")

    def record_and_interrupt(part, effect, rule, detail):
        record(part, effect, rule, detail)
        if rule.error is zkv.OutOfDiskSpace:
            refused.append(part)
            if len(refused) == 1:
                signal.raise_signal(signal.SIGINT)

    with Cluster(nodes=1, data=small_disk.path / "data") as cluster, cluster.client(timeout_s=30) as client:
        fill(client)
        monkeypatch.setattr(Restore, "prepare_tables", prepare_and_fill)
        monkeypatch.setattr(replies, "record_rejection", record_and_interrupt)
        assert run(restore_words(tmp_path, cluster.address)) == 130
        assert "interrupted; no table was changed" in capsys.readouterr().err
        assert max(map(refused.count, refused)) <= 3  # a part is also sent alone, and then cut into its rows
        assert contents(client) == [OLD, OLD]


def test_disk_with_room_for_one_copy(small_disk: SmallDisk, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    def stays_full() -> bool:  # the node frees its log meanwhile
        small_disk.fill(left=figure(cluster, "node1", "disk_reserve_bytes") - (4 << 20))
        return shows_full(cluster, "node1")

    with Cluster(nodes=1, data=small_disk.path / "data") as cluster, cluster.client(timeout_s=30) as client:
        words = [str(tmp_path / "a.zkv"), "--address", cluster.address]
        for number in range(140):
            if number == 50:
                assert run(["backup", *words]) == 0
            client.put(str(number), os.urandom(500_000))
        wait_until(stays_full, "the node reports its disk", within_s=20)
        assert run(["restore", *words, "--replace"]) != 0
        assert "run `zkv table drop` for default, and repeat" in capsys.readouterr().err
        assert sum(1 for _ in client.scan()) == 140
        assert run(["table", "drop", "default", "--yes", "--address", cluster.address]) == 0
        assert run(["restore", *words, "--replace"]) == 0
        assert sum(1 for _ in client.scan()) == 50


def test_old_tables_serve_until_the_switch(
    cluster: Cluster, client: zkv.Client, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    switch, versions = StagedTables.switch, []
    raise_versions(client, "east", 1 << 50, 30)

    def use_and_switch(staged: StagedTables, without_quota: list[str]) -> None:
        assert contents(client) == [OLD, OLD]
        versions.append(client.put("000", "meanwhile", table="east"))
        with client.snapshot() as snapshot:
            assert sorted(snapshot.contents.tables) == client.tables() == ["default", *NAMES]
        switch(staged, without_quota)

    monkeypatch.setattr(StagedTables, "switch", use_and_switch)
    assert run(restore_words(tmp_path, cluster.address)) == 0
    assert (contents(client), staged_tables(client)) == ([SAVED, SAVED], [])
    assert client.get_entry("000", table="east").version > versions[0]


@pytest.mark.rule(76)
def test_failure_before_the_switch_changes_nothing(
    cluster: Cluster,
    client: zkv.Client,
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    client.drop_table("redis-1")
    client.ask(admin.set_quota(["east"], 5_000, WhenFull.REFUSE)).result()
    monkeypatch.setattr(StagedTables, "switch", Mock(side_effect=zkv.Unavailable("no")))
    assert run(restore_words(tmp_path, cluster.address, Quota("east", 10**6))) != 0
    assert "no table was changed" in capsys.readouterr().err
    wait_until(lambda: not staged_tables(client), "the staged tables are dropped")
    assert (dict(client.scan(table="east")), client.tables()) == (OLD, ["default", "east"])
    assert [quota for quota, _ in client.ask(admin.quotas()).result().tables] == [Quota("east", 5_000)]


def test_name_without_room_for_a_staged_table_is_refused_until_the_tables_are_empty(
    cluster: Cluster, client: zkv.Client, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    name, words = "x" * 47, [str(tmp_path / "a.zkv"), "--address", cluster.address]
    client.create_table(name)
    client.mput(SAVED, table=name)
    assert run(["backup", *words, "-t", name, "-t", "default"]) == 0
    client.mput(OLD, table=name)
    assert run(["restore", *words, "--replace"]) != 0
    error = capsys.readouterr().err
    assert ("is too long" in error, f"`zkv table drop` for {name}, and repeat" in error) == (True, True)
    assert dict(client.scan(table=name)) == SAVED | OLD
    client.drop_table(name)
    assert run(["restore", *words, "--replace"]) == 0, "the empty table `default` is no obstacle"
    with cluster.client() as other:
        assert dict(other.scan(table=name)) == SAVED
    client.drop_table(name)


@pytest.mark.parametrize("fault", ["damaged", "unreadable"])
def test_source_that_fails_during_the_load(
    cluster: Cluster,
    client: zkv.Client,
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
    fault: str,
) -> None:
    words, prepare = restore_words(tmp_path, cluster.address), Restore.prepare_tables

    def unreadable(*arguments: object) -> None:
        raise OSError("the object was replaced while it was read")

    def prepare_and_fail(job: Restore) -> None:
        prepare(job)
        os.truncate(words[1], 150_000) if fault == "damaged" else patch.setattr(Restore, "_selected", unreadable)

    with monkeypatch.context() as patch:
        patch.setattr(Restore, "prepare_tables", prepare_and_fail)
        assert run(words) != 0
    error = capsys.readouterr().err
    assert "no table was changed; the same command" in error
    assert (words[1] in error, "None" in error, contents(client)) == (True, False, [OLD, OLD])
    assert run(restore_words(tmp_path, cluster.address)) == 0
    assert contents(client) == [SAVED, SAVED]


@pytest.mark.usefixtures("_no_staging")
def test_failure_after_rows_in_new_tables_does_not_say_that_nothing_was_written(
    cluster: Cluster, client: zkv.Client, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    for name in NAMES:
        client.drop_table(name)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("zkv.backup.restoring.restore_catalogue", Mock(side_effect=zkv.Unavailable("no", effect="none")))
        assert run(restore_words(tmp_path, cluster.address)) != 0
    assert contents(client) == [SAVED, SAVED]
    error = capsys.readouterr().err
    assert ("no table was dropped" in error, "nothing was written" in error) == (True, False)


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL])
def test_repetition_completes_a_killed_restore(
    cluster: Cluster, client: zkv.Client, tmp_path: Path, number: signal.Signals
) -> None:
    words = restore_words(tmp_path, cluster.address)
    ended = subprocess.run([sys.executable, "-c", SIGNALLED, str(number.value), *words], capture_output=True, text=True)
    assert ("no table was changed" in ended.stderr) == (number == signal.SIGTERM)
    assert contents(client) == [OLD, OLD]
    assert run(words) == 0
    wait_until(lambda: not staged_tables(client), "the staged tables are dropped")
    assert contents(client) == [SAVED, SAVED]


def test_table_whose_majority_is_down_is_refused(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    with Cluster(nodes=3) as cluster, cluster.client(timeout_s=30) as client:
        fill(client, replicas=3)
        for name in ("node2", "node3"):
            cluster.kill(name)
        wait_until(lambda: sum(one.state == NodeState.UP for one in client.shard_map().nodes) == 1, "both are down")
        assert run([*restore_words(tmp_path, cluster.address), "--timeout", "3"]) != 0
        assert "nothing was written; start or remove node2, node3" in capsys.readouterr().err
        cluster.start("node2", "node3")
        assert contents(client) == [OLD, OLD]


def test_table_whose_majority_has_lost_its_disks_is_replaced(tmp_path: Path) -> None:
    with Cluster(nodes=3) as cluster, cluster.client(timeout_s=30) as client:
        fill(client, replicas=3)
        before = {node.incarnation for node in client.shard_map().nodes}
        for name in ("node2", "node3"):
            cluster.kill(name)
            shutil.rmtree(cluster.folder_of(name))
        cluster.start("node2", "node3")
        wait_until(
            lambda: sum(node.incarnation not in before for node in client.shard_map().nodes) == 2,
            "both nodes have joined with their new disks",
        )
        assert run(restore_words(tmp_path, cluster.address)) == 0
        assert contents(client) == [SAVED, SAVED]


def test_users_are_restored_after_the_switch_and_rights_are_checked_before(tmp_path: Path) -> None:
    def as_ann(words: list[str]) -> subprocess.CompletedProcess[str]:
        return subprocess.run([sys.executable, "-m", "zkv", *words], capture_output=True, text=True)

    with Cluster(nodes=1, secure=True) as cluster, cluster.client(timeout_s=30) as client:
        fill(client)
        for words in (["role", "grant", "owners", "admin", "*"], ["user", "add", "ann", "--role", "owners"]):
            assert users.command(cluster, *words).returncode == 0
        assert users.command(cluster, "backup", str(tmp_path / "b.zkv")).returncode == 0
        assert users.command(cluster, "user", "passwd", "ann", password="another password").returncode == 0
        address = users.target(cluster, password="another%20password")
        words = ["restore", str(tmp_path / "b.zkv"), "--replace", "--address", address]
        policy = client.access_rules().policy
        killed = subprocess.run([sys.executable, "-c", SIGNALLED, str(signal.SIGKILL.value), *words])
        assert (killed.returncode, client.access_rules().policy) == (-signal.SIGKILL, policy)
        client.put("later", "row", table="east")
        as_ann(words)
        assert contents(client) == [OLD, OLD]

        for change in (["grant", "owners", "admin", "east"], ["grant", "owners", "admin", "redis-1"]):
            assert users.command(cluster, "role", *change).returncode == 0
        assert users.command(cluster, "role", "revoke", "owners", "admin", "*").returncode == 0
        ended = as_ann(restore_words(tmp_path, users.target(cluster), Quota("redis-2", 10**6)))
        assert contents(client) == [OLD, OLD]
        assert "no right to administer table redis-2" in ended.stderr


def test_right_to_write_collections_is_checked_before_a_table_is_dropped(tmp_path: Path) -> None:
    file = str(tmp_path / "b.zkv")
    with Cluster(nodes=1, secure=True) as cluster, cluster.client(timeout_s=30) as client:
        fill(client)
        items = client.documents("shop").items
        items.insert_one({"_id": "saved"})
        for words in (
            ["role", "grant", "owners", "admin", "east"],
            ["role", "grant", "owners", "read", "documents"],
            ["user", "add", "ann", "--role", "owners"],
            ["backup", file],
        ):
            assert users.command(cluster, *words).returncode == 0
        client.put("later", "row", table="east")
        items.insert_one({"_id": "later"})
        words = ["restore", file, "--table", "east", "--collection", "shop.items", "--replace"]
        command = [sys.executable, "-m", "zkv", *words, "--address", users.target(cluster)]
        ended = subprocess.run(command, capture_output=True, text=True)
        assert contents(client) == [{**OLD, b"later": b"row"}, OLD]
        assert "documents" in ended.stderr
        assert "completes the restore" not in ended.stderr

        assert users.command(cluster, "role", "grant", "owners", "write", "documents").returncode == 0
        assert subprocess.run(command, capture_output=True, text=True).returncode == 0
        assert contents(client) == [OLD, OLD]
        assert list(items.find({})) == [{"_id": "saved"}]
