"""A gateway with all protocols in memory, and clients that read their replies only when the test says so."""

import asyncio

import bson

from tests.gateway.mongo.frames import message, section
from tests.gateway.redis.memory_rows import MemoryRows
from zkv.gateway.access.access import Access
from zkv.gateway.http.error_responses import problem, refusal
from zkv.gateway.http.messages import Response
from zkv.gateway.http.server import HttpServer
from zkv.gateway.mongo.call import Gateway
from zkv.gateway.mongo.connection import Connection
from zkv.gateway.mongo.fail_points import FailPoints
from zkv.gateway.mongo.replica_set import ReplicaSet
from zkv.gateway.redis.cluster.pubsub import Channels
from zkv.gateway.redis.server.service import RedisServer

PROTOCOLS = ("http", "redis", "mongo")
_HIGH_BYTES = 64 * 1024


def command(flags=0, **fields):
    """The frame of a MongoDB command."""
    return message(section({**fields, "$db": "admin"}), flags=flags)


def documents(written):
    """The replies in the frames of MongoDB."""
    found, at = [], 0
    while at < len(written):
        length = int.from_bytes(written[at : at + 4], "little")
        found.append(bson.decode(bytes(written[at + 21 : at + length])))
        at += length
    return found


PING = {"http": b"GET / HTTP/1.1\r\nHost: h\r\n\r\n", "redis": b"PING\r\n", "mongo": command(ping=1)}
PONG = {"http": b"HTTP/1.1 200 ", "redis": b"+PONG", "mongo": b"\x01ok\0\0\0\0\0\0\0\xf0?"}


def upload(protocol, size, headers=b""):
    """A request of this size, without its last byte."""
    if protocol == "http":
        return b"PUT / HTTP/1.1\r\nHost: h\r\n%bContent-Length: %d\r\n\r\n%b" % (headers, size + 1, bytes(size))
    if protocol == "redis":
        return b"*2\r\n$4\r\nECHO\r\n$%d\r\n%b\r" % (size, bytes(size))
    return command(ping=1, comment=bytes(size))[:-1]


class Client(asyncio.Transport):
    """The transport of a connection. `reads` False: what the gateway writes stays in the buffer."""

    def __init__(self, connection, *, reads=True, host="127.0.0.1"):
        super().__init__({"peername": (host, 1)})
        self.connection = connection
        self.written = bytearray()
        self.reads = reads
        self.is_read = True  # by the gateway
        self.is_closed = False
        self._buffered = 0
        connection.connection_made(self)

    async def send(self, data):
        """Send bytes while the gateway reads them. Returns the others."""
        while data and self.is_read and not self.is_closed:
            self.connection.data_received(data[:_HIGH_BYTES])
            data = data[_HIGH_BYTES:]
            await settle()
        return data

    def begin_to_read(self):
        was_full, self.reads, self._buffered = self._buffered > _HIGH_BYTES, True, 0
        if was_full:
            self.connection.resume_writing()

    def write(self, data):
        assert not self.is_closed
        self.written += data
        before, self._buffered = self._buffered, 0 if self.reads else self._buffered + len(data)
        if before <= _HIGH_BYTES < self._buffered:
            self.connection.pause_writing()

    def get_write_buffer_size(self):
        return self._buffered

    def pause_reading(self):
        self.is_read = False

    def resume_reading(self):
        self.is_read = True

    def can_write_eof(self):
        return False

    def is_closing(self):
        return self.is_closed

    def close(self):
        if not self.is_closed:
            self.is_closed = True
            asyncio.get_running_loop().call_soon(self.connection.connection_lost, None)

    abort = close


class MemoryGateway:
    """`handle` answers the requests of HTTP. `client`: see RedisServer."""

    def __init__(self, access=None, client=None):
        self.access = access = access or Access()
        self.connections = access.connections
        self.handle = lambda request: Response(200)
        self.rows = MemoryRows()
        self.mongo = Gateway(None, ReplicaSet(None, ["a:1"]), access=access, fail_points=FailPoints())
        http = HttpServer("http", access, failure=problem, refusal=refusal)
        self.new = {
            "http": lambda: http.connection(lambda request: self.handle(request)),
            "redis": RedisServer(self.rows, 6379, Channels(), access=access, client=client).connection,
            "mongo": lambda: Connection(self.mongo, "a:1"),
        }

    def connect(self, protocol, *, reads=True, host="127.0.0.1"):
        return Client(self.new[protocol](), reads=reads, host=host)


async def settle():
    """Let the event loop run what is due."""
    for _ in range(30):
        await asyncio.sleep(0)


async def until(holds):
    async with asyncio.timeout(30):
        while not holds():
            await asyncio.sleep(0)
