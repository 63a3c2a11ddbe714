"""A worker finds out which of its jobs others have taken while it had no lease."""

from typing import Any

import pytest

from tests.core.apps.tasks.task_site import DONE, TaskSite
from zkv.core.apps.queues.dispatcher import Dispatcher
from zkv.core.apps.tasks.options import task_options

pytestmark = pytest.mark.rule(80)

MAIL = task_options("mail")


def taken_after_renewals(site: TaskSite, worker: Dispatcher[Any]) -> set[str]:
    """Run the upkeep of a worker for a while. Between two calls, the worker is like one without a network."""
    taken: set[str] = set()
    worker._sources[0].on_taken = lambda job: taken.add(job.record.id)
    (renewals, *_) = worker.upkeep(lambda queue, error: pytest.fail(str(error)))
    running = site.start(renewals)
    site.pass_ms(300)
    running.kill()
    return taken


@pytest.mark.parametrize("is_plain", [False, True])
@pytest.mark.parametrize("is_finished", [False, True])
def test_job_is_reported_only_when_another_worker_has_it(site: TaskSite, is_plain: bool, is_finished: bool) -> None:
    if is_plain:
        site.put(queue := site.queue(lease_ms=500), range(1))
        worker, other = Dispatcher([queue.source()]), Dispatcher([site.queue().source()])
    else:
        site.enqueue(MAIL)
        worker, other = site.dispatcher(MAIL, lease_s=0.5), site.dispatcher(MAIL)
    site.claim(worker, 1)
    site.pass_ms(700)
    assert taken_after_renewals(site, worker) == set()
    site.pass_ms(700)
    (job,) = site.claim(other)
    if is_finished:
        other.finish(job, DONE)
        site.claim(other)
    assert taken_after_renewals(site, worker) == {job.record.id}


def test_claim_that_writes_the_lease_again_hides_no_loss(site: TaskSite) -> None:
    worker, (lost,) = site.dispatcher(MAIL, lease_s=0.5), site.enqueue(MAIL)
    site.claim(worker)
    assert taken_after_renewals(site, worker) == set()
    site.pass_ms(700)
    site.claim(site.dispatcher(MAIL))
    site.enqueue(MAIL)
    assert len(site.claim(worker)) == 1
    assert taken_after_renewals(site, worker) == {lost}
