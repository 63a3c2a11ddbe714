"""The gateway reads its own files before it serves, so no request waits for the disk."""

import asyncio

import pytest

from tests.gateway.http.memory_gateway import MemoryGateway
from zkv.gateway.dashboard import page
from zkv.gateway.http import health_and_metrics


@pytest.mark.parametrize("path", ["/", "/openapi.json"])
def test_request_reads_no_file(monkeypatch: pytest.MonkeyPatch, path: str) -> None:
    page.page.cache_clear()
    health_and_metrics._schemas.cache_clear()
    gateway = MemoryGateway()
    for module in (page, health_and_metrics):
        monkeypatch.setattr(module, "files", lambda package: pytest.fail("the event loop waits for the disk"))
    assert asyncio.run(gateway.send(f"GET {path}")).status == 200
