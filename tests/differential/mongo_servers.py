"""Servers of the MongoDB protocol behind one interface, and a client that sends commands as they are given."""

import asyncio
import struct
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from types import SimpleNamespace
from typing import Any, Protocol

import bson
from bson.codec_options import CodecOptions, DatetimeConversion

from tests.differential.links import Link, MemoryLink, SocketLink, close_loop
from tests.documents.store.memory import MemoryStore
from zkv.client.io.read_cache import NO_CACHE
from zkv.core.access.rules import AccessRules
from zkv.core.shardmap.messages import ClusterSettings
from zkv.gateway.mongo.call import Gateway
from zkv.gateway.mongo.connection import Connection
from zkv.gateway.mongo.fail_points import FailPoints
from zkv.gateway.mongo.replica_set import ReplicaSet, Topology

Document = dict[str, Any]

_HEADER = struct.Struct("<iiiiIB")  # length, id, id of the request, operation, flags, kind of the section
_OP_MSG = 2013
_OPTIONS = CodecOptions(datetime_conversion=DatetimeConversion.DATETIME_MS)
_ADDRESS = "127.0.0.1:27017"


class Client:
    """Sends commands without the checks and repetitions of a driver."""

    def __init__(self, link: Link, database: str) -> None:
        self.link = link
        self.database = database

    def ask(self, command: Mapping[str, Any]) -> Document:
        """The reply. A closed connection is an error without a code."""
        body = bson.encode({**command, "$db": command.get("$db", self.database)})
        try:
            self.link.send(_HEADER.pack(_HEADER.size + len(body), 1, 0, _OP_MSG, 0, 0) + body)
            length = _HEADER.unpack(self.link.read(_HEADER.size))[0]
            return bson.decode(self.link.read(length - _HEADER.size), _OPTIONS)
        except ConnectionError:
            return {"ok": 0.0, "code": None, "errmsg": "the connection is closed"}

    def read_all(self, command: Mapping[str, Any]) -> Document:
        """The reply, with the documents of all batches of its cursor in the field `found`."""
        reply, found = self.ask(command), []
        while "cursor" in reply:
            cursor = reply["cursor"]
            found += cursor.get("firstBatch", cursor.get("nextBatch"))
            if not cursor["id"]:
                return {"ok": 1.0, "found": found}
            reply = self.ask({"getMore": cursor["id"], "collection": cursor["ns"].partition(".")[2]})
        return reply


class Server(Protocol):
    """One MongoDB server, or the gateways of one cluster."""

    def link(self, gateway: int = 0) -> Link:
        """A new connection."""
        ...


class OnPorts:
    """Processes on ports of 127.0.0.1."""

    def __init__(self, *ports: int) -> None:
        self._ports = ports

    def link(self, gateway: int = 0) -> Link:
        return SocketLink(self._ports[gateway % len(self._ports)])


class _MemoryClient:
    """What a gateway uses of the asyncio client."""

    _cache = NO_CACHE

    def __init__(self, rows: MemoryStore) -> None:
        self._rows = rows
        self.seen = rows.seen

    async def ask(self, request: Any, **_: object) -> Any:
        await asyncio.sleep(0)
        return self._rows.ask(request)

    async def shard_map(self) -> Any:
        return SimpleNamespace(nodes=(), tables=(), shards=(), tuning=ClusterSettings())

    async def access_rules(self) -> AccessRules:
        return AccessRules()


class InMemory:
    """Gateways that share rows in memory."""

    def __init__(self, gateways: int, rows: MemoryStore | None = None) -> None:
        self.loop = asyncio.new_event_loop()
        client = _MemoryClient(rows or MemoryStore())
        self._gateways = [
            Gateway(client, ReplicaSet(client, [_ADDRESS]), fail_points=FailPoints(), seen=client.seen)
            for _ in range(gateways)
        ]
        for gateway in self._gateways:
            gateway.replica_set.set_topology(Topology((_ADDRESS,), _ADDRESS, 1))

    def link(self, gateway: int = 0) -> Link:
        chosen = self._gateways[gateway % len(self._gateways)]
        return MemoryLink(self.loop, Connection(chosen, _ADDRESS))


@contextmanager
def in_memory(gateways: int = 1, rows: MemoryStore | None = None) -> Iterator[InMemory]:
    """Yield empty gateways."""
    server = InMemory(gateways, rows)
    try:
        yield server
    finally:
        close_loop(server.loop)
