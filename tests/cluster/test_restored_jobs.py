"""A copy of an app holds its jobs, and a tenant that replaces itself keeps its ticks and its rate limits."""

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

import zkv
from tests.cluster.waits import wait_until
from zkv.cli.main import run
from zkv.client import runners
from zkv.client.queues.blocking import surroundings, wall_ms
from zkv.core.apps.queues.dispatcher import Dispatcher
from zkv.core.apps.tasks.of_tenants.successors import SavedMoment, Successor
from zkv.core.apps.tasks.of_tenants.ticks import Tick
from zkv.core.apps.tasks.source import task_sources
from zkv.core.apps.tenants.tenant import Tenant
from zkv.core.shard.commands import Put
from zkv.testing import run_jobs
from zkv.testing.single_node import SingleNode

pytestmark = pytest.mark.cluster
Command = Callable[[str], str]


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
    def said(words: str) -> str:
        assert run([*words.split(), "--address", cluster.address]) == 0
        return "".join(capsys.readouterr())

    monkeypatch.chdir(tmp_path)
    return said


def serve_schedules(app: zkv.App) -> None:
    """Store the schedules, and queue their due ticks, as a worker does."""
    known = [task.worker_options() for task in app._tasks.by_name.values()]
    sources = task_sources(app.name, known, [one.queue for one in known], surroundings(), host="h", pid=1, slots=1)
    runners.run(app.client.ask, Dispatcher(sources).tick())


def test_a_copy_of_an_app_holds_its_jobs_and_schedules(client: zkv.Client, command: Command) -> None:
    def mail() -> None: ...

    job_id = client.app("shop").task(mail).enqueue().id
    command("backup shop.zkv")
    assert "runs no jobs and schedules until" in command("restore shop.zkv --app shop --as copy")
    copy = client.app("copy")
    job = copy.task(mail).job(job_id)
    copy.task(name="digest", cron="* * * * * *")(mail)
    copy.task(name="unsaved", queue="new")(mail).enqueue()
    copy.tenants.create("acme")
    with copy.tenant("acme"):
        copy.task(name="of tenant", queue="newer", per_tenant=True)(mail).enqueue()
    serve_schedules(copy)
    tick_ms = wall_ms() + 1_000
    wait_until(lambda: wall_ms() > tick_ms, "the schedule has ticked")
    serve_schedules(copy)
    assert (run_jobs(copy), job.status().state) == (0, "held")
    assert [one.state for one in copy.jobs(all_tenants=True)] == ["held"] * 3
    assert "of a restored copy is held until `zkv queues resume tasks:new --app copy`" in command("queues --app copy")
    assert "until `zkv queues resume`" in command("tenants release-jobs copy acme")

    command("queues resume tasks:default --app copy")
    serve_schedules(copy)
    assert sorted(one.task for one in copy.jobs(queue="default", all_tenants=True))[0] == "digest"
    assert run_jobs(copy) >= 2
    assert [one.state for one in copy.jobs(all_tenants=True)] == ["held"] * 2
    copy.resume("new")
    copy.resume("newer")
    later = copy.task(name="later", queue="newest")(mail).enqueue()
    run_jobs(copy)
    assert (list(copy.jobs(all_tenants=True)), later.status().has_ended) == ([], True)


@pytest.mark.parametrize(("part", "concurrency"), [("", None), ("--tenant desk/acme", 1)], ids=["whole", "tenant"])
def test_a_tenant_runs_the_tick_that_its_restore_has_undone(
    client: zkv.Client, command: Command, part: str, concurrency: int | None
) -> None:
    app = client.app("desk")
    bills = app.collection("bills", per_tenant=True)

    @app.task(per_tenant=True, cron="0 0 29 2 *", concurrency=concurrency)
    def bill(txn: zkv.Transaction) -> None:
        bills.within(txn).insert_one({"tick": int(zkv.current_job().tick.timestamp())})

    def tick(tick_s: int) -> None:
        options = app._tasks.by_name[bill.name].worker_options()
        runners.run(client.ask, Tick("desk", options, surroundings(), 1_000 * tick_s, wall_ms()).serve_all())
        run_jobs(app)

    def billed(name: str = "acme") -> list[int]:
        run_jobs(app)
        with app.tenant(name):
            return sorted(one["tick"] for one in bills.find())

    app.tenants.create("acme")
    serve_schedules(app)
    command(f"backup none.zkv {part}")
    tick(1)  # the rows of the ticks decide, and not their times
    command(f"backup first.zkv {part}")
    command("restore first.zkv --tenant desk/acme --replace")
    assert billed() == [1]
    tick(2)
    tick(3)
    for file, ticks in ("first.zkv", [1, 3]), ("none.zkv", [3]):
        command(f"restore {file} --tenant desk/acme --replace")
        assert billed() == ticks
    for file in "none.zkv", "first.zkv":  # the second restore replaces a tenant that holds its jobs
        command(f"restore {file} --tenant desk/acme --replace --pause-tasks")
    assert billed() == [1]
    app.tenants.release_jobs("acme")
    assert billed() == [1, 3]
    command("restore first.zkv --tenant desk/acme --as copy")
    app.tenants.release_jobs("copy")
    assert billed("copy") == [1]


def test_the_time_of_a_backup_without_the_rows_of_ticks_decides(client: zkv.Client) -> None:
    app = client.app("desk")
    app.task(name="bill", per_tenant=True, cron="0 0 29 2 *")(lambda: None)
    app.tenants.create("acme")
    serve_schedules(app)
    options = app._tasks.by_name["bill"].worker_options()
    runners.run(client.ask, Tick("desk", options, surroundings(), 5_000, wall_ms()).serve_all())
    for saved_ms, has_job in (4_000, True), (6_000, False):
        successor = Successor(Tenant("desk", "acme"), "0" * 16, SavedMoment(saved_ms, None), surroundings())
        assert any(isinstance(one, Put) for one in runners.run(client.ask, successor.undone_ticks())) == has_job


@pytest.mark.parametrize("part", ["", "--tenant desk/acme"], ids=["whole", "tenant"])
def test_the_rate_limits_of_a_tenant_outlast_its_restore(client: zkv.Client, command: Command, part: str) -> None:
    app = client.app("desk")

    @app.task(per_tenant=True, rate="2/h")
    def sms() -> None: ...

    app.tenants.create("acme")
    with app.tenant("acme"):
        sms.enqueue()
        assert run_jobs(app) == 1
        sms.enqueue()
        sms.enqueue()
    command(f"backup saved.zkv {part}")
    assert run_jobs(app) == 1
    command("restore saved.zkv --tenant desk/acme --replace")
    assert run_jobs(app) == 0
    app.tenants.drop("acme")
    command("restore saved.zkv --tenant desk/acme")
    app.tenants.release_jobs("acme")
    assert run_jobs(app) == 1
