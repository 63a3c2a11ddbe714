"""Decides which gateway makes the passes of the sweeper, and when a database gets one.

One row names that gateway and has the last pass over each database, so a successor repeats no finished pass. The row
only saves work: if it is lost, or two gateways sweep at once, nothing is deleted wrongly.
"""

import asyncio
from contextlib import suppress
from typing import Final

import msgspec

from zkv.client.aio import AsyncClient
from zkv.errors import NoSuchTable, ZkvError
from zkv.gateway.presence import create_settings_table
from zkv.gateway.redis.cluster.garbage_scans import Writes
from zkv.gateway.redis.model import rows as r
from zkv.gateway.redis.model.hash_field_ttls import earliest
from zkv.gateway.redis.protocol import limits
from zkv.gateway.service import SETTINGS_TABLE
from zkv.monitoring.gateways import SWEEPER_KEY
from zkv.net import machine

_CLAIM_INTERVALS: Final = 2  # another gateway takes over after so many intervals without a renewal


class Pass(msgspec.Struct):
    """A pass over a database: the `writes` before it, and what it has read.

    From `due_ms` on, the database can have garbage even without a further write; 0: never.
    """

    writes: Writes = msgspec.field(default_factory=Writes)
    began_ms: int = 0
    cost_bytes: int = 0
    due_ms: int = 0

    def repeat_at(self, at_ms: int) -> None:
        """Note that there can be garbage at this time; 0 has no effect."""
        self.due_ms = earliest(self.due_ms, at_ms)

    def needs_repeat(self, writes: Writes, now_ms: int) -> bool:
        """Whether there can be new garbage, and the writes and the time since this pass justify its cost."""
        if writes.digest and writes == self.writes and not 0 < self.due_ms <= now_ms:
            return False
        for_writes = abs(writes.total - self.writes.total) * limits.SWEEP_BYTES_PER_WRITE
        for_time = abs(now_ms - self.began_ms) * limits.SWEEP_QUIET_BYTES_PER_S // 1_000
        return for_writes + for_time >= self.cost_bytes


class _Claim(msgspec.Struct):
    gateway: str = ""
    renewed_ms: int = 0
    passes: dict[int, Pass] = msgspec.field(default_factory=dict)


class SweepSchedule:
    """One gateway's claim to the passes. `passes` has the last one over each database."""

    def __init__(self, client: AsyncClient) -> None:
        self.passes: dict[int, Pass] = {}
        self._client = client
        self._gateway = machine.token_bytes(8).hex()

    async def claim(self) -> bool:
        """Take or renew the claim, and store `passes`. Returns False if another gateway has it. Raises ZkvError."""
        stored, version = await self._read()
        if stored.gateway != self._gateway:
            if abs(r.now_ms() - stored.renewed_ms) < _CLAIM_INTERVALS * limits.SWEEP_INTERVAL_S * 1_000:
                return False
            self.passes = stored.passes
        row = msgspec.json.encode(_Claim(self._gateway, r.now_ms(), self.passes))
        await self._client.put(SWEEPER_KEY, row, table=SETTINGS_TABLE, if_version=version, timeout_s=limits.REQUEST_S)
        return True

    async def keep(self) -> None:
        """Renew the claim during a long pass. Returns when another gateway has it."""
        while True:
            await asyncio.sleep(limits.SWEEP_INTERVAL_S)
            with suppress(ZkvError):
                if not await self.claim():
                    return

    async def _read(self) -> tuple[_Claim, int]:
        try:
            entry = await self._client.get_entry(SWEEPER_KEY, table=SETTINGS_TABLE, timeout_s=limits.REQUEST_S)
        except NoSuchTable:
            await create_settings_table(self._client)
            entry = None
        if entry is None:
            return _Claim(), 0
        try:
            return msgspec.json.decode(entry.value, type=_Claim), entry.version
        except msgspec.DecodeError:
            return _Claim(), entry.version
