from collections.abc import Iterator

import pytest

from tests.gateway.mongo.secured import Secured


@pytest.fixture
def secured() -> Iterator[Secured]:
    gateways = Secured()
    yield gateways
    gateways.loop.close()
