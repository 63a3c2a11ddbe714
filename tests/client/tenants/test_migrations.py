"""`App.migrate` covers the tenants."""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from itertools import count
from typing import Any

import pytest

import zkv
from zkv.client import runners
from zkv.client.migrations import tenants
from zkv.client.migrations.report import MigrationFinding
from zkv.client.tenants.context import tenant_if_set

pytestmark = pytest.mark.cluster
UNIQUE = [zkv.Index("euros", unique=True)]


@dataclass
class Account:
    id: int
    euros: int
    changes: int = 0


def old_accounts(app: zkv.App) -> zkv.Collection:
    """The handle of an older release."""
    return app.client.app("billing").collection("accounts", per_tenant=True)


def fill(app: zkv.App, name: str, *cents: object) -> None:
    app.tenants.create(name)
    with app.tenant(name):
        old_accounts(app).insert_many([{"_id": id, "cents": one, "changes": 0} for id, one in enumerate(cents)])


def stored(app: zkv.App, name: str) -> tuple[list[tuple[Any, int]], list[str]]:
    with app.tenant(name):
        accounts = old_accounts(app)
        return [(one.get("euros"), one["changes"]) for one in accounts.find()], list(accounts.index_information())[1:]


def release(app: Any, indexes: Any = UNIQUE, before: Callable[[str], object] = str) -> Any:
    accounts = app.collection("accounts", Account, per_tenant=True, indexes=indexes)

    @accounts.migration({"cents": {"$exists": True}})
    def to_euros(document: dict[str, Any]) -> None:
        before(app.current_tenant())
        document["euros"] = document.pop("cents") // 100
        document["changes"] += 1

    return accounts


def summary(findings: list[MigrationFinding]) -> list[tuple[str, int, list[str]]]:
    return [(one.what, one.count, one.tenants) for one in findings]


@pytest.fixture(params=["at once", "step by step"])
def both_ways(request, monkeypatch):
    if request.param == "step by step":
        monkeypatch.setattr(tenants, "_MEMORY_BYTES_MAX", 0)


def test_one_tenant_goes_first_and_the_report_groups_the_others(app, both_ways):
    for name in "acd":
        fill(app, name, 100, 200)
    release(app)
    assert summary(app.migrate(tenant="c").steps) == [("run to_euros", 2, ["c"]), ("build the index euros_1", 0, ["c"])]
    assert stored(app, "a") == ([(None, 0), (None, 0)], [])
    expected = [("run to_euros", 4, ["a", "d"]), ("build the index euros_1", 0, ["a", "d"])]
    check = app.migrate(check=True)
    assert (check.passed, summary(check.steps), stored(app, "a")[1]) == (False, expected, [])
    shown: list[tuple[str, int, int]] = []
    report = app.migrate(progress=lambda *numbers: shown.append(numbers))
    assert (summary(report.steps), report.tenants, shown[-1]) == (expected, 4, ("$tenants", 4, 4))
    assert str(report.steps[0]) == "accounts: run to_euros (4 documents, such as 0, 1) in the tenants 'a', 'd'"
    assert [stored(app, name) for name in "acd"] == 3 * [([(1, 1), (2, 1)], ["euros_1"])]
    assert app.migrate(check=True).passed
    assert app.client.documents("billing").list_collection_names() == []
    assert app.client.documents("billing:b").list_collection_names() == []
    with pytest.raises(zkv.NoSuchTenant):
        app.migrate(tenant="e")


def test_the_run_goes_on_after_tenants_with_problems(app, both_ways):
    fill(app, "a", 100, "many")
    fill(app, "b", 100, 101)
    fill(app, "c", 100)
    release(app)
    with pytest.raises(zkv.NotPossible, match=r"to_euros fails .* tenant 'a'.*cannot be built in the tenant 'b'"):
        app.migrate()
    assert [stored(app, name) for name in "abc"] == [
        ([(1, 1), (None, 0)], ["euros_1"]),
        ([(1, 1), (1, 1)], []),
        ([(1, 1)], ["euros_1"]),
    ]


def test_the_run_goes_on_after_a_tenant_whose_requests_fail(app, monkeypatch):
    fill(app, "a", 100)
    fill(app, "b", 100)
    release(app)
    usual = tenants._TenantRun._migrate_at_once

    def failing(run: Any, namespace: Any) -> Any:
        if run.tenant.name == "a":
            raise zkv.Unavailable("its shard has no leader")
        return usual(run, namespace)

    monkeypatch.setattr(tenants._TenantRun, "_migrate_at_once", failing)
    with pytest.raises(zkv.NotPossible, match="stopped with Unavailable in the tenant 'a': its shard has no leader"):
        app.migrate()
    assert stored(app, "b") == ([(1, 1)], ["euros_1"])


@pytest.mark.parametrize("event", ["write", "drop", "replacement"])
def test_what_happens_to_a_tenant_during_its_migration_is_kept(app, both_ways, event):
    fill(app, "a", 100)
    fill(app, "b", 100)
    pending = ["a"]

    def interfere(name: str) -> None:
        if name in pending:
            pending.clear()
            if event == "write":
                old_accounts(app).update_one({}, {"$set": {"cents": 700}})
            else:
                app.tenants.drop("a")
            if event == "replacement":
                fill(app, "a", 700)

    release(app, before=interfere)
    report = app.migrate()
    assert sorted(report.steps[0].tenants) == (["b"] if event == "drop" else ["a", "b"])
    assert stored(app, "b") == ([(1, 1)], ["euros_1"])
    assert "a" not in app.tenants if event == "drop" else stored(app, "a") == ([(7, 1)], ["euros_1"])


def test_indexes_are_replaced_and_pruned_also_those_of_dicts(app, both_ways):
    old = app.client.app("billing").collection("notes", per_tenant=True, indexes=["title", "day"])
    for name in "ab":
        with app.tenant(name):
            old.insert_many([{"title": "x", "day": 1}, {"title": "y", "day": 1}])
    notes = app.collection("notes", per_tenant=True, indexes=[zkv.Index("title", unique=True)])
    report = app.migrate()
    assert summary(report.steps) == [("replace the index title_1", 0, ["a", "b"])]
    assert summary(report.undeclared) == [("drop the index day_1", 0, ["a", "b"])]
    assert summary(app.migrate(prune=True).steps) == [("drop the index day_1", 0, ["a", "b"])]
    with app.tenant("b"):
        assert list(notes.index_information()) == ["_id_", "title_1"]
        assert len(notes.find({}, hint="title_1").to_list()) == 2
        with pytest.raises(zkv.DocumentError, match="duplicate"):
            notes.insert_one({"title": "x"})


def test_the_cached_results_of_the_migrated_tenants_are_dropped(app):
    calls = count()

    @app.memoize(ttl_s=300, name="total", per_tenant=True)
    def total() -> int:
        return next(calls)

    def totals() -> list[int]:
        return [in_tenant(name) for name in "ab"]

    def in_tenant(name: str) -> int:
        with app.tenant(name):
            return total()

    assert totals() == [0, 1]
    app.migrate(check=True)
    app.migrate(tenant="b")
    assert totals() == [0, 2]
    app.migrate()
    assert totals() == [3, 4]


@pytest.mark.parametrize("is_shared", [True, False], ids=["from a shared result", "from the documents"])
def test_no_tenant_keeps_a_result_from_a_later_tenants_old_documents(app, monkeypatch, is_shared):
    monkeypatch.setattr(tenants, "TENANTS_AT_ONCE", 1)
    fill(app, "b", 100)

    def changes_in_b() -> int:
        return stored(app, "b")[0][0][1]

    source = app.memoize(ttl_s=300, name="shared")(changes_in_b) if is_shared else changes_in_b
    own = app.memoize(ttl_s=300, name="own", per_tenant=True)(lambda: source())

    def in_a(*_: object) -> int:
        with app.tenant("a"):
            return own()

    release(app)
    app.migrate(progress=lambda *numbers: numbers == ("$tenants", 1, 2) and in_a())
    assert in_a() == 1


def test_a_check_names_the_waiting_jobs_of_a_task_that_has_changed_its_mode(app):
    old = app.client.app("billing")
    old.task(name="send")(lambda: None).enqueue()
    with app.tenant("a"):
        old.task(name="remind", per_tenant=True)(lambda: None).enqueue()
    app.task(name="send", per_tenant=True)(lambda: None)
    app.task(name="remind")(lambda: None)
    problems = app.migrate(check=True).problems
    assert [(one.subject, one.tenants) for one in problems] == [("send", []), ("remind (per tenant)", ["a"])]


def test_a_check_names_the_tenants_whose_waiting_jobs_no_longer_fit(app):
    old = app.client.app("billing")
    send, remind = (old.task(name=name, per_tenant=True)(lambda number: None) for name in ("send", "remind"))
    old.task(name="shared")(lambda: None).enqueue()
    app.tenants.create("c")
    for name in "abbc":
        with app.tenant(name):
            send.enqueue(1)
            remind.enqueue(1)
    app.tenants.drop("c")
    app.task(name="send", per_tenant=True)(lambda number, address: None)
    unfit, gone = "the arguments no longer fit", "the code has no such task"
    assert summary(app.migrate(check=True).problems) == [(gone, 1, []), (unfit, 3, ["a", "b"]), (gone, 3, ["a", "b"])]
    assert summary(app.migrate(check=True, tenant="b").problems) == [(unfit, 2, ["b"]), (gone, 2, ["b"])]


def test_a_large_collection_is_migrated_too(app):
    fill(app, "a", *range(0, 110_000, 100))
    release(app)
    assert app.migrate().steps[0].count == 1_100
    assert stored(app, "a") == ([(one, 1) for one in range(1_100)], ["euros_1"])


def test_tenants_with_nothing_to_do_share_their_round_trips_and_write_nothing(app, monkeypatch):
    for number in range(20):
        fill(app, str(number), 100, 200)
    release(app)
    steps: list[Any] = []
    usual = runners._answer

    def answer(ask: Any, step: Any, timeout_s: Any) -> Any:
        steps.append(step)
        return usual(ask, step, timeout_s)

    app.migrate()
    monkeypatch.setattr(runners, "_answer", answer)
    app.migrate()
    requests = [one for step in steps for one in getattr(step, "requests", [step])]
    assert len(steps) <= 30
    assert len(requests) <= 64 + 20 + 20 * 6
    assert [type(one).__name__ for one in requests].count("CommitRequest") == 2  # for the shared results


def test_asyncio_runs_the_functions_in_their_tenants_and_shared_ones_in_none(app):
    fill(app, "a", 100)
    app.collection("plans").insert_one({})
    seen: list[object] = []

    async def migrate() -> None:
        own = zkv.AsyncApp("billing")
        release(own, before=seen.append)

        @own.collection("plans").migration({"price": None})
        def add_price(document: dict[str, Any]) -> None:
            seen.append(tenant_if_set("billing"))
            document["price"] = 1

        with own.tenant("b"):
            await own.migrate()
        await own.client.close()

    asyncio.run(migrate())
    assert list(dict.fromkeys(seen)) == [None, "a"]
