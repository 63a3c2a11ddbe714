"""The processes of one store: a `Side` has the servers, and passes the requests to its four of `Web`."""

import asyncio
import logging
import os
import time
from collections.abc import Coroutine, Sequence
from functools import cached_property
from importlib import import_module
from typing import Any, Final

import zkv
from tools.application.helpdesk.data import PROCESSES, Request, Rows
from tools.application.helpdesk.stores import APP, Postgres, Zkv, fill_postgres
from tools.application.reports.stores import split_tenants
from tools.harness import Bench, Figures
from tools.harness.loads import rate_of
from tools.harness.stores import TIMEOUT_S, Store
from tools.harness.usage import usage_of, wait_until_quiet

STORES: Final = ("postgres", "zkv", "no-copies")
_CONNECTION: Final = {"autocommit": True, "options": "-c TimeZone=UTC"}


class Web:
    """A web process. It has a blocking client for single requests, and one with asyncio for many at once."""

    def __init__(self, bench: Bench, is_zkv: bool, address: str, at_once: int) -> None:
        logging.getLogger("zkv.queries").setLevel(logging.ERROR)
        self._bench, self._is_zkv, self._address, self._at_once = bench, is_zkv, address, at_once
        self._reads = 0
        if is_zkv:
            self._blocking: Any = Zkv(zkv.App(APP, address, timeout_s=TIMEOUT_S))
        else:
            self._blocking = bench.enter(import_module("psycopg").connect(address, **_CONNECTION))

    def serve(self, request: Request) -> tuple[float, object]:
        """Return the ms of a request, and its answer."""
        began_s = time.perf_counter()
        if self._is_zkv:
            with self._blocking.app.tenant(request.tenant):
                answer = _without_loop(_page(self._blocking, request))
        else:
            answer = _without_loop(_page(Postgres(self._blocking, request.tenant), request))
        return 1_000 * (time.perf_counter() - began_s), answer

    def read_rate(self, reads: Sequence[Request], seconds: float) -> float:
        """Go on with these requests, many at once, and return how many end in a second."""
        runner, client = self._awaited

        async def read(_: int) -> None:
            self._reads += 1
            request = reads[self._reads % len(reads)]
            if self._is_zkv:
                with client.app.tenant(request.tenant):
                    await _page(client, request)
            else:
                async with client.connection() as connection:
                    await _page(Postgres(connection, request.tenant), request)

        return runner.run(rate_of(self._at_once, read, seconds))

    @cached_property
    def _awaited(self) -> tuple[asyncio.Runner, Any]:
        runner = self._bench.enter(asyncio.Runner())
        if self._is_zkv:
            app = zkv.AsyncApp(APP, self._address, timeout_s=TIMEOUT_S)
            self._bench.stack.callback(lambda: runner.run(app.client.close()))
            return runner, Zkv(app)
        create = import_module("psycopg_pool").AsyncConnectionPool
        pool = create(self._address, min_size=self._at_once, kwargs=_CONNECTION, open=False)
        runner.run(pool.open(wait=True))
        self._bench.stack.callback(lambda: runner.run(pool.close()))
        return runner, pool


class Side:
    """One of the STORES."""

    def __init__(self, bench: Bench, name: str, at_once: int) -> None:
        if name == "no-copies":
            os.environ["ZKV_COPIES_MIB"] = "0"
        self._store = store = Store(bench, name)
        self._webs = [bench.process(Web, store.is_zkv, store.address, at_once) for _ in range(PROCESSES)]

    def fill(self, rows: Rows, shards: int) -> None:
        """Store the first rows."""
        if self._store.is_zkv:
            Zkv(self._store.client.app(APP)).fill(rows)
            split_tenants(self._store.cluster, self._store.client, APP, shards)
        else:
            fill_postgres(self._store.postgres, rows)
        wait_until_quiet(10)

    def serve(self, requests: Sequence[Request]) -> list[tuple[float, object]]:
        """Serve one request after the other. See `Web.serve`."""
        return [self._webs[request.process].call(Web.serve, request) for request in requests]

    def read_rate(self, reads: Sequence[Request], seconds: float) -> Figures:
        """Let all web processes read at the same time."""
        rates = [
            web.submit(Web.read_rate, [one for one in reads if one.process == number], seconds)
            for number, web in enumerate(self._webs)
        ]
        return {"per_s": sum(rate() for rate in rates)}

    def peak_mb(self) -> float:
        """Return the most memory that a web process has had."""
        return max(usage_of(web.process.pid).peak_bytes for web in self._webs) / 1e6


def _page(pages: Zkv | Postgres, request: Request) -> Any:
    return getattr(pages, request.page)(request.argument)


def _without_loop(page: Coroutine[None, None, object]) -> object:
    try:
        page.send(None)
    except StopIteration as end:
        return end.value
    raise AssertionError("a page with a blocking library has waited")
