"""The option `--copies`: the stores of this process load a copy of a collection at its first query."""

from threading import RLock
from typing import Any

import pytest

from tests.documents.store.shop import Shop
from zkv.client.documents import copies
from zkv.documents.store.copies.pool import Copies, Pool
from zkv.documents.store.document_store import DocumentStore
from zkv.gateway.mongo.call import Gateway


class ForcedCopies:
    """Gives one eager pool to the clients of `Shop`, to the Python clients and to the gateways."""

    def __init__(self) -> None:
        self._pool = pool = Pool(128 * 1024 * 1024, RLock(), is_eager=True)
        finish_gateway = Gateway.__post_init__

        def new_client(shop: Shop) -> DocumentStore:
            return DocumentStore(shop.environment, runs_together=True, copies=Copies(pool, object(), 1.0))

        def with_pool(gateway: Gateway) -> None:
            gateway.copies = gateway.copies or pool
            finish_gateway(gateway)

        patch = pytest.MonkeyPatch()
        patch.setattr(Shop, "new_client", new_client)
        patch.setattr(copies, "pool_of_process", lambda: pool)
        patch.setattr("zkv.gateway.mongo.service.new_pool", lambda: pool)
        patch.setattr(Gateway, "__post_init__", with_pool)

    def pytest_terminal_summary(self, terminalreporter: Any) -> None:
        terminalreporter.write_line(f"copies have answered {self._pool.answered:,} queries")
