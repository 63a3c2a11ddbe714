"""Parses a large command and counts the objects that this creates, so that its memory can be charged.

The size of the frame does not tell: small values need ten times their bytes once they are decoded.
"""

import asyncio
import gc
import sys
from functools import partial

from zkv.client.documents.async_metering import run_metered
from zkv.documents.meter import CURRENT, Meter
from zkv.documents.store.layout.parallel import at_once
from zkv.gateway.mongo.frames import Request, has_large_body, parse_request


def parse_and_count(frame: bytes) -> tuple[Request, int]:
    """Return the request and the number of its objects. Raises what `parse_request` raises."""
    counter = _Counter(CURRENT.get())
    token = CURRENT.set(counter)
    counter.begin_slice()
    try:
        request = parse_request(frame)
    finally:
        counter.end_slice()
        CURRENT.reset(token)
    return request, max(counter.objects, 0)


async def parse_in_slices(frame: bytes) -> tuple[Request, int]:
    """Do what `parse_and_count` does, but in time slices, so that other connections are served meanwhile."""
    return await run_metered(at_once(partial(parse_and_count, frame)), lambda request: asyncio.sleep(0))


class _Counter(Meter):
    """A meter that counts the memory blocks allocated in the time slices of the meter `outer`.

    Garbage collection is off during a slice, because it would lower the count.
    """

    def __init__(self, outer: Meter) -> None:
        self.objects = 0
        self.clock = outer.clock
        self._outer = outer
        self._was_collecting = False

    def begin_slice(self) -> None:
        self.steps, self.end_s = self._outer.steps, self._outer.end_s
        self._was_collecting = gc.isenabled()
        gc.disable()
        self.objects -= sys.getallocatedblocks()

    def end_slice(self) -> None:
        self.objects += sys.getallocatedblocks()
        if self._was_collecting:
            gc.enable()

    def pause(self) -> None:
        self.end_slice()
        try:
            self._outer.pause()
        finally:
            self.begin_slice()


async def parse_any(frame: bytes, parsing: asyncio.Lock) -> Request:
    """Parse a frame of any size. A large one holds the lock meanwhile."""
    if not has_large_body(frame, len(frame)):
        return parse_request(frame)
    async with parsing:
        return (await parse_in_slices(frame))[0]
