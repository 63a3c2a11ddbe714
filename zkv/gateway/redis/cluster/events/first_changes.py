"""Starts the changefeed of a database, also if its table does not exist yet.

A shard keeps its changes only once a changefeed has asked for them. So while events are on, each gateway begins a feed
before its first write to a database. A subscriber's gateway that finds the new table later can then read it from the
first version. Otherwise it gets HistoryGone.
"""

import asyncio
from collections.abc import Iterable
from typing import Final

from zkv.client.aio import AsyncClient
from zkv.core.client import admin
from zkv.core.client.changefeeds.changefeed import Changefeed
from zkv.core.client.changefeeds.cursor import RangePosition, encode_cursor
from zkv.core.shard.changefeed.records import position_of
from zkv.core.shardmap.database_drops import DatabaseLook
from zkv.errors import HistoryGone, NoSuchTable, ZkvError
from zkv.gateway.redis.model.keyspace_event_setting import EventSetting, sent_flags
from zkv.gateway.redis.model.tables import DATABASES, create_table, table_name
from zkv.gateway.redis.protocol import limits

_FIRST: Final = RangePosition(b"", b"", position_of(1))
_LOOK_S: Final = 0.2  # between two looks at the gateway's own shard map


def _feed(database: int, after: str | None, *, causes: bool = True) -> Changefeed:
    table = table_name(database)
    return Changefeed(table, prefix=None, keep_s=limits.EVENTS_KEPT_S, after=after, headers=True, causes=causes)


async def begin_feed(client: AsyncClient, database: int, *, creates: bool, causes: bool = True) -> Changefeed | None:
    """Begin a changefeed of a Redis database from now on. Raises ZkvError.

    If the database has no table, this creates it with `creates`, and otherwise returns None.
    """
    feed = _feed(database, None, causes=causes)
    try:
        await client.ask(feed.start_request(), timeout_s=limits.REQUEST_S)
    except NoSuchTable:
        if not creates:
            return None
        await create_table(client, table_name(database))
        feed = _feed(database, None, causes=causes)
        await client.ask(feed.start_request(), timeout_s=limits.REQUEST_S)
    return feed


async def look_at(client: AsyncClient, database: int) -> DatabaseLook:
    """Return what the gateway's own shard map says about the table of a database. Raises ZkvError."""
    return await client.ask(admin.database_look(table_name(database)), timeout_s=limits.REQUEST_S)


async def feed_of_new_table(client: AsyncClient, database: int, before: DatabaseLook) -> Changefeed:
    """Wait until the database has a table, and return a changefeed from that table's first change. Raises ZkvError.

    If a table of the database may have been dropped since the check `before`, the error is HistoryGone.
    """
    while (now := await look_at(client, database)).drops == before.drops:
        if now.table:
            return _feed(database, encode_cursor(now.table, [_FIRST]))
        await asyncio.sleep(_LOOK_S)
    raise HistoryGone("a table of the database can have been dropped with its changes")


class FirstChanges:
    """Makes the shards of a database keep their changes, before this gateway's first write to it."""

    def __init__(self, client: AsyncClient, events: EventSetting) -> None:
        self._client = client
        self._events = events
        self._left = set(range(DATABASES))

    async def keep(self, databases: Iterable[int]) -> None:
        """Before a write, make the shards of these databases keep their changes, if keyspace events are on.

        It begins a changefeed once for each database, and creates a missing table. After a ZkvError, the write has had
        no effect.
        """
        for database in sorted(self._left.intersection(databases)) if sent_flags(self._events.flags) else ():
            try:
                await begin_feed(self._client, database, creates=True)
            except ZkvError as error:
                raise error.with_effect("none") from None
            self._left.discard(database)
