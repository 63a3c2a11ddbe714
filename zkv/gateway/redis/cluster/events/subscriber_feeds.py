"""Follows the changefeed of each database whose events have subscribers at this gateway (rule 67)."""

import asyncio
from collections.abc import Callable, Collection
from contextlib import suppress
from functools import partial
from math import inf
from typing import Final, NamedTuple, Protocol

from zkv.client.aio import AsyncClient
from zkv.core.client.changefeeds.changefeed import Change, ChangeBatch, Changefeed
from zkv.core.shard.changefeed.messages import EVICTED, EXPIRED
from zkv.errors import Overloaded, Timeout, Unavailable, ZkvError
from zkv.gateway import client_log
from zkv.gateway.background import keep_running
from zkv.gateway.redis.cluster.events.channel_names import messages_of
from zkv.gateway.redis.cluster.events.first_changes import begin_feed, feed_of_new_table, look_at
from zkv.gateway.redis.cluster.events.stored_setting import StoredSetting
from zkv.gateway.redis.cluster.pubsub import Channels
from zkv.gateway.redis.model import rows as r
from zkv.gateway.redis.model.keyspace_event_rows import Event, decode_events, is_event_row, key_of
from zkv.gateway.redis.model.keyspace_event_setting import UNKNOWN_FLAGS, EventSetting, sent_flags
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.protocol.time_slices import in_time_slices
from zkv.net import machine

_RETRY_S: Final = 0.5
_POLL_S: Final = 10.0
_BEGIN_S: Final = 20.0
_TEMPORARY: Final = (Timeout, Unavailable, Overloaded)
_OF_CAUSES: Final = {EXPIRED: ("x", "expired"), EVICTED: ("e", "evicted")}


class Events(Protocol):
    """The keyspace events of a gateway. The methods raise ZkvError."""

    async def are_possible(self) -> bool:
        """Whether the server can send events."""

    async def flags(self) -> str:
        """Read the present value of `notify-keyspace-events`."""

    async def change(self, flags: str) -> None:
        """Change the setting, and return when each later write through any gateway has these events."""

    async def follow(self, databases: Collection[int], named: Collection[int]) -> None:
        """Return when this gateway gets each later event of these databases. Call it within `Channels.expecting`.

        `named` has the databases that a subscription names exactly, not by a wildcard. Their tables may be created.
        """


class NoEvents:
    """The events of a server without a cluster; see Events."""

    async def are_possible(self) -> bool:
        """Return False: without a cluster, there is no changefeed."""
        return False

    async def flags(self) -> str:
        """Return the empty setting."""
        return ""

    async def change(self, flags: str) -> None:
        """Do nothing: CONFIG SET has already refused any flags."""

    async def follow(self, databases: Collection[int], named: Collection[int]) -> None:
        """Do nothing: there are no events."""


class _Feed(NamedTuple):
    task: "asyncio.Task[None]"
    has_begun: asyncio.Event


class EventFeeds:
    """Implements `Events` in a cluster: it follows one changefeed for each database with subscribers of events.

    If a feed may have missed an event, the subscribers of its database are disconnected.
    """

    def __init__(self, client: AsyncClient, known: EventSetting, channels: Channels) -> None:
        self._client = client
        self._known = known
        self._channels = channels
        self._setting = StoredSetting(client, known, self._setting_was_read)
        self._feeds: dict[int, _Feed] = {}
        self._in_use: set[int] = set()  # the databases whose table is created if it is missing, such as after a flush
        self._off_until_s = -inf  # events are surely off until then, so a feed that begins earlier misses none
        # The feeds go on until then after the setting is cleared, because they can have earlier events.
        self._on_until_s = -inf
        channels.on_event_databases = self._review

    async def run(self, has_clients: Callable[[], bool]) -> None:
        """Follow the setting, while it is needed, until the task is cancelled."""
        try:
            await self._setting.run(has_clients)
        finally:
            self._on_until_s = -inf
            self._review()

    def client_connected(self) -> None:
        """Read the setting before the client's first write needs it."""
        self._setting.resume()

    async def are_possible(self) -> bool:
        """Return True: each cluster has changefeeds."""
        return True

    async def flags(self) -> str:
        """Read `notify-keyspace-events` from the cluster, and return its letters."""
        await self._setting.read()
        return self._known.flags

    async def change(self, flags: str) -> None:
        """Store the setting, and return when each later write through any gateway has these events."""
        await self._setting.change(flags)

    async def follow(self, databases: Collection[int], named: Collection[int]) -> None:
        """Read the setting, and wait until the changefeeds of these databases have begun. Raises Timeout.

        While events are off, there is no feed to wait for. The tables of the `named` databases may be created.
        """
        self._in_use.update(named)
        await self._setting.read()
        try:
            async with asyncio.timeout(_BEGIN_S):
                for feed in [self._feeds[one] for one in databases if one in self._feeds]:
                    await feed.has_begun.wait()
        except TimeoutError:
            raise Timeout("the gateway cannot follow the changes of the database") from None

    def _setting_was_read(self) -> None:
        if sent_flags(self._known.flags):
            self._on_until_s = machine.monotonic_s() + limits.EVENTS_KEPT_S
        else:
            self._off_until_s = self._known.known_until_s
        self._review()

    def _review(self) -> None:
        is_on = machine.monotonic_s() < self._on_until_s or (self._on_until_s > -inf and not self._known.is_known)
        wanted = self._channels.event_databases() if is_on else []
        for database in [one for one in self._feeds if one not in wanted]:
            self._feeds.pop(database).task.cancel()
        for database in [one for one in wanted if one not in self._feeds]:
            has_begun = asyncio.Event()
            self._feeds[database] = _Feed(
                keep_running("redis", partial(self._keep_following, database, has_begun)), has_begun
            )

    async def _keep_following(self, database: int, has_begun: asyncio.Event) -> None:
        while True:
            try:
                before = await look_at(self._client, database)
                feed = await begin_feed(self._client, database, creates=database in self._in_use)
                if machine.monotonic_s() >= self._off_until_s:
                    self._channels.disconnect_from_events(database)
                has_begun.set()
                feed = feed or await feed_of_new_table(self._client, database, before)
                self._in_use.add(database)
                await self._receive(database, feed)
            except ZkvError as error:
                client_log.warn("redis events", f"redis: no keyspace events of database {database}: {error.what}")
            finally:
                if has_begun.is_set() and database in self._feeds and self._feeds[database].has_begun is has_begun:
                    has_begun.clear()
                    self._channels.disconnect_from_events(database)
            await asyncio.sleep(_RETRY_S)

    async def _receive(self, database: int, feed: Changefeed) -> None:
        while True:
            try:
                batch = await self._client.ask(feed.next_request(), timeout_s=_POLL_S)
            except _TEMPORARY:  # the feed continues where it was, or raises HistoryGone
                await asyncio.sleep(_RETRY_S)
                continue
            while not self._known.is_known:
                with suppress(*_TEMPORARY):
                    await self._setting.read()
                await asyncio.sleep(0 if self._known.is_known else _RETRY_S)
            await self._deliver(database, batch)

    async def _deliver(self, database: int, batch: ChangeBatch) -> None:
        present = self._known.flags
        found = [_events_of(change, cause) for change, cause in zip(batch.changes, batch.causes, strict=True)]
        async for flags, event in in_time_slices([(flags, event) for flags, events in found for event in events]):
            for message in messages_of(database, event, present if flags == UNKNOWN_FLAGS else flags):
                self._channels.publish_event(message, database, event.key)


def _events_of(change: Change, cause: int) -> tuple[str, list[Event]]:
    """Return (flags, events) for one change: the content of an event row, or an expiry or eviction by the cluster."""
    if is_event_row(change.key) and isinstance(change.stored, bytes):
        return decode_events(change.stored)
    if cause in _OF_CAUSES and r.is_metadata(change.key):
        return UNKNOWN_FLAGS, [Event(*_OF_CAUSES[cause], key_of(change.key))]
    return "", []
