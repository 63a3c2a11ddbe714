"""By default, a restore revives no row and repeats no work."""

import json
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace

import zkv
from zkv.backup.encryption import new_key
from zkv.backup.format import ArchivedAccess, Header, Origin, read_archive
from zkv.backup.locations import locate
from zkv.backup.points.recording import Recorder, record_point
from zkv.backup.saving import write_archive
from zkv.cli.main import run
from zkv.client import runners
from zkv.client.queues.blocking import wall_ms
from zkv.core.access.rules import Grant, Right, Role
from zkv.core.apps.queues.task_rows import TaskRows
from zkv.core.formats import tasks
from zkv.testing import run_jobs
from zkv.testing.single_node import SingleNode

pytestmark = [pytest.mark.cluster, pytest.mark.slow]
Command = Callable[[str], tuple[int, str]]
SAVED = Path("saved.zkv")


@pytest.fixture(scope="module")
def cluster() -> Iterator[SingleNode]:
    with SingleNode() as running:
        yield running


@pytest.fixture
def client(cluster: SingleNode) -> Iterator[zkv.Client]:
    with cluster.client(timeout_s=30) as client:
        cluster.empty(client)
        yield client


@pytest.fixture
def command(
    cluster: SingleNode, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> Command:
    monkeypatch.chdir(tmp_path)
    return lambda words: (run([*words.split(), "--address", cluster.address]), "".join(capsys.readouterr()))


def change_origin(*, older_s: int = 0, cluster: int | None = None) -> None:
    with SAVED.open("rb") as file:
        header, pieces = read_archive(file)
        saved, old = list(pieces), header.origin
    assert abs(old.time_ms / 1_000 - time.time()) < 600
    origin = Origin(old.cluster if cluster is None else cluster, old.time_ms - 1_000 * older_s)
    with SAVED.open("wb") as file:
        write_archive(file, replace(header, origin=origin), iter(saved), lambda rows: None)


def test_rows_lose_the_age_of_the_backup(client: zkv.Client, command: Command) -> None:
    client.put("user", "ada")
    client.mput({"token": "abc", "large": "x" * 3_000_000}, ttl_s=1_000)
    client.put("session", "s", ttl_s=10_000)
    command("backup saved.zkv --table default")
    change_origin(older_s=5_000)
    status, output = command("restore saved.zkv --replace --json")
    summary = json.loads(output[output.index("{") : output.rindex("}") + 1])
    assert (status, summary["rows"], summary["ended"], "2 rows left out" in output) == (0, 2, 2, True)
    assert sorted(key for key, _ in client.scan()) == [b"session", b"user"]
    assert 4_000 < client.get_entry("session").ttl_s <= 5_000
    for table, options in ("copy", "--table default --as copy"), ("default", "--replace --keep-ttls"):
        assert command(f"restore saved.zkv {options}")[0] == 0
        assert client.get_entry("token", table=table).ttl_s > 500


def test_cluster_whose_clock_is_before_the_backup_revives_no_row(client: zkv.Client, command: Command) -> None:
    client.put("token", "abc", ttl_s=1_000)
    command("backup saved.zkv --table default")
    client.delete("token")
    change_origin(older_s=-86_400)
    status, output = command("restore saved.zkv")
    assert (status != 0, "--keep-ttls" in output, client.get("token")) == (True, True, None)
    assert (command("restore saved.zkv --keep-ttls")[0], client.get("token")) == (0, b"abc")


def test_job_whose_lease_has_ended_runs_again(client: zkv.Client, command: Command) -> None:
    client.queue("mail", lease_s=1_000).put("hello")
    assert client.queue("mail", lease_s=1_000).claim(timeout_s=30) is not None
    command("backup saved.zkv")
    change_origin(older_s=5_000)
    assert command("restore saved.zkv --replace")[0] == 0
    assert client.queue("mail", backoff_s=0.01).claim(timeout_s=30).value == "hello"


@pytest.mark.parametrize("selection", ["", "--app shop"])
def test_delayed_job_keeps_the_rest_of_its_delay(client: zkv.Client, command: Command, selection: str) -> None:
    app = client.app("shop")
    job = app.task(name="remind")(lambda: None).using(delay_s=1_000).enqueue()
    command("backup saved.zkv")
    change_origin(older_s=5_000)
    assert command(f"restore saved.zkv --replace {selection}")[0] == 0
    rows = TaskRows("shop", "default")
    ((key, _),) = client.scan(prefix=rows.timed.start, table="documents")
    assert rows.due_ms(key) - runners.run(client.ask, rows.read_now_ms()) > 500_000
    assert job.cancel()
    assert not list(client.scan(prefix=rows.timed.start, table="documents"))  # it was found by its hint


@pytest.mark.parametrize(("origin", "selection"), [(7, ""), (0, "--table documents"), (7, "--app shop")])
def test_jobs_of_another_cluster_need_a_choice(
    client: zkv.Client, command: Command, origin: int, selection: str
) -> None:
    app, sent = client.app("shop"), []
    app.task(name="mail")(lambda: sent.append(1)).enqueue()
    command("backup saved.zkv")
    run_jobs(app)
    change_origin(cluster=origin)
    for option, expected in ("", (False, 0)), ("--pause-tasks", (True, 0)), ("--run-tasks", (True, 1)):
        sent.clear()
        status, output = command(f"restore saved.zkv --replace {selection} {option}")
        run_jobs(app)
        assert (status == 0, len(sent)) == expected
        assert option or "of shop; nothing was written; add --run-tasks" in output


def test_finished_and_paused_jobs_need_no_choice(client: zkv.Client, command: Command) -> None:
    app = client.app("shop")
    mail = app.task(name="mail")(lambda: 1)
    mail.enqueue()
    run_jobs(app)
    for _ in ("finished", "paused"):
        command("backup saved.zkv")
        change_origin(cluster=7)
        assert command("restore saved.zkv --replace")[0] == 0
        app.pause("default")
        mail.enqueue()


@pytest.mark.parametrize("options", ["--pause-tasks", "--table default", "--tenant a/b", "--app a --as b"])
def test_run_tasks_is_honoured_or_refused(command: Command, options: str) -> None:
    status, output = command(f"restore saved.zkv --run-tasks {options}")
    assert (status, "--run-tasks" in output) == (2, True)


def test_tenants_backup_keeps_finished_ids_for_their_time(client: zkv.Client, command: Command) -> None:
    def is_new(queue: str) -> bool:
        app = client.app("shop")
        options = {"per_tenant": True, "unique": "once", "result_ttl_s": 1_000, "queue": queue}
        with app.tenant("acme"):
            job = app.task(name="credit", **options)(lambda: None).using(id="payment-7").enqueue()
        run_jobs(app)
        return job.is_new

    client.app("shop").tenants.create("acme")
    assert is_new("payments")
    command("backup saved.zkv --tenant shop/acme")
    client.delete_range(start=b"0", end=b"g", table="documents")
    assert command("restore saved.zkv --tenant shop/acme")[0] == 0
    assert (is_new("payments"), is_new("moved")) == (False, False)
    change_origin(older_s=5_000)
    assert command("restore saved.zkv --tenant shop/acme --replace")[0] == 0
    assert is_new("payments")


def test_app_is_not_replaced_under_its_workers(client: zkv.Client, command: Command) -> None:
    orders = client.app("shop").collection("orders")
    orders.insert_one({})
    key = TaskRows("shop", "default").key(tasks.WORKER, "a" * 16)
    client.put(key, msgspec.msgpack.encode(tasks.Worker("web1", 42, 1, 0, [])), table="documents", ttl_s=1_000)
    command("backup saved.zkv")
    orders.insert_one({})
    status, output = command("restore saved.zkv --app shop --replace")
    assert (status != 0, "process 42 on web1" in output, orders.count_documents({})) == (True, True, 2)
    client.delete(key, table="documents")
    for _ in range(2):  # the saved row of the worker does not return
        assert (command("restore saved.zkv --app shop --replace")[0], orders.count_documents({})) == (0, 1)


def test_dry_run_refuses_as_the_restore_does_and_changes_nothing(client: zkv.Client, command: Command) -> None:
    client.put("user", "ada")
    command("backup saved.zkv --table default")
    version, tables = client.put("user", "grace"), client.shard_map().tables
    assert command("restore saved.zkv --dry-run")[0] == command("restore saved.zkv")[0] != 0
    status, output = command("restore saved.zkv --dry-run --replace")
    assert (status, "would replace all rows of: default" in output) == (0, True)
    assert json.loads(command("restore saved.zkv --dry-run --replace --json")[1])["replaced"] == ["default"]
    assert (client.get_entry("user").version, client.shard_map().tables) == (version, tables)


def test_dry_run_refuses_users_for_a_cluster_without_keys(client: zkv.Client, command: Command) -> None:
    access = ArchivedAccess((), (Role("readers", (Grant(right=Right.READ, tables="*"),)),))
    with SAVED.open("wb") as file:
        write_archive(file, Header(int(time.time()), 1, (), access), iter(()), lambda rows: None)
    status, output = command("restore saved.zkv --dry-run")
    assert (status, output) == command("restore saved.zkv")
    assert (status, "--no-users" in output) == (2, True)


def test_point_without_its_key_asks_for_the_key(client: zkv.Client, command: Command) -> None:
    location, _ = locate(".", [bytes.fromhex(new_key())])
    recorder = Recorder(1_000, 600_000, wall_ms, lambda: "a" * 16, location.writing, lambda header: header)
    runners.run(client.ask, record_point(recorder, None))
    assert "--encryption-key" in command("restore . --to latest")[1]
