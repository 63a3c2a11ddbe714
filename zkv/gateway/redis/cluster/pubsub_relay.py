"""Relays published messages between the gateways of a cluster.

A message is published by a write to one row, and each gateway follows the changes of that row. So all subscribers get
the messages in one order. A gateway that may have missed a change disconnects its subscribers.

A gateway that is alone needs no write. To find out, each gateway keeps a row of its own with a TTL. One that finds no
other such row delivers its messages directly for GATEWAYS_KNOWN_S. So a new gateway that finds another row waits that
long before it accepts subscribers or messages.
"""

import asyncio
import logging
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from zkv.client.aio import AsyncClient
from zkv.client.iterators import AsyncChangeIterator
from zkv.errors import Overloaded, Timeout, Unavailable, ZkvError
from zkv.gateway import client_log
from zkv.gateway.background import run_together
from zkv.gateway.redis.cluster.other_subscribers import Report
from zkv.gateway.redis.cluster.pubsub import Channels
from zkv.gateway.redis.cluster.pubsub_rows import MessageReader, message_rows, report_row
from zkv.gateway.redis.cluster.subscriber_reports import SubscriberReports
from zkv.gateway.redis.commands.registry import Message
from zkv.gateway.redis.model.tables import CHANNELS_TABLE, create_table, scan_pages
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.protocol.time_slices import in_time_slices
from zkv.net import machine

log = logging.getLogger("zkv")

_GATEWAYS: Final = b"gateways/"
_MESSAGES: Final = b"messages/"
_RETRY_S: Final = 0.5
_KEEP_S: Final = 60.0
_TEMPORARY: Final = (Timeout, Unavailable, Overloaded)


class _Others(NamedTuple):
    """The values of the rows of the other gateways, and when their scan began."""

    rows: Sequence[bytes]
    began_s: float


class _Unsent(NamedTuple):
    """The messages of one commit. `result` gets the version of their row, or 0 if they were delivered directly."""

    messages: Sequence[Message]
    result: asyncio.Future[int]
    since_s: float

    @property
    def size(self) -> int:
        return sum([len(message.channel) + len(message.text) + 16 for message in self.messages])


class Peers:
    """Implements `Relay` in a cluster: it writes this gateway's messages, and delivers all messages to `channels`.

    Invariants:
    - one task sends the messages, in the order in which they were published
    - subscribers get messages only while the gateway has joined and its row certainly exists; otherwise they are
      disconnected
    """

    def __init__(self, client: AsyncClient, channels: Channels) -> None:
        self._client = client
        self._channels = channels
        self._name = machine.token_bytes(8).hex()
        self._row = _GATEWAYS + self._name.encode()
        self._others = _Others((), float("-inf"))
        self._registered_until_s = 0.0
        self._has_joined = False
        self._delivered = 0  # the version of the row up to which subscribers have got the messages
        self._progress = asyncio.Event()  # set and replaced after a join, a delivery or a report
        self._unsent: deque[_Unsent] = deque()
        self._sending: asyncio.Task[None] | None = None
        self._reports = SubscriberReports(self._name, channels, self._send_report, self._has_others)

    async def publish(self, messages: Sequence[Message]) -> None:
        """Send messages to the subscribers of all gateways, and return when they are written or delivered.

        A gateway that is alone delivers them directly. Otherwise it writes them to the shared row, and also waits, for
        at most REQUEST_S, until its own subscribers have them.
        """
        is_alone = self._is_ready() and self._is_known() and not self._others.rows
        # Several messages can need a pause for other tasks.
        if is_alone and self._sending is None and len(messages) == 1:
            self._deliver(messages[0])
            return
        unsent = _Unsent(messages, asyncio.get_running_loop().create_future(), machine.monotonic_s())
        self._unsent.append(unsent)
        if self._sending is None:
            self._sending = asyncio.create_task(self._send_all())
        version = await unsent.result
        if self._channels.has_subscribers:  # as in Redis, they get the message before the publisher gets its reply
            with suppress(Timeout):
                await self._until(lambda: self._delivered >= version)

    async def catch_up(self) -> None:
        """Wait until this gateway has joined the others and has delivered all earlier messages. Raises ZkvError."""
        await self._until(self._is_ready)
        if not self._is_known() or self._others.rows:
            await self._read_to_end()
        if not self._is_ready():
            raise Unavailable("the gateway has lost messages of other gateways")

    async def report(self) -> None:
        """Wait until all changes of this gateway's subscriptions so far are reported to the others. Raises Timeout."""
        changes = self._channels.changes
        if self._reports.reported < changes:
            await self._until(lambda: self._reports.reported >= changes)

    async def leave(self) -> None:
        """Tell the other gateways that the subscribers have gone, if that is quick."""
        with suppress(ZkvError, TimeoutError):
            async with asyncio.timeout(_RETRY_S):
                await self.report()

    # Sending ---------------------------------------------------------------------------------------------------------

    async def _send_all(self) -> None:
        try:
            while self._unsent:
                await self._send_next()
        finally:
            self._sending = None

    async def _send_next(self) -> None:
        batch = [self._unsent.popleft()]
        size = batch[0].size
        while self._unsent and (size := size + self._unsent[0].size) <= limits.MESSAGE_ROW_BYTES:
            batch.append(self._unsent.popleft())
        try:
            version = await self._send([message for one in batch for message in one.messages])
        except ZkvError as error:
            _fail(batch, error)
            while self._unsent and machine.monotonic_s() - self._unsent[0].since_s > limits.QUEUED_S:
                _fail([self._unsent.popleft()], Unavailable(error.what))
            return
        except Exception as error:  # a bug: each connection answers it
            _fail(batch, error)
            return
        for one in batch:
            if not one.result.done():
                one.result.set_result(version)

    async def _send(self, messages: Sequence[Message]) -> int:
        await self._until(self._is_ready)
        if not await self._other_gateways():
            async for message in in_time_slices(messages):
                self._deliver(message)
            return 0
        *parts, last = message_rows(self._name, messages)
        try:
            for part in parts:
                await self._client.put(_MESSAGES, part, table=CHANNELS_TABLE, timeout_s=limits.REQUEST_S)
        except ZkvError as error:
            raise error.with_effect("none") from None  # no gateway delivers a part
        return await self._client.put(_MESSAGES, last, table=CHANNELS_TABLE, timeout_s=limits.REQUEST_S)

    async def _send_report(self, report: Report) -> None:
        await self._client.put(_MESSAGES, report_row(report), table=CHANNELS_TABLE, timeout_s=limits.REQUEST_S)

    async def _has_others(self) -> bool:
        return bool(await self._other_gateways())

    def _is_known(self) -> bool:
        return machine.monotonic_s() - self._others.began_s < limits.GATEWAYS_KNOWN_S

    async def _other_gateways(self) -> Sequence[bytes]:
        return self._others.rows if self._is_known() else await self._scan_gateways()

    async def _scan_gateways(self) -> Sequence[bytes]:
        began_s, pages = machine.monotonic_s(), scan_pages(self._client, CHANNELS_TABLE, prefix=_GATEWAYS)
        found = {key: row async for page in pages for key, _, row in page.rows}
        if found.pop(self._row, None) is None and self._has_joined:  # new gateways do not wait for this one
            raise Unavailable(f"table {CHANNELS_TABLE} has lost the row of this gateway")
        rows = [*found.values()]
        if not rows and self._has_joined:  # messages without a row must follow those with one
            await self._read_to_end()
        if began_s >= self._others.began_s:
            self._others = _Others(rows, began_s)
        return rows

    # Receiving -------------------------------------------------------------------------------------------------------

    async def run(self) -> None:
        """Join the other gateways and deliver their messages, until the task is cancelled.

        After an error, a message may be lost. So it disconnects all subscribers, and joins again.
        """
        is_reported = False
        while True:
            try:
                await self._follow()
            except ZkvError as error:
                if self._has_joined or not is_reported:
                    log.warning("redis: no messages of other gateways: %s", error)
                is_reported = True
            except Exception as error:
                client_log.unexpected("redis", error)
            self._has_joined = False
            self._channels.disconnect_subscribers()
            await asyncio.sleep(_RETRY_S)

    async def _follow(self) -> None:
        """Join the other gateways and receive their messages. Raises ZkvError when one may have been missed."""
        await create_table(self._client, CHANNELS_TABLE)
        feed = self._client.watch(_MESSAGES, table=CHANNELS_TABLE, keep_s=_KEEP_S)
        await feed.begin()
        self._delivered = await self._last_version()
        self._registered_until_s = await self._register()
        await run_together(self._receive(feed), self._stay_registered(), self._join_and_report())

    async def _join_and_report(self) -> None:
        """Wait until the other gateways know of this one, and then keep reporting its subscribers to them."""
        if await self._scan_gateways():
            await self._reports.ask()
            await asyncio.sleep(limits.GATEWAYS_KNOWN_S * limits.CLOCK_MARGIN)
        self._has_joined = True
        self._notify()
        await self._reports.run(self._notify, _RETRY_S)

    async def _receive(self, feed: AsyncChangeIterator) -> None:
        reader = MessageReader(self._reports.receive)
        while True:
            try:
                change = await anext(feed)
            except _TEMPORARY:  # the feed continues where it was, or raises HistoryGone
                await asyncio.sleep(_RETRY_S)
                continue
            messages = reader.read(change.value, machine.monotonic_s()) if change.value is not None else ()
            if messages is None:
                self._channels.disconnect_subscribers()
            async for message in in_time_slices(messages or ()):
                self._deliver(message)
            self._delivered = max(self._delivered, change.version)
            self._notify()

    def _deliver(self, message: Message) -> None:
        if not self._is_ready():  # no subscriber may get a message after one that it has missed
            self._channels.disconnect_subscribers()
        self._channels.publish(message)

    async def _register(self) -> float:
        """Write the row of this gateway. Returns until when it certainly exists."""
        began_s, ttl_s = machine.monotonic_s(), limits.GATEWAY_TTL_S
        await self._client.put(self._row, b"", table=CHANNELS_TABLE, ttl_s=ttl_s, timeout_s=limits.REQUEST_S)
        return began_s + ttl_s / limits.CLOCK_MARGIN

    async def _stay_registered(self) -> None:
        while True:
            is_due = self._registered_until_s - machine.monotonic_s() < limits.GATEWAY_TTL_S * 2 / 3
            await asyncio.sleep(_RETRY_S if is_due else limits.GATEWAY_TTL_S / 3)
            until_s = self._registered_until_s
            with suppress(*_TEMPORARY):
                until_s = await self._register()
            if machine.monotonic_s() >= self._registered_until_s:
                raise Unavailable("the gateway could not renew its row in time")
            self._registered_until_s = until_s

    def _is_ready(self) -> bool:
        """Whether this gateway is certain to get each message."""
        return self._has_joined and machine.monotonic_s() < self._registered_until_s

    async def _last_version(self) -> int:
        row = await self._client.get_entry(_MESSAGES, table=CHANNELS_TABLE, timeout_s=limits.REQUEST_S)
        return 0 if row is None else row.version

    async def _read_to_end(self) -> None:
        version = await self._last_version()
        await self._until(lambda: self._delivered >= version)

    def _notify(self) -> None:
        self._progress.set()
        self._progress = asyncio.Event()

    async def _until(self, is_reached: Callable[[], bool]) -> None:
        try:
            async with asyncio.timeout(limits.REQUEST_S):
                while not is_reached():
                    await self._progress.wait()
        except TimeoutError:
            raise Timeout("the gateway does not receive the messages of other gateways") from None


def _fail(batch: Sequence[_Unsent], error: Exception) -> None:
    for one in batch:
        if not one.result.done():
            one.result.set_exception(error)
