"""The process behind `Proxies`, `python -m zkv.lab.chaos.proxy JSON`: forwards or delays bytes, by link.

Each process of the cluster has a proxy port, which the other processes use as its address. The source of a connection
is found in the system's socket table: the process that owns the other end, and its data directory on its command line.
All other sources count as clients. Commands are lines of JSON on stdin. Each is acknowledged by a line on stdout. The
process ends when stdin is closed.
"""

import asyncio
import os
import sys
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path

import msgspec

from zkv.lab.chaos.network import CLIENTS

_READ_BYTES = 64 * 1024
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
    """The complete new state: the links that are cut, and the processes with slow links."""

    cut: list[tuple[str, str]] = []
    slow: list[str] = []


class Proxy:
    """All proxy ports, in one event loop."""

    def __init__(self, ports: list[ProxyPort]) -> None:
        self._ports = ports
        self._names = {port.folder: port.name for port in ports}
        self._link_state = LinkState()
        self._changed = asyncio.Event()

    async def run(self) -> None:
        """Forward connections on all proxy ports until stdin closes.

        Each line on stdin is a LinkState that replaces the cut and slow links, and is acknowledged on stdout.
        """
        for proxy_port in self._ports:
            host, _, port = proxy_port.listen.rpartition(":")
            await asyncio.start_server(partial(self._serve, proxy_port), host, int(port))
        orders = asyncio.StreamReader()
        await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(orders), sys.stdin)
        _acknowledge()
        while line := await orders.readline():
            self._link_state = msgspec.json.decode(line, type=LinkState)
            changed, self._changed = self._changed, asyncio.Event()
            changed.set()
            _acknowledge()

    async def _serve(self, proxy_port: ProxyPort, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        source = self._source_of(writer.get_extra_info("peername"))
        host, _, port = proxy_port.target.rpartition(":")
        async with _closed(writer):
            try:
                target_reader, target_writer = await asyncio.open_connection(host, int(port))
            except OSError:
                return  # the target does not listen: close the connection, as without a proxy
            async with _closed(target_writer):
                pumps = (
                    asyncio.create_task(self._pump(reader, target_writer, (source, proxy_port.name))),
                    asyncio.create_task(self._pump(target_reader, writer, (proxy_port.name, source))),
                )
                await asyncio.wait(pumps, return_when=asyncio.FIRST_COMPLETED)
                for pump in pumps:
                    pump.cancel()
                await asyncio.gather(*pumps, return_exceptions=True)

    async def _pump(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, link: tuple[str, str]) -> None:
        """Forward one direction of a connection until it ends. A cut link delays the end as well."""
        try:
            while data := await reader.read(_READ_BYTES):
                await self._pass(link, len(data))
                writer.write(data)
                await writer.drain()
        except ConnectionError:
            return
        finally:
            await self._pass(link, 0)

    async def _pass(self, link: tuple[str, str], size: int) -> None:
        while link in self._link_state.cut:
            await self._changed.wait()
        if not {*link}.isdisjoint(self._link_state.slow):
            await asyncio.sleep(_SLOW_DELAY_S + size / _SLOW_BYTES_PER_S)

    def _source_of(self, peer: tuple[str, int]) -> str:
        inode = _inode_of(peer[1])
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


def _inode_of(port: int) -> str:
    """Return the inode of the connected TCP socket with this local port, or "" if there is none."""
    wanted = f"{port:04X}"
    for line in SOCKETS.read_text().splitlines()[1:]:
        fields = line.split()
        if fields[1].rpartition(":")[2] == wanted and fields[3] == "01":
            return fields[9]
    return ""


def _has_socket(process: Path, inode: str) -> bool:
    return f"socket:[{inode}]" in _open_files(process)


def _open_files(process: Path) -> Iterator[str]:
    try:
        for file in (process / "fd").iterdir():
            yield os.readlink(file)
    except OSError:
        return  # the process or file was just closed, or belongs to another user


@asynccontextmanager
async def _closed(writer: asyncio.StreamWriter) -> AsyncIterator[None]:
    try:
        yield
    finally:
        writer.close()


def _acknowledge() -> None:
    sys.stdout.write("done\n")
    sys.stdout.flush()


if __name__ == "__main__":
    asyncio.run(Proxy(msgspec.json.decode(sys.argv[1].encode(), type=list[ProxyPort])).run())
