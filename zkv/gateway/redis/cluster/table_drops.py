"""Flushes databases by dropping their tables.

The cluster finishes the drop of one table, whatever happens to the gateway. A flush of several tables must finish too,
so the gateway first writes a row that names them. If that row stays, another gateway claims it and drops the tables
that are left.

The first gateway reports success only if no other has claimed the row, so no table is dropped after that reply. Each
drop names the id of its table, so a gateway that was paused does not drop a later table of the same database.
"""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from typing import Final, NamedTuple

import msgspec

from zkv.client.aio import AsyncClient
from zkv.core.client import admin
from zkv.core.shard.descriptor import ShardState
from zkv.errors import ConditionFailed, NoSuchTable, Timeout, Unavailable, ZkvError
from zkv.gateway.redis.model.tables import SYSTEM_DATABASE, create_table, has_table, scan_pages, table_name
from zkv.gateway.redis.protocol import limits
from zkv.ids import TableId
from zkv.net import machine

_TABLE: Final = table_name(SYSTEM_DATABASE)
_FLUSHES: Final = b"flushes/"
_KEPT_S: Final = 30 * 86_400.0  # of a row that its first gateway has not deleted
# Nodes delete a table of any size at once, so a longer wait is an outage. After this wait, the reply is UNKNOWN. The
# drop continues, and its closed shards refuse writes.
_DROPPING_S: Final = 30.0
_POLL_S: Final = 0.05


class _Table(NamedTuple):
    """One table. A later table of the same name, or a restored one, has another id or cluster."""

    name: str
    cluster: int
    table: TableId


class TableDrops:
    """Drops tables for this gateway, and for others that did not finish."""

    def __init__(self, client: AsyncClient) -> None:
        self._client = client

    async def drop(self, databases: Sequence[int]) -> None:
        """Drop the table of each database, at most once. Raises ZkvError.

        A table that is missing at first is dropped too, if it is created while the others are being dropped.
        """
        left, has_dropped = [table_name(database) for database in databases], False
        try:
            while tables := await self._present(left):
                await self._drop_together(tables)
                left, has_dropped = [name for name in left if name not in [one.name for one in tables]], True
        except ZkvError as error:
            raise error.with_effect("unknown" if has_dropped else error.effect) from None

    async def _drop_together(self, tables: Sequence[_Table]) -> None:
        if len(tables) < 2:
            await self._drop_all(tables)
            return
        await create_table(self._client, _TABLE)
        key = _FLUSHES + machine.token_bytes(8).hex().encode()
        version = await self._put(key, msgspec.msgpack.encode(tables), None)
        try:
            await self._drop_all(tables)
            await self._client.delete(key, table=_TABLE, if_version=version, timeout_s=limits.REQUEST_S)
        except ZkvError as error:
            what = "another gateway finishes the flush" if isinstance(error, ConditionFailed) else error.what
            raise Unavailable(what, effect="unknown") from error

    async def run(self) -> None:
        """Finish the flushes of several databases that gateways have left unfinished, until the task is cancelled.

        A flush counts as unfinished if the row that names its tables stays unchanged for FLUSH_CLAIM_S.
        """
        rows: list[tuple[bytes, int, bytes]] = []
        while True:
            await asyncio.sleep(limits.FLUSH_CLAIM_S)
            with suppress(ZkvError):
                if any(table.name == _TABLE for table in await self._states()):
                    pages = scan_pages(self._client, _TABLE, prefix=_FLUSHES)
                    before, rows = rows, [row async for page in pages for row in page.rows]
                    await asyncio.gather(*[self._finish(*row) for row in rows if row in before])

    async def _finish(self, key: bytes, version: int, value: bytes) -> None:
        with suppress(ZkvError, msgspec.DecodeError):
            named, states = msgspec.msgpack.decode(value, type=list[_Table]), await self._states()
            in_use = [table.name for table in named if states.get(table) is False]
            left = [table for table in await self._present(in_use) if table in named]
            if left:
                await self._put(key, value, version)
                await self._drop_all(left)

    async def _put(self, key: bytes, value: bytes, version: int | None) -> int:
        return await self._client.put(
            key, value, table=_TABLE, if_version=version, ttl_s=_KEPT_S, timeout_s=limits.REQUEST_S
        )

    async def _present(self, names: Sequence[str]) -> list[_Table]:
        """Return the existing tables with these names. A read of each first brings the shard map up to date."""
        await asyncio.gather(*[has_table(self._client, name) for name in names])
        return [table for table in await self._states() if table.name in names]

    async def _states(self) -> dict[_Table, bool]:
        """The tables in the client's shard map, and whether each is being dropped."""
        shard_map = await self._client.shard_map()
        dropping = {info.table for info in shard_map.shards if info.state is ShardState.DROPPING}
        return {_Table(one.name, shard_map.cluster, one.table): one.table in dropping for one in shard_map.tables}

    async def _drop_all(self, tables: Sequence[_Table]) -> None:
        for error in await asyncio.gather(*map(self._drop, tables), return_exceptions=True):
            if error is not None:
                raise error

    async def _drop(self, table: _Table) -> None:
        try:
            await self._client.ask(admin.drop_table_by_id(table.name, table.table), timeout_s=limits.REQUEST_S)
        except NoSuchTable:
            return
        except Timeout as error:
            if error.effect == "none" or not await self._is_dropped_later(table):
                raise

    async def _is_dropped_later(self, table: _Table) -> bool:
        """Wait for a drop that the shard map shows in progress, and return whether the table is gone.

        Returns False at once if the map shows no such drop, and after 30 s of waiting.
        """
        if not (await self._states()).get(table):
            return False
        began_s = machine.monotonic_s()
        while table in await self._states():
            if machine.monotonic_s() - began_s > _DROPPING_S:
                return False
            await asyncio.sleep(_POLL_S)
        return True
