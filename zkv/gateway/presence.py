"""The rows by which a gateway shows that it runs. They have a TTL, and the gateway renews them."""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from zkv.client.aio import AsyncClient
from zkv.core.client.operations import failed, ttl_ms
from zkv.core.client.request import WRITE, AtomicRequest, ReplyInfo
from zkv.core.client.scan import VersionedRow
from zkv.core.client.transactions.change_waits import wait_for_range
from zkv.core.client.transactions.size_limit import operation_bytes
from zkv.core.client.transactions.transaction import scan_range
from zkv.core.link_waits import wait_ms
from zkv.core.shard.atomic_batch import ExtendTtl, PutWithTtl
from zkv.core.shard.commands import MAJORITY, ConditionError, Failed
from zkv.errors import NoSuchTable, Timeout, ZkvError
from zkv.gateway.background import keep_running, until_multiple_s
from zkv.gateway.service import SETTINGS_TABLE
from zkv.net import machine

log = logging.getLogger("zkv")

LEAVE_S: Final = 1.0  # a gateway that stops waits this long for each write
_PUT_S_MAX: Final = 10.0
_WATCH_S: Final = 30.0
_RETRY_S: Final = 0.2


class Renewal(NamedTuple):
    """The timing of a `Presence`.

    The rows expire after `ttl_s`, and are renewed every `every_s`. `timeout_s` limits a request that extends a TTL.
    """

    ttl_s: float
    every_s: float
    timeout_s: float


async def create_settings_table(client: AsyncClient) -> None:
    """Create the table of the gateways' settings and addresses, unless it exists. Raises ZkvError."""
    await client.create_table(SETTINGS_TABLE, "range", delimiter=b"/", if_not_exists=True)


class Presence:
    """Keeps rows with a TTL in a table while this gateway runs, so that other processes can see the gateway.

    A renewal only extends the TTL of the rows. It writes them again if their values have changed, if one is missing, or
    if the last renewal has failed. If the gateway crashes, the rows expire. On slow links, the TTL grows with the
    time that the last two renewals have taken.

    `rows` returns the keys and their current values. `claims` has the versions of rows for which gateways compete. Each
    is renewed with the others until it has another version. All keys must be in one key group, so that a renewal is
    one write. `name` begins the lines in the log.
    """

    def __init__(
        self,
        client: AsyncClient,
        name: str,
        rows: Callable[[], Mapping[bytes, bytes]],
        renewal: Renewal,
        table: str = SETTINGS_TABLE,
    ) -> None:
        self.claims: dict[bytes, int] = {}
        self._client = client
        self._name = name
        self._rows = rows
        self._renewal = renewal
        self._table = table
        self._written: Mapping[bytes, bytes] | None = None  # None: the table may have other values, or none
        self._current_until_s = float("-inf")
        self._ttl_s = renewal.ttl_s
        self._took_s = 0.0
        self._tasks: list[asyncio.Task[None]] = []

    def is_current(self) -> bool:
        """Whether the rows were renewed within their TTL."""
        return machine.monotonic_s() < self._current_until_s

    def run(self, work: Callable[[], Awaitable[None]]) -> None:
        """Run `work` in a task until it returns, or until `stop`."""
        self._tasks.append(keep_running(self._name, work))

    async def announce(self) -> None:
        """Write or renew the rows. Raises ZkvError. A missing table is created only if it is SETTINGS_TABLE."""
        try:
            await self._renew()
        except NoSuchTable:
            if self._table != SETTINGS_TABLE:
                raise
            await create_settings_table(self._client)  # only on demand: it needs a leading coordinator
            await self._renew()

    async def keep(self, then: Callable[[], Awaitable[None]] | None = None) -> None:
        """Renew the rows forever, and await `then` after each successful renewal."""

        async def step() -> None:
            await asyncio.sleep(until_multiple_s(self._renewal.every_s))
            await self.announce()
            if then is not None:
                await then()

        await self._repeat(step, "renew the entry of this gateway", 0)

    async def read(self, prefix: bytes) -> list[VersionedRow]:
        """Return the rows of all gateways that have this prefix. Raises ZkvError."""
        return [row async for row in self._client.scan(prefix=prefix, table=self._table).with_versions()]

    async def follow(self, prefix: bytes, apply: Callable[[Sequence[VersionedRow]], Awaitable[None]]) -> None:
        """Pass the rows with this prefix to `apply`, now and after each change."""

        async def step() -> None:
            with suppress(Timeout):
                rows = await self.read(prefix)
                await apply(rows)
                change = wait_for_range(self._table, *scan_range(None, None, prefix), rows)
                await self._client.ask(change, timeout_s=_WATCH_S)

        await self._repeat(step, "read the list of gateways", _RETRY_S)

    async def stop(self) -> None:
        """End the tasks. The rows stay."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    async def leave(self) -> None:
        """Delete the rows, and ignore errors, since they also expire. Call this after `stop`."""
        with suppress(ZkvError):  # they expire by themselves
            for key in self._rows():
                await self._client.delete(key, table=self._table, timeout_s=LEAVE_S)

    async def _repeat(self, step: Callable[[], Awaitable[None]], what: str, retry_s: float) -> None:
        is_failing = False  # an outage is logged once
        while True:
            try:
                await step()
                is_failing = False
            except ZkvError as error:
                if not is_failing:
                    log.warning("%s: cannot %s: %s", self._name, what, error)
                is_failing = True
                await asyncio.sleep(retry_s)

    async def _renew(self) -> None:
        began_s, rows, ttl_s = machine.monotonic_s(), self._rows(), self._ttl_s
        written, self._written = self._written, None
        time_ms, timeout_s = ttl_ms(ttl_s), self._renewal.timeout_s
        batch: list[ExtendTtl | PutWithTtl] = [ExtendTtl(key, time_ms, version) for key, version in self.claims.items()]
        if rows == written:
            batch += [ExtendTtl(key, time_ms) for key in rows]
        else:
            batch += [PutWithTtl(key, value, time_ms) for key, value in rows.items()]
            timeout_s = min(ttl_s, _PUT_S_MAX)
        refused = await self._client.ask(_write(self._table, batch), timeout_s=timeout_s) if batch else None
        if refused is not None:  # a row has expired, or a claim is lost
            if self.claims.get(refused.key) == refused.version:
                del self.claims[refused.key]
            await self._renew()
            return
        self._written = rows
        took_s = machine.monotonic_s() - began_s
        usual_ms = 1_000 * min(took_s, self._took_s)  # a single renewal may have waited for an election
        self._ttl_s = wait_ms(round(1_000 * self._renewal.ttl_s), usual_ms) / 1_000
        self._current_until_s, self._took_s = began_s + ttl_s, took_s


def _write(table: str, batch: Sequence[ExtendTtl | PutWithTtl]) -> AtomicRequest[ExtendTtl | None]:
    """Build the request for an atomic batch. Its result is the extension that has failed, if any."""

    def convert(results: Sequence[object], reply: ReplyInfo) -> object:
        for operation, result in zip(batch, results, strict=True):
            if isinstance(result, Failed) and result.reason != ConditionError.NOT_APPLIED:
                return operation if result.reason == ConditionError.VERSION else failed(result)
        return None

    return AtomicRequest(WRITE, table, MAJORITY, tuple(batch), convert, sum(map(operation_bytes, batch)), single=False)
