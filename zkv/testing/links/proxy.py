"""The process behind `Proxies`, `python -m zkv.testing.links.proxy`: forwards or delays bytes, by link.

Each process of the cluster has a proxy port, which the other processes use as its address. The source of a connection
is found in the system's socket table: the process that owns the other end, and its data directory on its command line.
All other sources count as clients. Commands are lines of JSON on stdin. Each is acknowledged by a line on stdout. The
process ends when stdin is closed.

The proxy reads only as fast as the link carries, so a sender's buffers fill. The system accepts a connection at once;
the proxy delays its first bytes by the round trip that TCP needs to connect.
"""

import asyncio
import os
import socket
import sys
import time
from collections import Counter, deque
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, suppress
from functools import partial
from pathlib import Path

import msgspec

from zkv.testing.links.host_links import LOOPBACK, HostLink, HostLinks
from zkv.testing.links.network import CLIENTS, Link

_BUFFER_BYTES = 64 * 1024
_SEGMENT_BYTES = 1_460  # with the large segments of loopback, the system gives each sender megabytes of buffer
_AHEAD_US = 4_000  # a piece is read this early, so that a late timer leaves no gap on the link
_SLOW_DELAY_S, _SLOW_BYTES_PER_S = 0.04, 64 * 1024
SLOWNESS = f"{_SLOW_DELAY_S * 1000:g} ms each way, {_SLOW_BYTES_PER_S >> 10} KiB/s"
SOCKETS = Path("/proc/net/tcp")
_PROC = Path("/proc")


class ProxyPort(msgspec.Struct, frozen=True):
    """One proxy port. `listen`: the address for other processes. `target`: the real address.

    `folder`: the data directory, which identifies the process on its command line.
    """

    name: str
    listen: str
    target: str
    folder: str


class LinkState(msgspec.Struct, frozen=True):
    """The complete new state: the ports, the cut links, the processes with slow links, and the links of the hosts.

    `ports` only grows.
    """

    ports: list[ProxyPort] = []
    cut: list[tuple[str, str]] = []
    slow: list[str] = []
    default: HostLink = LOOPBACK
    by_host: dict[str, HostLink] = {}


class Proxy:
    """All proxy ports, in one event loop."""

    def __init__(self) -> None:
        self._names: dict[str, str] = {}
        self._link_state = LinkState()
        self._changed = asyncio.Event()
        self._links = HostLinks()
        self._sent_bytes: Counter[Link] = Counter()

    async def run(self) -> None:
        """Forward connections on all proxy ports until stdin closes.

        Each line on stdin is a LinkState that replaces the last one. The reply on stdout has the bytes of each link.
        """
        orders = asyncio.StreamReader()
        await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(orders), sys.stdin)
        while line := await orders.readline():
            state = msgspec.json.decode(line, type=LinkState)
            for proxy_port in state.ports[len(self._link_state.ports) :]:
                await self._listen(proxy_port)
            self._link_state = state
            self._links.default, self._links.by_host = self._link_state.default, self._link_state.by_host
            changed, self._changed = self._changed, asyncio.Event()
            changed.set()
            self._acknowledge()

    async def _listen(self, proxy_port: ProxyPort) -> None:
        self._names[proxy_port.folder] = proxy_port.name
        listener = _new_socket()
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        listener.bind(_parsed(proxy_port.listen))
        await asyncio.start_server(partial(self._serve, proxy_port), sock=listener)

    def _acknowledge(self) -> None:
        sys.stdout.buffer.write(msgspec.json.encode([*self._sent_bytes.items()]) + b"\n")
        sys.stdout.flush()

    async def _serve(self, proxy_port: ProxyPort, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        accepted_us = _now_us()
        async with _closed(writer):
            try:
                target_reader, target_writer = await _connect(proxy_port.target)
            except OSError:
                return  # the target does not listen: close the connection, as without a proxy
            async with _closed(target_writer):
                ports = writer.get_extra_info("peername")[1], writer.get_extra_info("sockname")[1]
                source = await asyncio.to_thread(self._source_of, *ports)
                await _sleep_until(accepted_us + 2 * self._links.delay_us(source, proxy_port.name))
                pumps = (
                    asyncio.create_task(self._pump(reader, target_writer, (source, proxy_port.name))),
                    asyncio.create_task(self._pump(target_reader, writer, (proxy_port.name, source))),
                )
                await asyncio.wait(pumps, return_when=asyncio.FIRST_COMPLETED)
                for pump in pumps:
                    pump.cancel()
                await asyncio.gather(*pumps, return_exceptions=True)

    async def _pump(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, link: Link) -> None:
        """Forward one direction of a connection until it ends. A cut link delays the end as well."""
        loop, links = asyncio.get_running_loop(), self._links
        in_flight: deque[bytes] = deque()
        due_us = 0

        def deliver() -> None:
            if in_flight and not writer.is_closing():
                writer.write(in_flight.popleft())

        with suppress(OSError):
            while data := await reader.read(links.piece_bytes(*link)):
                await self._pass(link, len(data))
                self._sent_bytes[link] += len(data)
                now_us = _now_us()
                passed_us = links.reserve(*link, len(data), now_us)
                due_us = max(due_us, passed_us + links.delay_us(*link))
                in_flight.append(data)
                loop.call_later((due_us - now_us) / 1e6, deliver)
                await _sleep_until(passed_us - _AHEAD_US)
                await writer.drain()
        await self._pass(link, 0)
        await _sleep_until(max(due_us, _now_us() + links.delay_us(*link)))
        for _ in range(len(in_flight)):
            deliver()

    async def _pass(self, link: tuple[str, str], size: int) -> None:
        while link in self._link_state.cut:
            await self._changed.wait()
        if not {*link}.isdisjoint(self._link_state.slow):
            await asyncio.sleep(_SLOW_DELAY_S + size / _SLOW_BYTES_PER_S)

    def _source_of(self, port: int, proxy_port: int) -> str:
        inode = _inode_of(port, proxy_port)
        for process in _PROC.iterdir() if inode else ():
            if process.name.isdecimal() and (name := self._name_of(process)) and _has_socket(process, inode):
                return name
        return CLIENTS

    def _name_of(self, process: Path) -> str:
        """Return the name of the cluster process whose /proc folder this is, or "" for any other process."""
        try:
            arguments = (process / "cmdline").read_bytes().split(b"\0")
        except OSError:
            return ""  # the process has just ended
        return next(
            (
                self._names[argument.decode()]
                for argument in arguments
                if argument.decode(errors="replace") in self._names
            ),
            "",
        )


def _inode_of(local_port: int, remote_port: int) -> str:
    """Return the inode of the connected TCP socket with these ports, or "". Several can share one local port."""
    wanted = [f"{local_port:04X}", f"{remote_port:04X}"]
    for line in SOCKETS.read_text().splitlines()[1:]:
        fields = line.split()
        if [address.rpartition(":")[2] for address in fields[1:3]] == wanted and fields[3] == "01":
            return fields[9]
    return ""


def _has_socket(process: Path, inode: str) -> bool:
    return f"socket:[{inode}]" in _open_files(process)


def _open_files(process: Path) -> Iterator[str]:
    try:
        for file in (process / "fd").iterdir():
            with suppress(FileNotFoundError):  # the file was just closed
                yield os.readlink(file)
    except OSError:
        return  # the process has just ended, or belongs to another user


@asynccontextmanager
async def _closed(writer: asyncio.StreamWriter) -> AsyncIterator[None]:
    try:
        yield
    finally:
        writer.close()


def _new_socket() -> socket.socket:
    created = socket.socket(proto=socket.IPPROTO_TCP)
    created.setblocking(False)
    created.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, _BUFFER_BYTES)
    created.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, _SEGMENT_BYTES)
    return created


async def _connect(address: str) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    connection = _new_socket()
    try:
        await asyncio.get_running_loop().sock_connect(connection, _parsed(address))
    except OSError:
        connection.close()
        raise
    return await asyncio.open_connection(sock=connection)


def _parsed(address: str) -> tuple[str, int]:
    host, _, port = address.rpartition(":")
    return host, int(port)


def _now_us() -> int:
    return time.monotonic_ns() // 1_000


async def _sleep_until(at_us: int) -> None:
    if (left_us := at_us - _now_us()) > 0:
        await asyncio.sleep(left_us / 1e6)


if __name__ == "__main__":
    asyncio.run(Proxy().run())
