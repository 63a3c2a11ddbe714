"""The app `billing` with the tenants `a` and `b`, on the cluster of zkv's own fixtures."""

from collections.abc import Iterator

import pytest

import zkv


@pytest.fixture
def app(zkv_client: zkv.Client) -> Iterator[zkv.App]:
    app = zkv.App("billing", timeout_s=30)
    app.tenants.create("a")
    app.tenants.create("b")
    yield app
    app.client.close()
