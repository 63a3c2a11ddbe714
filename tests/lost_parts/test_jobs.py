"""After the loss of any range of a queue's rows, each complete job runs once, and the others are listed."""

import os
from random import Random

import pytest
from bson import ObjectId

from tests.core.apps.tasks import tenant_site
from tests.lost_parts.ranges import some_range, table_named, with_clients
from zkv.core.apps.queues.rows import QueueRows
from zkv.core.apps.queues.task_rows import TaskRows
from zkv.core.apps.tasks.options import task_options
from zkv.core.client import operations as ops
from zkv.core.client.scan import Scan
from zkv.core.client.steps import Pause, result_of
from zkv.core.formats import apps, queues, tasks
from zkv.documents.environment import Environment
from zkv.lost_parts.losses import Loss, has_key
from zkv.lost_parts.tables import repair_table

pytestmark = pytest.mark.slow
SEEDS = int(os.environ.get("ZKV_LOSS_SEEDS", "12"))
FREE, LIMITED = task_options("free"), task_options("limited", concurrency=1, has_key=True)


def rows_of(site, table, prefix):
    return [row for page in site.do(Scan(table, prefix=prefix).pages()) for row in page.rows]


def lose_some(site, rng, table, prefix):
    """Returns the loss, the ids of the bodies that are left, and those of the records."""
    keys = [row[0] for row in rows_of(site, table, prefix)]
    loss = some_range(rng, keys, lambda key: key.split(b"/")[1])
    loss = loss._replace(start=loss.start or prefix, end=loss.end or prefix + b"~")
    site.do(result_of(ops.mdelete([key for key in keys if has_key([loss], key)], table=table)))
    left = rows_of(site, table, prefix)
    bodies = {key.rpartition(b"/")[2].decode() for key, _, _ in left if queues.BODY in key}
    records = {QueueRows(table, "any").record(row).id for row in left if queues.QueueLayout().is_record(row[0], row[2])}
    return loss, bodies, records


def repair(site, table, loss, wall_ms, requests=10**6):
    def pause():
        yield Pause(0.01)

    said = []
    steps = repair_table(
        table_named(table), [loss], lambda: Environment(wall_ms(), ObjectId, Random().random), said.append
    )
    site.do(with_clients(steps, pause, requests))
    return " ".join(said)


@pytest.mark.parametrize("seed", range(SEEDS))
def test_the_jobs_of_tasks(site, seed):
    rng, site.name, site.runs = Random(seed), f"app{seed}", []
    site.enqueue(FREE, 2)
    site.enqueue(LIMITED, 2, key="a")
    crashed = site.dispatcher(FREE, LIMITED, lease_s=1)
    assert len(site.claim(crashed)) == 3
    site.enqueue(LIMITED, 2, key="b")
    site.enqueue(FREE, 2, delay_s=1)
    cancelled = site.enqueue(FREE, 3)[1]
    assert site.do(site.jobs(FREE).cancel(cancelled))
    prefix = apps.queues_prefix(site.name)
    loss, bodies, records = lose_some(site, rng, apps.TABLE, prefix)
    dispatcher = site.dispatcher(FREE, LIMITED, lease_s=1)
    if seed % 2:
        worker = site.work(dispatcher, run_ms=20)
        repair(site, apps.TABLE, loss, site.wall_ms, rng.randrange(12))
        repair(site, apps.TABLE, loss, site.wall_ms)
    else:
        said = repair(site, apps.TABLE, loss, site.wall_ms)
        assert {job for job in bodies | records if job in said} - {cancelled} == (bodies ^ records) - {cancelled}
        worker = site.work(dispatcher)
    for _ in range(100):
        if site.kinds() <= {"cancelled"}:
            break
        site.pass_ms(100)
    worker.kill()
    assert site.kinds() <= {"cancelled"}
    ran = [job.record.id for _, job in site.runs]
    assert sorted(job for job in ran if job in bodies or not seed % 2) == sorted(bodies & records)


@pytest.mark.parametrize("seed", range(SEEDS // 2))
def test_plain_jobs(site, seed):
    rng, site.name = Random(seed), f"plain{seed}"
    queue = site.queue(lease_ms=1_000)
    site.put(queue, range(5))
    site.put(queue, range(2), delay_s=1)
    for _ in range(2):
        site.do(queue.claim(0))
    loss, bodies, records = lose_some(site, rng, "jobs", site.name.encode() + b"/")
    said = repair(site, "jobs", loss, lambda: site.now_ms)
    assert {job for job in bodies | records if job in said} == bodies ^ records
    assert {letter.id for letter in site.do(queue.dead_letters(100, None))} == bodies - records
    assert {site.do(site.queue().claim(10)).record.id for _ in bodies & records} == bodies & records
    assert sum(site.do(queue.counts())) == len(bodies)


def test_a_lost_clock_does_not_add_the_age_of_the_queue_to_delays(site):
    site.name = "aged"
    queue, clock = site.queue(), b"aged/clock"
    site.put(queue, range(1), delay_s=0.001)
    site.do(queue.claim(10))
    site.do(result_of(ops.expire(clock, 86_400, table="jobs")))
    site.put(queue, range(1), delay_s=3)
    site.do(result_of(ops.delete(clock, table="jobs")))
    repair(site, "jobs", Loss(1, clock, clock + b"\0"), lambda: site.now_ms)
    assert site.do(queue.claim(1)) is None
    assert site.do(queue.claim(10)) is not None


@pytest.mark.parametrize("lost", [queues.CLOCK, tasks.DATES])
def test_a_dated_job_keeps_its_date_and_its_index_row(site, lost):
    site.name = f"dated{len(lost)}"
    rows, at_ms = TaskRows(site.name, "default"), site.wall_ms() + 60_000
    site.do(result_of(ops.put(rows.key(queues.CLOCK, ""), b"", table=apps.TABLE, ttl_s=86_400)))
    site.enqueue(FREE, at_ms=at_ms)
    ((key, _, _),) = rows_of(site, apps.TABLE, rows.key(lost, ""))
    site.do(result_of(ops.delete(key, table=apps.TABLE)))
    repair(site, apps.TABLE, Loss(1, key, key + b"\0"), site.wall_ms)
    (record,), (index,) = site.do(rows.all_rows(rows.timed)), site.do(rows.all_rows(rows.dates))
    assert (rows.timed.start + index[2], rows.indexed_ms(index[0])) == (record[0], at_ms)


def test_rows_that_only_look_like_bodies_are_left_alone(site):
    key = b"mails/body/" + b"a" * 24
    site.do(result_of(ops.put(key, b"text", table="jobs")))
    assert repair(site, "jobs", Loss(1, b"mails/body/1", b"mails/body/2"), site.wall_ms) == ""
    assert [row[0] for row in rows_of(site, "jobs", b"mails/")] == [key]


def test_job_of_a_tenant_without_its_arguments_is_deleted(site):
    site.name, site.runs = "with-tenants", []
    task = task_options("send", per_tenant=True)
    damaged, whole = tenant_site.neighbours(site, 2)
    (lost,), _ = [tenant_site.enqueue(site, name, task) for name in (damaged, whole)]
    body = next(key for key, _ in tenant_site.queue_rows(site, damaged) if key.endswith(lost[-32:].encode()))
    site.do(result_of(ops.delete(body, table=apps.TABLE)))
    assert f"Deleted the job {lost[-32:]} " in repair(site, apps.TABLE, Loss(1, body, body + b"\0"), site.wall_ms)
    assert [job.record.tenant for job in site.claim(site.dispatcher(task))] == [whole]
