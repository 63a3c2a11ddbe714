from collections.abc import Iterator

import pytest

from tests.gateway.mongo.secured import Secured
from zkv.documents.store.operations import collection_commands


@pytest.fixture
def secured(monkeypatch: pytest.MonkeyPatch) -> Iterator[Secured]:
    monkeypatch.setattr(collection_commands, "OWNER_LEASE_END_MS", 0)  # there are no nodes with leases
    gateways = Secured()
    yield gateways
    gateways.loop.close()
