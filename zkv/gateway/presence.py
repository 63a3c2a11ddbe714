"""The rows by which a gateway shows that it runs. They have a TTL, and the gateway renews them."""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from typing import Final, NamedTuple

from zkv.client.aio import AsyncClient
from zkv.core.link_waits import wait_ms
from zkv.errors import NoSuchTable, ZkvError
from zkv.gateway.background import until_multiple_s
from zkv.gateway.service import SETTINGS_TABLE
from zkv.net import machine

log = logging.getLogger("zkv")

LEAVE_S: Final = 1.0  # a gateway that stops waits this long for each write
_PUT_S_MAX: Final = 10.0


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

    `rows` returns the keys and their current values. A missing table is created only if it is SETTINGS_TABLE.
    """

    def __init__(
        self,
        client: AsyncClient,
        rows: Callable[[], Mapping[bytes, str]],
        renewal: Renewal,
        table: str = SETTINGS_TABLE,
    ) -> None:
        self.failure: ZkvError | None = None  # the error of the last renewal
        self._client = client
        self._rows = rows
        self._renewal = renewal
        self._table = table
        self._written: Mapping[bytes, str] | None = None  # None: the table may have other values, or none
        self._current_until_s = float("-inf")
        self._ttl_s = renewal.ttl_s
        self._took_s = 0.0

    def is_current(self) -> bool:
        """Whether the rows were renewed within their TTL."""
        return machine.monotonic_s() < self._current_until_s

    async def announce(self) -> None:
        """Write all rows with their current values and a new TTL. Raises ZkvError.

        If the table is SETTINGS_TABLE and does not exist, this creates it first.
        """
        try:
            await self._put()
        except NoSuchTable:
            if self._table != SETTINGS_TABLE:
                raise
            await create_settings_table(self._client)  # only on demand: it needs a leading coordinator
            await self._put()

    async def keep(self, name: str, then: Callable[[], Awaitable[None]] | None = None) -> None:
        """Renew the rows until the task is cancelled, and await `then` after each successful renewal.

        An error does not end the loop. It is stored in `failure`, and logged under `name` once for each outage.
        """
        while True:
            await asyncio.sleep(until_multiple_s(self._renewal.every_s))
            try:
                if self.failure is not None or self._rows() != self._written or not await self._extend():
                    await self.announce()
                if then is not None:
                    await then()
                self.failure = None
            except ZkvError as error:
                if self.failure is None:  # an outage is logged once
                    log.warning("%s: cannot renew the entry of this gateway: %s", name, error)
                self.failure = error

    async def leave(self) -> None:
        """Delete the rows, and ignore errors, since they also expire. Call this after `keep` has ended."""
        with suppress(ZkvError):  # they expire by themselves
            for key in self._rows():
                await self._client.delete(key, table=self._table, timeout_s=LEAVE_S)

    async def _put(self) -> None:
        began_s, rows, ttl_s = machine.monotonic_s(), self._rows(), self._ttl_s
        self._written = None
        for key, value in rows.items():
            await self._client.put(key, value, table=self._table, ttl_s=ttl_s, timeout_s=min(ttl_s, _PUT_S_MAX))
        self._written = rows
        self._renewed(began_s, ttl_s)

    async def _extend(self) -> bool:
        """Extend the TTL of each row. Returns False if a row no longer exists."""
        began_s, ttl_s, timeout_s = machine.monotonic_s(), self._ttl_s, self._renewal.timeout_s
        for key in self._rows():
            if not await self._client.expire(key, ttl_s, table=self._table, timeout_s=timeout_s):
                return False
        self._renewed(began_s, ttl_s)
        return True

    def _renewed(self, began_s: float, ttl_s: float) -> None:
        took_s = machine.monotonic_s() - began_s
        usual_ms = 1_000 * min(took_s, self._took_s)  # a single renewal may have waited for an election
        self._ttl_s = wait_ms(round(1_000 * self._renewal.ttl_s), usual_ms) / 1_000
        self._current_until_s, self._took_s = began_s + ttl_s, took_s
