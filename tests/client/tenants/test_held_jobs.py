"""A tenant that holds its jobs, as a restored copy does, can be told from a customer."""

import asyncio

import pytest
from msgspec.structs import replace

import zkv
from zkv.client.queues.blocking import wall_ms
from zkv.client.runners import run
from zkv.core.apps.queues.task_rows import TaskRows
from zkv.core.formats import apps, tenants
from zkv.monitoring.queues import count_jobs, read_status
from zkv.testing import run_jobs


def hold(app: zkv.App, name: str) -> None:
    key = tenants.row_key(app.name, name)
    record = tenants.decode_record(app.client.get(key, table=apps.TABLE))
    app.client.put(key, tenants.encode_record(replace(record, holds_jobs=True)), table=apps.TABLE)


def test_names_can_leave_out_the_copies(app: zkv.App) -> None:
    hold(app, "a")
    assert list(app.tenants) == app.tenants.names() == ["a", "b"]
    assert (app.tenants.names(held=False), app.tenants.names(held=True)) == (["b"], ["a"])
    with pytest.raises(zkv.InvalidRequest, match="held must be"):
        app.tenants.names(held="no")

    async def main() -> list[str]:
        aio = app.aio
        try:
            return await aio.tenants.names(held=False)
        finally:
            await aio.client.close()

    assert asyncio.run(main()) == ["b"]


@pytest.mark.parametrize("concurrency", [None, 1])
def test_held_jobs_are_called_held_and_are_no_backlog(app: zkv.App, concurrency: int | None) -> None:
    @app.task(per_tenant=True, concurrency=concurrency)
    def send() -> None: ...

    hold(app, "a")
    with app.tenant("a"):
        job, cancelled, _, later = send.enqueue(), send.enqueue(), send.enqueue(), send.using(delay_s=600).enqueue()
        assert cancelled.cancel()
        assert (job.status().state, job.status().has_ended, later.status().state) == ("held", False, "delayed")
        assert [one.state for one in app.jobs(state="queued")] == ["held", "held"]
    with pytest.raises(zkv.Timeout, match=r"is held.*release-jobs"):
        job.result(timeout_s=0)
    status = run(app.client.ask, read_status(apps.TABLE, "tasks:default", wall_ms(), app.name))
    assert (status.held, status.counts, status.length, status.oldest_s) == (2, (0, 1, 0, 0), 1, 0)

    with app.tenant("b"):
        send.enqueue()
    assert [one.tenant for one in app.jobs(state="held", all_tenants=True)] == ["a", "a"]
    app.tenants.release_jobs("a")
    assert (job.status().state, list(app.jobs(state="held", all_tenants=True))) == ("queued", [])


def test_held_jobs_do_not_hide_the_backlog_of_their_partition(app: zkv.App) -> None:
    @app.task(per_tenant=True)
    def send() -> None: ...

    partition = tenants.partition_of(app.name, "a")
    neighbour = next(name for name in map(str, range(9_999)) if tenants.partition_of(app.name, name) == partition)
    app.tenants.create(neighbour)
    ids = {name: app.client.get(tenants.row_key(app.name, name), table=apps.TABLE) for name in ("a", neighbour)}
    first, second = sorted(ids, key=lambda name: tenants.decode_record(ids[name]).id)
    hold(app, first)
    for name, number in (first, 12), (second, 2):
        with app.tenant(name):
            app.transact(lambda txn, number=number: [send.within(txn).enqueue() for _ in range(number)])
    counted = run(app.client.ask, count_jobs(TaskRows(app.name, "default"), 10))
    assert (counted.counts.ready, counted.held, counted.at_least) == (2, 10, ["held"])


def test_a_handle_discards_only_a_dead_letter(app: zkv.App) -> None:
    @app.task(per_tenant=True, max_attempts=1)
    def fail() -> None:
        raise LookupError

    with app.tenant("a"):
        jobs = [fail.enqueue() for _ in range(3)]
        assert not jobs[0].discard()
        run_jobs(app, raises=False)
        assert (jobs[0].discard(), jobs[0].discard(), jobs[0].status().state) == (True, False, "cancelled")
        assert app.transact(lambda txn: [fail.within(txn).job(jobs[1].id).discard() for _ in "12"]) == [True, False]
        assert [one.id for one in app.jobs()] == [jobs[2].id]
