"""One simulated cluster for the tests that need real shards."""

import pytest

from tests.core.apps.tasks.task_site import TaskSite


@pytest.fixture(scope="module")
def site() -> TaskSite:
    return TaskSite()
