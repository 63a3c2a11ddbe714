"""The event loop of a server answers while the first lookup of a name hangs."""

import asyncio
import threading
from collections.abc import Iterator
from types import SimpleNamespace
from typing import Any

import pytest
import zmq

from zkv.gateway import run as gateway_run
from zkv.gateway.access.access import AccessOptions
from zkv.gateway.listeners import Listener
from zkv.gateway.probes import Supervision
from zkv.net import dns, sockets
from zkv.server import run as server_run
from zkv.server.probes import Probes
from zkv.testing import Cluster

pytestmark = pytest.mark.interpreted

WITHIN_S = 60.0
Context = zmq.Context[zmq.Socket[bytes]]


@pytest.fixture
def answered(monkeypatch: pytest.MonkeyPatch) -> Iterator[threading.Event]:
    """Each lookup hangs until the test ends, and a caller that waits at all waits longer. Set after a lookup."""
    may_end, answered = threading.Event(), threading.Event()

    def look_up(host: str) -> tuple[str, ...]:
        may_end.wait(WITHIN_S)
        answered.set()
        return ()

    monkeypatch.setattr(dns, "PATIENCE_S", 2 * WITHIN_S)
    for name, value in {"_look_up": look_up, "_known": {}, "_looked_up_s": {}, "_lookups": {}}.items():
        monkeypatch.setattr(dns.RESOLVER, name, value)
    yield answered
    may_end.set()


def test_node_and_coordinator_go_on(answered: threading.Event, context: Context) -> None:
    def run(probes: Probes) -> None:
        with sockets.dealer(context, "silent:1") as dealer:
            assert (sockets.is_connected_by_name(dealer), answered.is_set()) == (True, False)

    process: Any = SimpleNamespace(
        run=run, close_audit=bool, store=SimpleNamespace(data_dir=SimpleNamespace(check_present=bool))
    )
    server_run._run(process, Probes())


@pytest.mark.cluster
def test_gateway_answers(
    answered: threading.Event, context: Context, port: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def scene(address: str) -> None:
        is_ready = asyncio.Event()
        monkeypatch.setattr(gateway_run, "tune_gc", is_ready.set)
        monkeypatch.setattr(gateway_run, "count_in_budget", bool)  # that would outlast the test
        listeners = {"redis": [Listener("127.0.0.1", port)]}
        options = {"access_options": AccessOptions(), "supervision": Supervision("gateway", "", 0)}
        serving = asyncio.create_task(gateway_run.serve(address, listeners, timeout_s=WITHIN_S, **options))
        await asyncio.wait_for(is_ready.wait(), WITHIN_S)
        with sockets.dealer(context, "silent:1"):
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            writer.write(b"PING\r\n")
            assert (await reader.readline(), answered.is_set()) == (b"+PONG\r\n", False)
            writer.close()
        serving.cancel()
        await asyncio.wait([serving])

    with Cluster(nodes=1) as cluster:
        asyncio.run(scene(cluster.address))
