"""A coordinator, three nodes and a gateway on the simulated machine, with the code of their real processes.

ZeroMQ connects them over `inproc://`, and the gateway's clients use socket pairs. Both deliver within the call that
sends, which TCP does not promise. No port is opened, and the data directories are in the working directory.
"""

import asyncio
import itertools
import logging
import os
import socket
import threading
from collections import Counter
from collections.abc import Callable
from functools import partial, partialmethod
from pathlib import Path
from queue import SimpleQueue
from types import SimpleNamespace
from typing import Any, Final

import zmq

from tools.costs.counter import uncounted
from tools.costs.machine import Machine, replace
from zkv.client.io.socket_loop import SocketLoop
from zkv.gateway.access.access import AccessOptions
from zkv.gateway.probes import Supervision
from zkv.gateway.redis.commands.scripts.worker_handles import LocalWorker
from zkv.gateway.redis.server.service import RedisService
from zkv.gateway.redis.server.topology.listeners import Roles
from zkv.gateway.run import serve
from zkv.gateway.service import Listener
from zkv.net import send_buffer, sockets
from zkv.net.clock import now_ms
from zkv.net.connection_limit import Connections
from zkv.server import flusher, node
from zkv.server.coordinator import CoordinatorProcess
from zkv.server.cpu_meter import CpuMeter
from zkv.server.disk_watch import DiskWatch
from zkv.server.probes import Probes
from zkv.server.settings import CoordinatorSettings, NodeSettings

ADDRESS: Final = "127.0.0.1:1"
NODES: Final = {"leader": "n1", "follower": "n2", "third": "n3"}  # by role
_PORTS: Final = {"redis": 6, "mongo": 7, "http": 8}
_BY_SHARD_PORT: Final = 9  # of the Redis protocol with --pipelines-by-shard
_PROC_FILES: Final = {
    "proc/sys/kernel/random/boot_id": "boot",
    "proc/stat": "".join(f"{name} 1 0 1 1 0 0 0 0 0 0\n" for name in ("cpu", "cpu0", "cpu1")),
}

Connection = tuple[asyncio.StreamReader, asyncio.StreamWriter]


class Cluster:
    """Adds the processes to the machine."""

    def __init__(self, machine: Machine) -> None:
        logging.basicConfig(level=logging.INFO, handlers=[logging.NullHandler()])
        _connect_in_process()
        _flush_in_caller()
        _show_two_idle_cores()
        replace(DiskWatch, "start", lambda _: None)
        replace(RedisService, "__init__", partialmethod(RedisService.__init__, new_worker=LocalWorker))
        self._gateway = _GatewayLoop()
        settings = CoordinatorSettings("c", Path("c"), ADDRESS, "127.0.0.1:2", expect_nodes=len(NODES))
        coordinator = CoordinatorProcess(settings)
        machine.start("coordinator", partial(coordinator.run, Probes()))
        self._nodes: list[node.NodeProcess] = []
        for port, (role, name) in enumerate(NODES.items(), 3):
            process = node.NodeProcess(NodeSettings(name, Path(name), f"127.0.0.1:{port}", (ADDRESS,)))
            self._nodes.append(process)
            machine.start(role, partial(process.run, Probes()))
        listeners = {protocol: [Listener("127.0.0.1", port)] for protocol, port in _PORTS.items()}
        listeners["redis"].append(Listener("127.0.0.1", _BY_SHARD_PORT))
        options = {"redis": {"roles": Roles(writes_by_shard=listeners["redis"][1:])}}
        supervision = Supervision("gateway", metrics="", drain_s=0)
        serving = serve(
            ADDRESS, listeners, timeout_s=5, access_options=AccessOptions(), supervision=supervision, options=options
        )
        machine.start("gateway", partial(self._gateway.run_until_complete, serving))

    def traffic(self) -> Counter[str]:
        """The frames that the nodes have sent to clients so far, and the entries in the logs of all shards."""
        with uncounted():
            replicas = [hosted.replica for hosted in self._nodes[0].node.host.hosted.values()]
            entries = sum(replica.log.last_index for replica in replicas)
            return Counter({"round trips": sum(one.gauges.answered for one in self._nodes), "log entries": entries})

    async def connect(self, protocol: str, *, by_shard: bool = False) -> Connection:
        """Open a connection to the gateway, as soon as that listens. `by_shard`: it writes Redis pipelines by shard."""
        loop, port = self._gateway, _BY_SHARD_PORT if by_shard else _PORTS[protocol]
        while port not in loop.protocols:
            await asyncio.sleep(0.1)
        near, far = socket.socketpair()
        asyncio.run_coroutine_threadsafe(loop.connect_accepted_socket(loop.protocols[port], far), loop)
        return await asyncio.open_connection(sock=near)


class _GatewayLoop(asyncio.SelectorEventLoop):
    """Notes the protocol of each port, and does not listen."""

    def __init__(self) -> None:
        super().__init__()
        self.protocols: dict[int, Callable[[], asyncio.Protocol]] = {}

    async def create_server(self, protocol_factory: Any, host: Any = None, port: Any = None, **_: Any) -> Any:
        self.protocols[port] = protocol_factory
        return SimpleNamespace(close=lambda: None, sockets=(), start_serving=partial(asyncio.sleep, 0))


class _CopiedFrame(zmq.Frame):
    """A frame that counts as sent at once. Without the copy, a thread of pyzmq would report that at some later time."""

    def __init__(self, body: bytes, **_: object) -> None:
        super().__init__(body, track=True, copy=True)


def _connect_in_process() -> None:
    replace(send_buffer, "zmq", SimpleNamespace(**{**vars(zmq), "Frame": _CopiedFrame}))
    context: zmq.Context[zmq.Socket[bytes]] = zmq.Context()
    replace(sockets, "context", lambda _keys=None: context)
    for name in ("bind", "connect"):
        call = getattr(zmq.Socket, name)
        replace(zmq.Socket, name, lambda self, address, call=call: call(self, address.replace("tcp:", "inproc:")))
    # A thread of libzmq would end the connections of a closed socket at some later time, so all stay open.
    closed: list[object] = []
    replace(zmq.Socket, "close", lambda self, *_, **__: closed.append(self))
    replace(zmq.Context, "term", lambda _: None)
    replace(Connections, "watch", lambda *_: None)
    connect = SocketLoop._connect

    def connect_without_handshake(self: SocketLoop, address: str) -> None:
        connect(self, address)
        self.router.connected(address, now_ms())

    replace(SocketLoop, "_connect", connect_without_handshake)
    # A poller returns a set of sockets. Their order must not depend on their addresses in memory.
    numbers = itertools.count()
    replace(zmq.Socket, "__hash__", lambda one: one.__dict__.setdefault("number", next(numbers)))


def _flush_in_caller() -> None:
    """A flusher still decides which calls go to its thread, but each ends before `submit` returns."""
    create = flusher.Flusher.__init__

    def create_without_thread(self: flusher.Flusher, *arguments: Any, **options: Any) -> None:
        create(self, *arguments, **options)
        jobs: SimpleQueue[object] = SimpleQueue()

        def put(job: object) -> None:
            jobs.put(job)
            jobs.put(None)
            self._run()

        replace(self, "_jobs", SimpleNamespace(put=put, get=jobs.get))

    replace(flusher.Flusher, "__init__", create_without_thread)
    unstarted = SimpleNamespace(start=lambda: None)
    replace(flusher, "threading", SimpleNamespace(Lock=threading.Lock, Thread=lambda **_: unstarted))


def _show_two_idle_cores() -> None:
    for name, text in _PROC_FILES.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(text)
    replace(os, "sched_getaffinity", lambda _: {0, 1})
    replace(node, "CpuMeter", lambda _: CpuMeter(lambda: 0.0, Path()))
