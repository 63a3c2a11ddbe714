"""A Redis client that calls a gateway without a socket."""

import asyncio

import hiredis

from zkv.gateway.service import Listener


class Connection(asyncio.Transport):
    """A client without a socket."""

    def __init__(self, service):
        super().__init__()
        self.service = service
        self._reader, self._has_data = hiredis.Reader(), asyncio.Event()
        self._protocol = service.connection(Listener("127.0.0.1", 0))
        self._protocol.connection_made(self)

    def write(self, data):
        self._reader.feed(data)
        self._has_data.set()

    def is_closing(self):
        return False

    def close(self):
        asyncio.get_running_loop().call_soon(self._protocol.connection_lost, None)

    abort = close

    async def __call__(self, *words):
        return (await self.pipeline(words))[0]

    async def pipeline(self, *commands):
        self._protocol.data_received(b"".join([hiredis.pack_command(tuple(map(str, words))) for words in commands]))
        return [await self.next() for _ in commands]

    async def next(self):
        while (reply := self._reader.gets()) is False:
            self._has_data.clear()
            await self._has_data.wait()
        return str(reply) if isinstance(reply, hiredis.ReplyError) else reply
