"""Servers of the Redis protocol behind one interface, and a client that keeps the types of replies."""

import asyncio
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from fnmatch import fnmatchcase
from typing import Any, NamedTuple, Protocol
from unittest import mock

from tests.differential.links import Link, MemoryLink, SocketLink, close_loop, settle
from tests.differential.real_servers import wait_until
from tests.gateway.redis.memory_rows import MemoryRows
from zkv.gateway.redis.cluster.pubsub import Channels
from zkv.gateway.redis.server.service import RedisServer
from zkv.net import machine

Words = Sequence[str | bytes]


class Reply(NamedTuple):
    """`kind`: the first character in the protocol. `value`: bytes, a list of replies, or None. A map is a flat list."""

    kind: str
    value: Any


CLOSED = Reply("-", b"the connection is closed")
_BRACKETS = {"*": "[]", "~": ("set[", "]"), ">": ("push[", "]"), "%": "{}"}


def show(reply: Reply) -> str:
    """A reply on one line: +OK, -ERR ..., 7, "text", nil, [...], {key: value}, set[...], push[...], ,1.5, #t."""
    kind, value = reply
    if value is None:
        return "nil-array" if kind == "*" else "nil"
    if isinstance(value, list):
        parts = [show(one) for one in value]
        if kind == "%":
            parts = [f"{key}: {one}" for key, one in zip(parts[::2], parts[1::2], strict=True)]
        return _BRACKETS[kind][0] + ", ".join(parts) + _BRACKETS[kind][1]
    text = value.decode("latin-1").encode("unicode_escape").decode()
    if kind in "$=":
        return "=" * (kind == "=") + '"' + text.replace('"', '\\"') + '"'
    return {":": text, ",": f"double({text})", "?": f"<{text}>"}.get(kind, kind + text).rstrip()


def without_fields(items: list[Reply], patterns: Sequence[str]) -> list[Reply]:
    """An array of names and values without the names that match one of the shell patterns."""
    names = [at for at in range(0, len(items), 2) if isinstance(items[at].value, bytes)]
    left_out = {at for at in names for one in patterns if fnmatchcase(items[at].value, one.encode())}
    return [one for at, one in enumerate(items) if at - at % 2 not in left_out]


class Client:
    """Sends commands and parses replies."""

    def __init__(self, link: Link, protocol: int = 2) -> None:
        self.link = link
        if protocol != 2:
            self.ask("HELLO", str(protocol))

    def send(self, commands: Sequence[Words]) -> None:
        parts = []
        for command in commands:
            words = [word if isinstance(word, bytes) else word.encode() for word in command]
            parts += [b"*%d\r\n" % len(words), *[b"$%d\r\n%b\r\n" % (len(word), word) for word in words]]
        self.link.send(b"".join(parts))

    def receive(self) -> Reply:
        try:
            return self._parse()
        except ConnectionError:
            return CLOSED

    def ask(self, *words: str | bytes) -> Reply:
        return self.ask_all([words])[0]

    def ask_all(self, commands: Sequence[Words]) -> list[Reply]:
        """Send the commands as one pipeline."""
        try:
            self.send(commands)
        except ConnectionError:
            return [CLOSED] * len(commands)
        return [self.receive() for _ in commands]

    def _parse(self) -> Reply:
        line = self.link.readline()
        kind, rest = chr(line[0]), line[1:-2]
        if kind == "_" or (kind in "$*" and rest == b"-1"):
            return Reply(kind, None)
        if kind in "$=":
            return Reply(kind, self.link.read(int(rest) + 2)[:-2])
        if kind in _BRACKETS:
            return Reply(kind, [self._parse() for _ in range(int(rest) * (2 if kind == "%" else 1))])
        return Reply(kind, rest)


class Server(Protocol):
    """One Redis server, or the gateways of one cluster."""

    def link(self, gateway: int = 0) -> Link:
        """A new connection."""
        ...

    def pass_time(self, milliseconds: int) -> None: ...

    def wait_for_blocked(self, clients: int) -> None:
        """Return when so many clients wait in blocking commands."""


class OnPorts:
    """Processes on ports of 127.0.0.1."""

    def __init__(self, *ports: int) -> None:
        self._ports = ports

    def link(self, gateway: int = 0) -> Link:
        return SocketLink(self._ports[gateway % len(self._ports)])

    def pass_time(self, milliseconds: int) -> None:
        time.sleep(milliseconds / 1_000)

    def wait_for_blocked(self, clients: int) -> None:
        client = Client(self.link())
        wait_until(lambda: b"blocked_clients:%d\r" % clients in client.ask("INFO", "clients").value, "a client waits")
        client.link.close()


class InMemory:
    """Gateways that share rows in memory. Their clock moves only in `pass_time`."""

    def __init__(self, gateways: int) -> None:
        self.loop = asyncio.new_event_loop()
        self._rows = MemoryRows()
        self._servers = [RedisServer(self._rows, 6379, Channels()) for _ in range(gateways)]

    def wall_s(self) -> float:
        return 1_800_000_000 + (self._rows.now_ms + 0.5) / 1_000

    def link(self, gateway: int = 0) -> Link:
        return MemoryLink(self.loop, self._servers[gateway % len(self._servers)].connection())

    def pass_time(self, milliseconds: int) -> None:
        self._rows.now_ms += milliseconds

    def wait_for_blocked(self, clients: int) -> None:
        settle(self.loop)


@contextmanager
def in_memory(gateways: int = 1) -> Iterator[InMemory]:
    """Yield empty gateways."""
    server = InMemory(gateways)
    try:
        with mock.patch.object(machine, "wall_s", server.wall_s):
            yield server
    finally:
        close_loop(server.loop)
