"""`@app.task(per_tenant=True)` as an app uses it."""

import asyncio
from collections.abc import AsyncIterator, Iterator
from datetime import datetime
from zoneinfo import ZoneInfo

import pytest

import zkv
from zkv import limits
from zkv.testing import run_jobs, run_jobs_async


def test_a_job_and_its_hooks_run_in_the_tenant_that_queued_it(app: zkv.App) -> None:
    notes, hooked = app.collection("notes", per_tenant=True), []

    @app.around_job
    def hook(job: zkv.RunningJob) -> Iterator[None]:
        hooked.append((job.tenant, job.id, job.tenant and notes.count_documents({})))
        yield

    @app.task(per_tenant=True)
    def note(txn: zkv.Transaction, text: str) -> int:
        notes.within(txn).insert_one({"text": text})
        return len(text)

    @app.task(final=zkv.InvalidRequest)
    def shared() -> None:
        notes.count_documents({})

    with pytest.raises(zkv.InvalidRequest, match="task note of app billing is per_tenant"):
        note.enqueue("x")
    with app.tenant("nobody"), pytest.raises(zkv.NoSuchTenant):
        note.enqueue("x")
    with app.tenant("a"):
        job, other = app.transact(lambda txn: note.within(txn).enqueue("of a")), shared.enqueue()
    with app.tenant("b"):
        assert run_jobs(app, raises=False) == 2
        assert (job.result(timeout_s=0), app.job(job.id).status().state, notes.count_documents({})) == (4, "absent", 0)
    assert "no tenant is set" in other.status().error
    assert set(hooked) == {("a", job.id, 0), (None, other.id, None)}
    with app.tenant("a"):
        assert (app.job(job.id).result(timeout_s=0), notes.count_documents({})) == (4, 1)


@pytest.mark.rule(103)
def test_tenants_that_choose_one_id_get_different_idempotency_keys(app: zkv.App) -> None:
    keys, jobs = {"a": [], "b": []}, {}

    @app.task(per_tenant=True, unique="once", max_attempts=1)
    def charge(cents: int) -> None:
        keys[app.current_tenant()].append(zkv.current_job().id)
        assert len(keys[app.current_tenant()]) == 2

    for name in keys:
        with app.tenant(name):
            job, again = (charge.using(id="invoice-1").enqueue(5) for _ in range(2))
            assert (again.is_new, again.id, charge.job("invoice-1").id) == (False, job.id, job.id)
            assert [(one.id, one.arguments) for one in app.jobs()] == [(job.id, {"cents": 5})]
            jobs[name] = job.id
    assert (run_jobs(app, raises=False), app.jobs(all_tenants=True).requeue(), run_jobs(app)) == (2, 2, 2)
    assert keys == {name: [job_id] * 2 for name, job_id in jobs.items()}
    assert jobs["a"] != jobs["b"]
    with app.tenant("a"):
        for job_id in jobs["a"], jobs["a"][-32:]:  # logs show the second form
            for handle in app.job(job_id), charge.job(job_id):
                assert (handle.id, handle.status().state) == (job_id, "done")


@pytest.mark.parametrize("per_tenant", [False, True])
def test_a_list_has_the_arguments_of_each_job_and_no_notes(app: zkv.App, per_tenant: bool) -> None:
    @app.task(per_tenant=per_tenant, unique="once")
    def mail(text: str, at: datetime) -> None: ...

    async def listed() -> list[zkv.ListedJob]:
        jobs = [job async for job in app.aio.jobs(all_tenants=True)]
        await app.aio.client.close()
        return jobs

    at, expected = datetime(2027, 1, 1, tzinfo=ZoneInfo("Europe/Oslo")), []
    with app.tenant("a"):
        for size in 1, limits.LISTED_ARGUMENTS_BYTES_MAX, limits.VALUE_BYTES_MAX:
            job = mail.using(id=str(size)).enqueue("x" * size, at)
            expected.append((job.id, "a" if per_tenant else None, {"text": "x" * size, "at": at.isoformat()}))
    for jobs in app.jobs(all_tenants=True), asyncio.run(listed()):
        assert [(job.id, job.tenant, job.arguments) for job in jobs] == expected


def test_a_job_stores_nothing_after_its_tenant_was_replaced(app: zkv.App, caplog: pytest.LogCaptureFixture) -> None:
    shared = app.collection("shared")

    @app.task(per_tenant=True)
    def late(txn: zkv.Transaction) -> int:
        shared.within(txn).insert_one({})
        with zkv.outside_transaction():
            app.tenants.drop("a")
            app.tenants.create("a")
        return 1

    with app.tenant("a"):
        job = late.using(id="once").enqueue()
    with pytest.raises(zkv.NoSuchTenant):
        run_jobs(app)
    assert f"job {job.id[-32:]}@a of task late has failed" in caplog.text
    assert (shared.count_documents({}), list(app.jobs(all_tenants=True)), run_jobs(app)) == (0, [], 0)
    for call in job.status, job.cancel, job.result:
        with pytest.raises(zkv.NoSuchTenant):
            call()
    with app.tenant("a"):
        assert late.using(id="once").enqueue().is_new


def test_a_selection_has_the_jobs_of_its_tenant_or_all(app: zkv.App) -> None:
    mail, shared = app.task(name="mail", per_tenant=True)(lambda: None), app.task(name="shared")(lambda: None)
    ids = {None: shared.enqueue().id}
    for name in "ab":
        with app.tenant(name):
            ids[name], own = mail.using(delay_s=60).enqueue().id, app.jobs()
    assert {job.tenant: job.id for job in app.jobs(all_tenants=True)} == ids
    assert sorted(job.tenant for job in app.jobs(task="mail", state="delayed", all_tenants=True)) == ["a", "b"]
    assert ([job.tenant for job in own], own.cancel(), app.jobs(all_tenants=True).run_now()) == (["b"], 1, 1)
    app.pause("default")
    assert (run_jobs(app), app.paused_queues()) == (0, ["default"])
    app.resume("default")
    assert run_jobs(app) == 2
    with app.tenant("nobody"), pytest.raises(zkv.NoSuchTenant):
        list(app.jobs())


def test_no_tenant_never_means_all_tenants(app: zkv.App) -> None:
    mail, shared = app.task(name="mail", per_tenant=True)(lambda: None), app.task(name="shared")(lambda: None)
    script = app.client.app("billing")  # it declares nothing
    shared.enqueue()
    with app.tenant("a"):
        mail.enqueue()
        assert len(list(app.jobs(all_tenants=True))) == 2
        with pytest.raises(zkv.InvalidRequest, match="could mean that tenant or what is shared"):
            app.jobs(all_tenants=False)
    for call in app.jobs, lambda: list(script.jobs()), script.jobs().cancel:
        with app.tenant(None), pytest.raises(zkv.InvalidRequest, match=r"write `app.jobs\(all_tenants=True\)`"):
            call()
    with pytest.raises(zkv.InvalidRequest, match="True or False"):
        app.jobs(all_tenants="no")  # type: ignore[arg-type]
    assert script.jobs(all_tenants=False).cancel() == 1
    assert [job.tenant for job in script.jobs(all_tenants=True)] == ["a"]
    assert list(app.client.app("without_tenants").jobs()) == []


def test_code_learns_its_tenant(app: zkv.App) -> None:
    own = app.memoize(ttl_s=60, name="own", per_tenant=True)(lambda: app.current_tenant())
    shared = app.memoize(ttl_s=60, name="shared")(lambda: app.current_tenant())

    @app.task(per_tenant=True)
    def name() -> str | None:
        return app.aio.current_tenant()

    with app.tenant("a"):
        job = name.enqueue()
        assert (app.current_tenant(), own(), shared()) == ("a", "a", None)
    run_jobs(app)
    assert (job.result(), app.current_tenant()) == ("a", None)


def test_asyncio(app: zkv.App) -> None:
    aio = app.aio
    notes = aio.collection("notes", per_tenant=True)

    @aio.task(per_tenant=True)
    async def note(txn: zkv.AsyncTransaction, further: int) -> str | None:
        await notes.within(txn).insert_one({})
        if further:
            await note.within(txn).enqueue(further - 1)
        return zkv.current_job().tenant

    async def main() -> None:
        with aio.tenant("a"):
            job, cancelled = await note.enqueue(2), await note.enqueue(0)
            assert [one.tenant async for one in aio.jobs()] == ["a", "a"]
        assert (await cancelled.cancel(), await run_jobs_async(aio), await job.result()) == (True, 3, "a")
        assert not await aio.tenants.release_jobs("a")
        with aio.tenant("a"):
            assert await notes.count_documents({}) == 3
        await aio.client.close()

    asyncio.run(main())


def test_a_task_of_an_uncertain_tenant_does_not_select_the_jobs_of_all(app: zkv.App) -> None:
    @app.task(per_tenant=True)
    def send() -> None: ...

    async def select() -> int:
        with pytest.raises(zkv.InvalidRequest, match="a block in a generator"):
            app.jobs()
        return len(list(app.jobs(all_tenants=True)))

    async def stream() -> AsyncIterator[int]:
        with app.tenant("a"):
            yield await asyncio.create_task(select())

    async def main() -> list[int]:
        return [count async for count in stream()]

    with app.tenant("b"):
        send.enqueue()
    assert asyncio.run(main()) == [1]
