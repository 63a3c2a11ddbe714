"""Queues and table handles of a user with few rights, also in a forked child."""

from collections.abc import Iterator

import pytest

import zkv
from tests.conformance.forks import run_in_child
from zkv.core.access.rules import Right
from zkv.core.access.scram import make_verifier
from zkv.core.client.users import requests as users
from zkv.net.keys import CLIENT_FILE
from zkv.testing import Cluster

pytestmark = [pytest.mark.cluster, pytest.mark.release]


@pytest.fixture(scope="module")
def client() -> Iterator[zkv.Client]:
    with Cluster(nodes=1, secure=True) as cluster, cluster.client(timeout_s=30) as admin:
        admin.create_table("shop-jobs", "range", delimiter="/")
        admin.ask(users.grant("shop", Right.WRITE, "shop-*")).result()
        admin.ask(users.add_user("ada", make_verifier("secret", bytes(16)), ["shop"])).result()
        with zkv.connect(f"zkv://ada:secret@{cluster.address}", keys=cluster.data / CLIENT_FILE) as user:
            yield user


def test_right_to_write_suffices_for_a_queue_whose_table_exists(client: zkv.Client) -> None:
    queue = client.queue("mail", table="shop-jobs")
    job_id = queue.put(1, delay_s=0.2)
    job = queue.claim(timeout_s=30)
    assert job is not None
    job.extend()
    job.fail()
    assert queue.requeue(job_id)
    for job in queue.jobs(timeout_s=0):
        with job, client.transaction() as txn:
            job.ack(txn)
    assert queue.counts() == (0, 0, 0, 0)
    with pytest.raises(zkv.AccessDeniedError, match="zkv table create shop-other"):
        client.queue("mail", table="shop-other").put(1)


def test_child_uses_the_handles_of_its_parent_but_not_its_job(client: zkv.Client) -> None:
    queue, numbers = client.queue("forked", table="shop-jobs"), client.table("shop-jobs", codec=int)
    queue.put(1)
    held = queue.claim()
    assert held is not None

    def child() -> None:
        with pytest.raises(zkv.Forked):
            held.ack()
        queue.put(2)
        for job in queue.jobs(timeout_s=0):
            with job:
                numbers.put("done/child", job.value)

    assert run_in_child(child) == 0
    held.ack()
    assert (numbers.get("done/child"), queue.counts()) == (2, (0, 0, 0, 0))
