"""One simulated cluster for the tests of tasks, each of which has its own app."""

from collections.abc import Iterator

import pytest

from tests.core.apps.tasks.task_site import TaskSite


@pytest.fixture(scope="module")
def shared_site() -> TaskSite:
    return TaskSite()


@pytest.fixture
def site(shared_site: TaskSite) -> Iterator[TaskSite]:
    shared_site.name, shared_site.workers, shared_site.runs = shared_site.rng.randbytes(4).hex(), [], []
    yield shared_site
    for worker in shared_site.workers:
        worker.kill()
