"""`zkv worker` with real processes."""

from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from tests.worker.jobs import Order
from tests.worker.processes import WITHIN_S, Worker, ended, logged, start_worker
from zkv.testing import Cluster

pytestmark = [pytest.mark.cluster, pytest.mark.release]
both_kinds = pytest.mark.parametrize("function", ["jobs:plain", "jobs:coroutine"])


class Site:
    """The queue and the workers of one test."""

    def __init__(self, cluster: Cluster, name: str, stack: ExitStack) -> None:
        self.cluster, self.name, self._stack = cluster, name, stack
        self.client = stack.enter_context(cluster.client(timeout_s=30))
        self.queue = self.client.queue(name, codec=Order)

    def start(self, function: str, options: str = "") -> Worker:
        cluster = ["--address", self.cluster.address, "--keys", str(self.cluster.keys)]
        return start_worker(self._stack, function, "--queue", self.name, *cluster, *options.split())

    def put(self, **actions: str) -> None:
        for name, action in actions.items():
            self.queue.put(Order(name=f"{self.name}/{name}", action=action))

    def wait(self, *keys: str) -> None:
        for key in keys:
            assert self.client.wait(f"{self.name}/{key}", version=0, timeout_s=WITHIN_S)

    def count(self, key: str) -> int:
        return int(self.client.get(f"{self.name}/{key}") or 0)

    def errors(self) -> dict[str, str]:
        return {letter.value.action: letter.error for letter in self.queue.dead_letters()}


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=1, secure=True) as running:
        yield running


@pytest.fixture
def site(cluster: Cluster, request: pytest.FixtureRequest) -> Iterator[Site]:
    with ExitStack() as stack:
        yield Site(cluster, request.node.name, stack)


@both_kinds
def test_burst_goes_on_after_failed_jobs(site: Site, function: str) -> None:
    site.put(a="raise", b="crash", c="exit", d="")
    ended(site.start(function, "--burst --max-attempts 2 --backoff 0"))
    errors = site.errors()
    assert errors["raise"] == "ValueError: no route"
    assert errors["crash"] == "ChildProcessError: the process of the job exited with status 7"
    assert (site.count("a/begun"), site.count("d/done"), site.queue.counts()) == (2, 1, (0, 0, 0, 3))


@both_kinds
def test_time_limit_ends_any_job_and_its_children(site: Site, function: str) -> None:
    site.put(a="spin", b="wait")
    ended(site.start(function, "--burst --max-attempts 1 --time-limit 0.5"))
    assert site.errors() == dict.fromkeys(["spin", "wait"], "TimeoutError: the job exceeded its time limit of 0.5 s")


@both_kinds
def test_sigterm_lets_jobs_finish_and_claims_no_more(site: Site, function: str) -> None:
    site.put(a="wait", b="wait")
    worker = site.start(function, "--concurrency 3 --grace 100")
    site.wait("a/begun", "b/begun")
    worker.terminate()
    logged(worker, "stopping")
    site.put(c="")
    site.client.mput({f"{site.name}/{name}/go": "" for name in "ab"})
    assert ended(worker).count("Traceback") == 0
    assert (site.count("a/done"), site.count("b/done"), site.queue.counts()) == (1, 1, (1, 0, 0, 0))


@both_kinds
def test_long_job_keeps_its_lease_and_is_given_back_after_the_grace(site: Site, function: str) -> None:
    site.put(a="wait")
    worker = site.start(function, "--lease 3 --grace 0.1")
    site.wait("a/begun")
    assert site.queue.claim(timeout_s=4) is None
    worker.terminate()
    ended(worker)
    assert site.queue.claim(timeout_s=0).attempt == 1


def test_sigterm_among_claims_costs_no_attempt(site: Site) -> None:
    site.put(**{f"j{number}": "" for number in range(200)})
    worker = site.start("jobs:coroutine", "--concurrency 16 --grace 0")
    site.wait("j0/done")
    worker.terminate()
    ended(worker)
    left = [job.attempt for job in site.queue.jobs(timeout_s=0)]
    assert left == [1] * (200 - sum(site.count(f"j{number}/done") for number in range(200)))


def test_job_of_a_killed_worker_ends_and_takes_effect_once(site: Site) -> None:
    site.put(a="wait")
    worker = site.start("jobs:plain", "--lease 1")
    site.wait("a/begun")
    worker.kill()
    ended(worker, -9)
    site.client.put(f"{site.name}/a/go", "")
    site.start("jobs:plain")
    site.wait("a/done")
    assert (site.count("a/done"), site.queue.counts()) == (1, (0, 0, 0, 0))


def test_job_that_has_not_run_is_not_acknowledged(site: Site) -> None:
    site.put(a="")
    ended(site.start("jobs:unawaited", "--burst --max-attempts 1"))
    assert "async def" in site.errors()[""]


def test_lasting_error_ends_the_worker(site: Site) -> None:
    assert "a queue needs a range table" in ended(site.start("jobs:coroutine", "--table default --concurrency 2"), 2)


def test_worker_outlasts_outages_at_its_start_and_later(site: Site) -> None:
    names, queue = site.cluster.running(), site.client.queue(site.name)
    for name in names:
        site.cluster.kill(name)
    worker, *others = map(site.start, ["connecting_jobs:mark", "jobs:plain", "jobs:coroutine"])
    logged(worker, "waits for the cluster")
    for other in others:
        logged(other, "WARNING")
        other.terminate()
        ended(other)
    site.cluster.start(*names)
    queue.put(f"{site.name}/a")
    site.wait("a/done")
    for name in names:
        site.cluster.kill(name)
    logged(worker, "can be claimed")
    site.cluster.start(*names)
    queue.put(f"{site.name}/b")
    site.wait("b/done")
    worker.terminate()
    assert "can be claimed" not in ended(worker)


def test_runner_that_is_killed_at_each_start_ends_the_worker(site: Site) -> None:
    worker = site.start("crashing_jobs:never")
    assert "status -9 at its start" in worker.communicate(timeout=WITHIN_S)[1]
    assert worker.returncode > 0


@pytest.mark.parametrize("action", ["cancel", "exit"])
def test_interrupt_inside_a_job_does_not_end_the_other_jobs(site: Site, action: str) -> None:
    site.put(a="wait")
    worker = site.start("jobs:coroutine", "--concurrency 2 --max-attempts 1 --grace 100")
    site.wait("a/begun")
    site.put(b=action)
    logged(worker, "has failed")
    site.client.put(f"{site.name}/a/go", "")
    worker.terminate()
    ended(worker)
    assert (site.count("a/begun"), site.count("a/done"), list(site.errors())) == (1, 1, [action])


@both_kinds
def test_value_that_does_not_decode_becomes_a_dead_letter(site: Site, function: str) -> None:
    site.client.queue(site.name, codec="bytes").put(b"\xff")
    site.put(a="")
    ended(site.start(function, "--burst --max-attempts 1"))
    (letter,) = site.queue.dead_letters()
    assert (letter.error.partition(":")[0], site.count("a/done")) == ("CodecError", 1)


@both_kinds
def test_function_serves_several_queues_and_can_close_its_client(site: Site, function: str) -> None:
    site.put(a="close")
    site.client.queue(f"{site.name}2", codec=Order).put(Order(name=f"{site.name}/b"))
    ended(site.start(function, f"--burst --queue {site.name}2"))
    assert [site.count(key) for key in ("a/begun", "a/done", "b/done")] == [1, 1, 1]
