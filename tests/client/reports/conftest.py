"""The app `billing` with the tenants `a` and `b`, and a pool of copies for each test."""

from collections.abc import Iterator

import pytest

from tests.client.tenants.conftest import app as app
from zkv.client.reports.pool import Pool, pool_of_process


@pytest.fixture
def pool(monkeypatch: pytest.MonkeyPatch) -> Iterator[Pool]:
    """The smallest pool, which only this test uses."""
    monkeypatch.setenv("ZKV_SQL_MEMORY_MB", "256")
    pool_of_process.reset()
    yield (own := pool_of_process())
    for one in [*own._idle.values(), *own._planners]:
        one.instance.close()
    monkeypatch.delenv("ZKV_SQL_MEMORY_MB")
    pool_of_process.reset()
