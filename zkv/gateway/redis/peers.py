"""Carries published messages between the gateways of a cluster.

Each gateway has a row with an end while it runs, and follows the changes of one other row. A message is published by a
write to that row. As long as there is no other gateway, nothing is written.
"""

import asyncio
import logging
from collections import deque
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

import msgspec

from zkv.client.aio import AsyncClient
from zkv.errors import HistoryGone, NoSuchTable, ZkvError
from zkv.gateway.redis import limits
from zkv.gateway.redis.commands.registry import Message
from zkv.gateway.redis.pubsub import Channels
from zkv.net import machine

log = logging.getLogger("zkv")

CHANNELS_TABLE: Final = "redis-channels"
_GATEWAYS: Final = b"gateways/"
_MESSAGES: Final = b"messages/"
_TTL_S: Final = 60.0  # of the row of a gateway
_RENEW_S: Final = 20.0
_KNOWN_S: Final = 1.0  # how long the list of gateways is used without another look
_RETRY_S: Final = 1.0
_SEND_S: Final = 1.0
_UNSENT_BYTES_MAX: Final = 8 * 1024 * 1024  # commands that publish wait while there are more
_KEEP_S: Final = 60.0
_pack = msgspec.msgpack.Encoder().encode
_unpack = msgspec.msgpack.Decoder(tuple[str, list[Message]]).decode


class Peers:
    """The other gateways. `channels`: of this one."""

    def __init__(self, client: AsyncClient, channels: Channels) -> None:
        self._client = client
        self._channels = channels
        self._name = machine.token_bytes(8).hex()
        self._has_others = False
        self._looked_s = -_KNOWN_S
        self._unsent: deque[Message] = deque()
        self._unsent_bytes = 0
        self._sending: asyncio.Task[None] | None = None

    async def publish(self, messages: Sequence[Message]) -> None:
        """Send messages to the subscribers of the other gateways, in order and in the background.

        One that cannot be sent is lost, as with Redis.
        """
        self._unsent.extend(messages)
        self._unsent_bytes += sum([len(message.text) for message in messages])
        if self._sending is None:
            self._sending = asyncio.create_task(self._send())
        if self._unsent_bytes > _UNSENT_BYTES_MAX:
            await asyncio.wait([self._sending], timeout=_SEND_S)

    async def _send(self) -> None:
        try:
            while self._unsent:
                messages, size = self._next_messages()
                await self._send_row(_pack((self._name, messages)))
                self._unsent_bytes -= size
        finally:
            self._sending = None

    async def _send_row(self, row: bytes) -> None:
        with suppress(ZkvError):
            if await self._are_there():
                await self._client.put(_MESSAGES, row, table=CHANNELS_TABLE, timeout_s=_SEND_S)

    def _next_messages(self) -> tuple[list[Message], int]:
        """Those of one row, and their size."""
        messages = [self._unsent.popleft()]
        size = len(messages[0].text)
        while self._unsent and size + len(self._unsent[0].text) <= limits.MESSAGE_ROW_BYTES:
            messages.append(self._unsent.popleft())
            size += len(messages[-1].text)
        return messages, size

    async def run(self) -> None:
        """Receive the messages of other gateways until the task is cancelled."""
        is_reported = False
        while True:
            try:
                async with asyncio.TaskGroup() as tasks:
                    await self._client.create_table(CHANNELS_TABLE, "range", delimiter=b"/", if_not_exists=True)
                    feed = self._client.watch(_MESSAGES, table=CHANNELS_TABLE, keep_s=_KEEP_S)
                    await feed.begin()
                    is_reported = False
                    tasks.create_task(self._register())
                    async for change in feed:
                        self._receive(change.value)
            except* (HistoryGone, NoSuchTable):
                log.warning("redis: messages of other gateways were lost")
            except* ZkvError as errors:
                if not is_reported:
                    log.warning("redis: no messages of other gateways: %s", errors.exceptions[0])
                is_reported = True
            await asyncio.sleep(_RETRY_S)

    async def _register(self) -> None:
        """Keep the row of this gateway."""
        while True:
            with suppress(ZkvError):  # the row lasts for several attempts
                await self._client.put(_GATEWAYS + self._name.encode(), b"", table=CHANNELS_TABLE, ttl_s=_TTL_S)
            await asyncio.sleep(_RENEW_S)

    def _receive(self, value: bytes | None) -> None:
        sender, messages = _unpack(value) if value is not None else ("", [])
        for message in messages if sender != self._name else ():
            self._channels.publish(*message)

    async def _are_there(self) -> bool:
        now_s = asyncio.get_running_loop().time()
        if now_s - self._looked_s >= _KNOWN_S:
            self._looked_s = now_s
            own = _GATEWAYS + self._name.encode()
            rows = self._client.scan(prefix=_GATEWAYS, table=CHANNELS_TABLE, timeout_s=_SEND_S)
            self._has_others = bool([key async for key, _ in rows if key != own])
        return self._has_others
