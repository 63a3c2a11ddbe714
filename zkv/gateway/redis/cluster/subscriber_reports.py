"""Tells the other gateways how many subscribers this one has."""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import suppress

from zkv.core.client.retry_policy import is_worth_waiting
from zkv.errors import ZkvError
from zkv.gateway.redis.cluster.other_subscribers import OtherSubscribers, Report, Subscription
from zkv.gateway.redis.cluster.pubsub import Channels
from zkv.gateway.redis.protocol import limits
from zkv.net import machine


class SubscriberReports:
    """Sends and receives reports. They are in the row of the messages, so they have the same order at all gateways.

    `send` writes a report. `has_others` tells whether there was another gateway within GATEWAYS_KNOWN_S.
    """

    def __init__(
        self,
        name: str,
        channels: Channels,
        send: Callable[[Report], Awaitable[object]],
        has_others: Callable[[], Awaitable[bool]],
    ) -> None:
        self.reported = 0  # the number of changes of the subscriptions that the others know
        self._name = name
        self._channels = channels
        self._send = send
        self._has_others = has_others
        self._number = 0
        self._asked_s = float("-inf")
        self._is_due = asyncio.Event()
        channels.on_change = self._is_due.set

    async def ask(self) -> None:
        """Forget the counts of the other gateways, and ask for all of them again. Raises ZkvError."""
        self._channels.others = OtherSubscribers()
        self._channels.report_all_again()  # of subscribers that are still expected
        await self._write([], is_first=True)

    def receive(self, report: Report) -> None:
        """Store the counts of another gateway's report. If it has just joined, report all own counts again."""
        if report.sender == self._name:
            return
        self._channels.others.add(report, machine.monotonic_s())
        if report.is_first:
            self._asked_s = machine.monotonic_s()
            self._channels.report_all_again()

    async def run(self, on_progress: Callable[[], None], retry_s: float) -> None:
        """Report changes until the task is cancelled, and send heartbeats while there are subscribers and other
        gateways.

        `on_progress` is called after each success. A temporary ZkvError is retried after `retry_s`; others are raised.
        """
        is_heard = False
        while True:
            with suppress(TimeoutError):
                must_repeat = is_heard and self._channels.has_counts
                async with asyncio.timeout(limits.SUBSCRIBERS_KNOWN_S / 5 if must_repeat else None):
                    await self._is_due.wait()
            try:
                is_heard = await self.report_changes()
                on_progress()
            except ZkvError as error:
                if not is_worth_waiting(error):
                    raise
                await asyncio.sleep(retry_s)

    async def report_changes(self) -> bool:
        """Send the changed counts, and return whether there are other gateways.

        After a ZkvError, they are sent again.
        """
        self._is_due.clear()
        changes, changed = self._channels.changes, self._channels.take_changed()
        try:
            is_heard = await self._has_others() or machine.monotonic_s() - self._asked_s < 2 * limits.GATEWAYS_KNOWN_S
            for part in _parts(changed) if is_heard else ():
                await self._write(part)
        except BaseException:
            self._channels.report_again(changed)
            raise
        self._channels.end_report(changed)
        self.reported = changes
        return is_heard

    async def _write(self, changed: Sequence[Subscription], *, is_first: bool = False) -> None:
        self._number += 1
        await self._send(Report(self._name, self._number, is_first, self._channels.announce(changed)))


def _parts(changed: Sequence[Subscription]) -> Iterator[Sequence[Subscription]]:
    """Divide the names into parts that each fit into a row. There is always at least one part."""
    start = size = 0
    for end, (_, name) in enumerate(changed):
        if size > limits.MESSAGE_ROW_BYTES:
            yield changed[start:end]
            start, size = end, 0
        size += len(name) + 24
    yield changed[start:]
