"""Stores `notify-keyspace-events` in a row, which each gateway with Redis clients polls.

A gateway trusts a read for EVENT_SETTING_S from the start of that read. So a change that adds events waits that long
before it replies. Meanwhile the row is marked as pending, so that a repetition of the change waits too.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from math import inf
from typing import Final

from zkv.client.aio import AsyncClient
from zkv.core.client import operations
from zkv.errors import ConditionFailed, NoSuchTable, ZkvError
from zkv.gateway.background import until_multiple_s
from zkv.gateway.redis.model.keyspace_event_setting import EventSetting, sent_flags
from zkv.gateway.redis.model.tables import create_table
from zkv.gateway.redis.protocol import limits
from zkv.gateway.service import SETTINGS_TABLE
from zkv.net import machine

_ROW: Final = b"settings/notify-keyspace-events"
_PENDING: Final = "?"
_READS: Final = 3  # within EVENT_SETTING_S
_WITHOUT_CLIENTS_S: Final = 30.0  # the reads go on for so long, for clients that connect for each command
_PATIENCE_S: Final = 0.5  # how long writes wait for the setting, once in an outage; then they store all events


class StoredSetting:
    """Polls the row into `known`, and changes it. `on_read` is called after a read. The methods raise ZkvError."""

    def __init__(self, client: AsyncClient, known: EventSetting, on_read: Callable[[], None]) -> None:
        self.known = known
        self._client = client
        self._on_read = on_read
        self._patient_until_s: float | None = None
        self._is_read = asyncio.Event()
        self._is_needed = asyncio.Event()
        known.learn("", -inf)
        known.renewal = self._await_read

    async def run(self, has_clients: Callable[[], bool]) -> None:
        """Read the row until the task is cancelled. After a time without clients, the reads wait for `resume`."""
        needed_s = machine.monotonic_s()
        while True:
            with suppress(ZkvError):
                await self.read()
            period_s = limits.EVENT_SETTING_S / _READS
            await asyncio.sleep(until_multiple_s(period_s) if self.known.is_known else _PATIENCE_S / 5)
            is_unused = not has_clients() and machine.monotonic_s() - needed_s >= _WITHOUT_CLIENTS_S
            if is_unused:
                await self._is_needed.wait()
            if self._is_needed.is_set() or has_clients():
                self._is_needed.clear()
                needed_s = machine.monotonic_s()

    def resume(self) -> None:
        """Resume the polling, because a client has connected or a write waits for the setting."""
        self._is_needed.set()

    async def read(self) -> str:
        """Read the row into `known`, and return its text, which begins with `?` while a change is pending.

        Without the row, the text is empty. A missing table is created.
        """
        until_s, row = machine.monotonic_s() + limits.EVENT_SETTING_S, None
        try:
            # Not from the read cache: the renewals of its lease would be more frequent than these reads.
            row = await self._client.ask(operations.get(_ROW, table=SETTINGS_TABLE), timeout_s=limits.REQUEST_S)
        except NoSuchTable:  # each read of a missing table would ask the coordinator
            with suppress(ZkvError):
                await create_table(self._client, SETTINGS_TABLE)
        text = (row or b"").decode("latin-1")
        if until_s >= self.known.known_until_s:
            self.known.learn(text.removeprefix(_PENDING), until_s)
            self._on_read()
        if self.known.is_known:
            self._is_read.set()
            self._is_read, self._patient_until_s = asyncio.Event(), None
        return text

    async def _await_read(self) -> None:
        self.resume()
        now_s = machine.monotonic_s()
        if self._patient_until_s is None:
            self._patient_until_s = now_s + _PATIENCE_S
        if now_s < self._patient_until_s:
            with suppress(TimeoutError):
                async with asyncio.timeout(self._patient_until_s - now_s):
                    await self._is_read.wait()

    async def change(self, flags: str) -> None:
        """Store the flags of `notify-keyspace-events`. If they add events, wait until all gateways must apply them."""
        client, old = self._client, await self.read()
        if old == flags:
            return
        adds = not set(sent_flags(flags)) <= set("" if old.startswith(_PENDING) else sent_flags(old))
        await create_table(client, SETTINGS_TABLE)
        version = await client.put(_ROW, _PENDING * adds + flags, table=SETTINGS_TABLE, timeout_s=limits.REQUEST_S)
        if adds:
            await asyncio.sleep(limits.EVENT_SETTING_S * limits.CLOCK_MARGIN)
            with suppress(ConditionFailed):  # a later change has replaced it
                await client.put(_ROW, flags, if_version=version, table=SETTINGS_TABLE, timeout_s=limits.REQUEST_S)
        try:
            await self.read()
        except ZkvError as error:
            raise error.with_effect("done") from None
