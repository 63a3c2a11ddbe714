"""The repeated transaction of one job does not repeat those of other jobs (rule 74)."""

from collections import Counter
from functools import partial

import pytest

import zkv
from tests.core.apps.tasks.task_site import TaskSite
from tests.documents.store.application import Application
from zkv.core.apps.tasks.options import task_options

SHIP = task_options("ship", concurrency=20)


@pytest.mark.rule(74)
def test_other_jobs_of_a_limited_task_commit_during_a_repetition(site: TaskSite) -> None:
    app, attempts = Application(site), Counter()
    app.shop.orders.insert_many([{"_id": number} for number in range(3)])
    site.enqueue(SHIP, 3)
    jobs = site.claim(site.dispatcher(SHIP))

    def ship(number: int, txn: zkv.Transaction) -> None:
        attempts[number] += 1
        app.shop.orders.within(txn).update_one({"_id": number}, {"$set": {"shipped": True}})
        if (number, attempts[0]) == (0, 1):
            with zkv.outside_transaction():
                app.shop.orders.update_one({"_id": 0}, {"$set": {"note": "ring twice"}})
        elif (number, attempts[0]) == (0, 2):
            with zkv.outside_transaction():
                app.transact(partial(ship, 1))
                app.transact(partial(ship, 2))
        site.jobs(SHIP).acknowledge(jobs[number], None, txn._buffer)

    app.transact(partial(ship, 0))
    assert attempts == {0: 2, 1: 1, 2: 1}
