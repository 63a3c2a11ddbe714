import asyncio
import threading
from types import SimpleNamespace

import hiredis
import pytest

from tests.gateway.redis.memory_rows import MemoryRows
from zkv.gateway.redis.cluster.pubsub import Channels
from zkv.gateway.redis.server.service import RedisServer
from zkv.gateway.redis.server.sessions.session import Wire
from zkv.gateway.redis.server.topology.modes import STANDALONE
from zkv.net import machine


class RedisClient:
    """Sends commands to a server without a socket, and returns parsed replies."""

    def __init__(self, server, loop, mode=STANDALONE):
        self.server, self._loop = server, loop
        self._reader = hiredis.Reader()
        self.is_open = True
        self.session = server.new_session(Wire(self._reader.feed, lambda: self.is_open, self._close, "client"), mode)

    def _close(self):
        self.is_open = False

    async def ask(self, *words):
        """As a call, in the running loop."""
        self._reader.feed(await self.session.handle([str(word).encode() for word in words]))
        reply = self.next()
        return str(reply) if isinstance(reply, hiredis.ReplyError) else reply

    def start(self, *words):
        return self._loop.create_task(self.session.handle([str(word).encode() for word in words]))

    def finish(self, task):
        self._reader.feed(self._loop.run_until_complete(task))
        return self.next()

    def next(self):
        return self._reader.gets()

    def __call__(self, *words):
        return self._loop.run_until_complete(self.ask(*words))


@pytest.fixture
def loop():
    loop = asyncio.new_event_loop()
    yield loop
    loop.close()


@pytest.fixture
def rows():
    return MemoryRows()


@pytest.fixture
def server(rows):
    return RedisServer(rows, 6379, Channels())


@pytest.fixture
def redis(server, loop):
    return RedisClient(server, loop)


@pytest.fixture
def other(server, loop):
    """A second client of the same server."""
    return RedisClient(server, loop)


@pytest.fixture
def remote(rows, loop):
    """A client of a second gateway."""
    return RedisClient(RedisServer(rows, 6379, Channels()), loop)


@pytest.fixture
def clock(monkeypatch):
    """The time of day and the monotonic time of the gateways, in `now_s`. It moves on by hand."""
    clock = SimpleNamespace(now_s=1_800_000_000.0)
    monkeypatch.setattr(machine, "wall_s", lambda: clock.now_s)
    monkeypatch.setattr(machine, "monotonic_s", lambda: clock.now_s)
    return clock


@pytest.fixture
def port(loop, server):
    """The port of a server that listens, without a cluster."""
    listening = loop.run_until_complete(loop.create_server(server.connection, "127.0.0.1", 0))
    thread = threading.Thread(target=loop.run_forever)
    thread.start()
    yield listening.sockets[0].getsockname()[1]
    loop.call_soon_threadsafe(loop.stop)
    thread.join()
    listening.close()
    server.close()
    loop.run_until_complete(listening.wait_closed())
    loop.run_until_complete(asyncio.sleep(0))  # lets the transports close
