"""`zkv worker` deletes expired documents and frees the space of dropped tenants, with only the right on its app."""

import asyncio
import sys
from contextlib import ExitStack
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import pytest

import zkv
from tests.cluster.users import PASSWORD, target
from tests.cluster.waits import wait_until
from tests.worker.processes import ended, start_worker
from zkv.cli.cluster.status import load_whole_state
from zkv.client.runners import run
from zkv.core.access.rules import Right
from zkv.core.access.scram import make_verifier
from zkv.core.apps.tenants.tenant import Tenant
from zkv.core.client.steps import Pause
from zkv.core.client.users import requests as users
from zkv.core.formats import apps, tenants
from zkv.documents.store.operations import tenant_drops
from zkv.exit_codes import Exit
from zkv.testing import Cluster
from zkv.worker import upkeep
from zkv.worker.loading import load
from zkv.worker.settings import Settings

TTL = [zkv.Index("at", expireAfterSeconds=60)]
declaring = zkv.App("declaring", "127.0.0.1:1")  # it does not connect
drafts = declaring.collection("drafts", per_tenant=True, indexes=TTL)


@pytest.mark.cluster
def test_a_worker_without_tasks_keeps_its_app(monkeypatch: pytest.MonkeyPatch) -> None:
    with Cluster(nodes=1, secure=True) as cluster, cluster.client(timeout_s=30) as admin, ExitStack() as stack:
        admin.ask(users.grant("ann", Right.WRITE, "documents.sessions.*")).result()
        admin.ask(users.add_user("ann", make_verifier(PASSWORD, bytes(16)), ["ann"])).result()
        monkeypatch.setenv("ZKV_ADDRESS", target(cluster))
        app = zkv.App("sessions", timeout_s=30)
        stack.enter_context(app.client)
        shared, own = app.collection("shared"), app.collection("own", per_tenant=True, indexes=TTL)
        documents = [{"_id": days, "at": datetime.now(UTC) + timedelta(days=days)} for days in (-1, 1)]
        shared.insert_many(documents)
        assert "has no app with tasks" in ended(start_worker(stack, "sessions"), Exit.USAGE)
        shared.create_index("at", expireAfterSeconds=60)
        for name in ("crashed", "dropped", "kept"):
            app.tenants.create(name)
            with app.tenant(name):
                own.insert_many(documents)
        assert app.tenants.drop("dropped")
        crashed = Tenant("sessions", "crashed")
        remains = tenants.data_prefix(crashed.partition, run(app.client.ask, tenant_drops.remove(crashed)))
        assert load_whole_state(admin).unserved_ttl == ["sessions.shared", "sessions:*"]
        assert shared.distinct("_id") == [1]

        worker = start_worker(stack, "sessions")
        stored = [app.client.documents("sessions").shared, app.client.documents("sessions:kept").own]
        wait_until(lambda: [one.distinct("_id") for one in stored] == [[1], [1]], "the documents are deleted")
        wait_until(lambda: not list(admin.scan(prefix=remains, table=apps.TABLE)), "the rows are deleted")
        assert load_whole_state(admin).unserved_ttl == []
        worker.terminate()
        log = ended(worker)
        assert ("has no tasks" in log, "WARNING" in log, "ERROR" in log) == (True, False, False), log
        assert load_whole_state(admin).unserved_ttl == ["sessions.shared", "sessions:*"]


@pytest.mark.parametrize("options", [{"is_burst": True}, {"queues": ("default",)}])
def test_options_for_jobs_need_tasks(options: dict[str, object], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.path", [*sys.path])
    monkeypatch.setattr("zkv.worker.loading.set_up_logging", lambda: None)
    assert load(Settings(target=f"{__name__}:declaring")).queues == []
    with pytest.raises(zkv.InvalidRequest, match="has no tasks"):
        load(Settings(target=__name__, **options))


@pytest.mark.parametrize(("is_busy", "share"), [(True, upkeep.BUSY_SHARE), (False, 1)])
def test_upkeep_has_only_a_share_of_the_time_while_jobs_run(
    monkeypatch: pytest.MonkeyPatch, *, is_busy: bool, share: float
) -> None:
    clock = SimpleNamespace(now_s=0.0)

    async def sleep(seconds: float) -> None:
        clock.now_s += seconds

    async def compute_for_ten_seconds() -> None:
        ask = upkeep.AppUpkeep("sessions", None, lambda: is_busy)._within_share()
        for _ in range(10):
            clock.now_s += 1
            await ask(Pause(0))

    monkeypatch.setattr(upkeep, "machine", SimpleNamespace(monotonic_s=lambda: clock.now_s))
    monkeypatch.setattr(asyncio, "sleep", sleep)
    asyncio.run(compute_for_ten_seconds())
    assert 10 / clock.now_s == pytest.approx(share)
