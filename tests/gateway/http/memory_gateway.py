"""The HTTP and course services on a cluster in memory that records each request."""

import asyncio
import json
from base64 import b64encode
from http.client import HTTPResponse
from io import BytesIO
from types import SimpleNamespace
from typing import Any, NamedTuple

from tests.gateway.dashboard.large_cluster import shard_map
from tests.gateway.http.connections import FakeTransport
from zkv.client.aio import AsyncClient
from zkv.core.client import request as kinds
from zkv.core.client.changefeeds.changefeed import ChangePage, ChangesRequest
from zkv.core.client.operations import keys_of
from zkv.core.client.scan import ScanPage, bounds
from zkv.core.client.transactions.snapshot_requests import SnapshotRequest
from zkv.core.shard.atomic_batch import CheckVersion, ExtendTtl
from zkv.core.shard.commands import ConditionError, Delete, Deleted, Failed, Increment, Incremented
from zkv.core.shard.key_layout import pack_row
from zkv.core.shardmap.messages import Partitioner
from zkv.errors import NoSuchTable, ZkvError
from zkv.gateway.access.access import Access
from zkv.gateway.course.service import CourseService
from zkv.gateway.http.service import HttpService
from zkv.gateway.service import Listener

LISTENER = Listener("127.0.0.1", 7480)
_REPLY = kinds.ReplyInfo(1, "node0")
MAP = shard_map([b"m"])


class _Io:
    held = SimpleNamespace(hold=lambda table, start: lambda: None)

    def check_caller(self) -> None:
        """There is one thread."""


class MemoryCluster(AsyncClient):
    """Each table exists. `used`: (read, write or admin; table) of each operation that is not for the map or status."""

    def __init__(self) -> None:
        self._timeout_ms, self._io = 5_000, _Io()  # type: ignore[assignment]  # a fake
        self.rows: dict[tuple[str, bytes], tuple[int, bytes]] = {}
        self.used: list[tuple[str, str]] = []
        self.waits: list[tuple[Any, asyncio.Future[Any]]] = []
        self.statuses: object = {"node0": None}
        self.looks = 0  # at the statuses
        self._version = 0

    def store(self, key: bytes, value: bytes, table: str = "default") -> int:
        """Write a row, and end the waits."""
        self._version += 1
        self.rows[table, key] = (self._version, value)
        waits, self.waits = self.waits, []
        for request, future in waits:
            if isinstance(request, ChangesRequest):
                changes = ((key, self._version, value),)
                request.feed.add_page(0, ChangePage(changes, bytes(8), b"", 1, Partitioner.RANGE))
            if not future.done():
                future.set_result(request.feed.take_batch() if isinstance(request, ChangesRequest) else True)
        return self._version

    def ask(self, request: Any, *, timeout_s: float | None = None) -> "asyncio.Future[Any]":
        future = asyncio.get_running_loop().create_future()
        is_feed = isinstance(request, ChangesRequest)
        if is_feed or getattr(request, "kind", 0) == kinds.WAIT:
            self.used.append(("read", request.feed.table if is_feed else request.table))
            if is_feed and request.is_start:
                future.set_result(request.feed.take_batch())
            else:
                self.waits.append((request, future))
        elif isinstance(result := self._result(request), ZkvError):
            future.set_exception(result)
        else:
            future.set_result(result)
        return future

    def _result(self, request: Any) -> object:
        if isinstance(request, SnapshotRequest):
            assert request.tables == ("",)
            return NoSuchTable("no table has the empty name")
        if isinstance(request, kinds.AdminRequest):
            if request.command is None:
                self.looks += request.all_nodes
                return self.statuses if request.all_nodes else MAP
            self.used.append(("admin", getattr(request.command, "name", "")))
            return None
        if isinstance(request, kinds.CommitRequest):
            return request.convert([self._apply(*item) for item in request.items], _REPLY)
        if request.kind == kinds.WRITE and request.is_separate:
            return _by_key(request, [self._apply(request.table, item) for item in request.items])
        if request.kind == kinds.WRITE:  # only a lock has a second item, and its result is that of the first
            return request.convert(self._apply(request.table, request.items[0]), _REPLY)
        table = request.table
        self.used += [("read", table)] * len(request.items)
        if request.kind == kinds.READ:
            stored = [(row := self.rows.get((table, key))) and pack_row(*row) for key in request.items]
            return request.convert(stored[0], _REPLY) if request.single else _by_key(request, stored)
        (item,) = request.items
        start, end = bounds(item, Partitioner.RANGE)
        rows = [(key, *row) for (name, key), row in sorted(self.rows.items()) if name == table and key >= start]
        rows = [row for row in rows if not end or row[0] < end]
        position = rows[item.limit][0] if len(rows) > item.limit else None
        return ScanPage(tuple(rows[: item.limit]), position, Partitioner.RANGE)

    def _apply(self, table: str, operation: Any) -> object:
        self.used.append(("read" if isinstance(operation, CheckVersion) else "write", table))
        version, value = self.rows.get((table, operation.key), (0, b"0"))
        if getattr(operation, "version", -1) not in (-1, version):
            return Failed(ConditionError.VERSION, version)
        if isinstance(operation, CheckVersion | ExtendTtl):
            return version
        if isinstance(operation, Delete):
            return Deleted(self.rows.pop((table, operation.key), None) is not None, version)
        if not isinstance(operation, Increment):
            return self.store(operation.key, operation.value, table)
        if not value.lstrip(b"-").isdigit():
            return Failed(ConditionError.NOT_AN_INTEGER, version)
        total = int(value) + operation.by
        return Incremented(total, self.store(operation.key, b"%d" % total, table))


def _by_key(request: Any, raws: list[Any]) -> dict[bytes, object]:
    return dict(zip(keys_of(request.kind, request.items), request.convert(raws, _REPLY), strict=True))


class Reply(NamedTuple):
    """A response. The body of a stream is empty."""

    status: int
    headers: Any
    body: bytes

    @property
    def json(self) -> Any:
        return json.loads(self.body)


class _Received(BytesIO):
    def makefile(self, mode: str) -> BytesIO:
        return self


class Connection:
    """One connection of a client."""

    def __init__(self, protocol: asyncio.Protocol) -> None:
        self.transport, self.protocol = FakeTransport(), protocol
        protocol.connection_made(self.transport)

    def begin(self, line: str, body: object = b"", *lines: str, user: str = "", **headers: str) -> None:
        """Send a request. `line`: method and target. A body that is not bytes is sent as JSON."""
        data = body if isinstance(body, bytes) else json.dumps(body).encode()
        headers = {"Host": str(LISTENER), "Content_Length": str(len(data)), **headers}
        if user:
            headers["Authorization"] = basic(user)
        head = [f"{line} HTTP/1.1", *(f"{name.replace('_', '-')}: {text}" for name, text in headers.items()), *lines]
        self.transport.written = b""
        self.protocol.data_received("\r\n".join([*head, "", ""]).encode("latin-1") + data)

    async def until(self, text: bytes) -> None:
        """Wait until the gateway has written the text."""
        async with asyncio.timeout(30):
            while text not in self.transport.written:
                assert not self.transport.is_closed, self.transport.written
                await asyncio.sleep(0)

    async def reply(self) -> Reply:
        await self.until(b"\r\n\r\n")
        response = HTTPResponse(_Received(self.transport.written))  # type: ignore[arg-type]  # a fake
        response.begin()
        return Reply(response.status, response.headers, b"" if response.chunked else response.fp.read())

    async def send(self, line: str, body: object = b"", *lines: str, user: str = "", **headers: str) -> Reply:
        self.begin(line, body, *lines, user=user, **headers)
        return await self.reply()

    def close(self) -> None:
        self.protocol.connection_lost(None)


class MemoryGateway:
    """Both services. Paths below /v1 and those of the overview go to the API, others to the course."""

    def __init__(self, access: Access | None = None, listener: Listener = LISTENER) -> None:
        self.cluster, self._listener = MemoryCluster(), listener
        self._http = HttpService(self.cluster, [listener], access=access)
        self._course = CourseService(self.cluster, [listener], access=access, connect=lambda _: self.cluster)

    def connect(self, *, course: bool = False) -> Connection:
        return Connection((self._course if course else self._http).connection(self._listener))

    async def send(self, line: str, body: object = b"", *lines: str, user: str = "", **headers: str) -> Reply:
        """Send one request on a new connection."""
        first = line.split("/")[1].partition("?")[0]
        connection = self.connect(course=first not in ("v1", "", "healthz", "readyz", "metrics", "openapi.json"))
        try:
            return await connection.send(line, body, *lines, user=user, **headers)
        finally:
            connection.close()


def basic(user: str, password: str = "") -> str:
    """The value of the header `Authorization`."""
    return "Basic " + b64encode(f"{user}:{password or user * 2}".encode()).decode()
