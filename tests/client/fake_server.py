"""The fake cluster of the core's tests behind real ZeroMQ sockets."""

import queue
import threading
import time
from collections.abc import Callable
from types import TracebackType

import zmq

import zkv
from tests.core.client.fake_shards import FakeShards
from zkv.core.client.shortcut import UNUSUAL
from zkv.core.protocol.load import Introduction
from zkv.core.shardmap.messages import MapDelta, MapVersion, Partitioner
from zkv.net import socket_io, sockets
from zkv.net.clock import now_ms
from zkv.testing.ports import ClaimedPorts
from zkv.wire import codec


def open_lane(client: zkv.Client, key: bytes | str, table: str = "default") -> None:
    """Read the key until a lane has served the read."""
    end_s = time.monotonic() + 20
    client.get(key, table=table)
    while client._io.lanes.call(zkv.requests.get(key, table=table), now_ms() + 5_000, now_ms()) is UNUSUAL:
        assert time.monotonic() < end_s, "no lane connects"
        client.get(key, table=table)


class FakeServer(FakeShards):
    """Three nodes, a coordinator and a publisher on ports of 127.0.0.1, served by one thread until `close`."""

    def __init__(self, *, partitioner: Partitioner = Partitioner.HASH, shards: int = 3) -> None:
        self._claimed = ClaimedPorts(5)
        coordinator, publisher, *nodes = [f"127.0.0.1:{port}" for port in self._claimed.ports]
        super().__init__(
            shards=shards,
            partitioner=partitioner,
            addresses=tuple(nodes),
            coordinator=coordinator,
            publisher=publisher,
        )
        self.frames = 0  # received
        self.introduced: set[str] = set()  # the addresses at which a client has introduced itself
        self._orders: queue.SimpleQueue[tuple[Callable[[], None], threading.Event]] = queue.SimpleQueue()
        self._context = sockets.context()
        self._routers = {address: sockets.router(self._context, address) for address in self.names}
        self._publisher = sockets.publisher(self._context, publisher)
        self._stopping = False
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    def run_in_thread(self, order: Callable[[], None]) -> None:
        """Run a function in the server's thread and wait for it."""
        done = threading.Event()
        self._orders.put((order, done))
        assert done.wait(10), "the server's thread does not respond"

    def stop_node(self, address: str) -> None:
        """Stop the process at this address."""

        def order() -> None:
            self.stopped.add(address)
            self._routers.pop(address).close(linger=0)

        self.run_in_thread(order)

    def restart_node(self, address: str) -> None:
        """Start the process at this address again."""

        def order() -> None:
            self.stopped.discard(address)
            self._routers[address] = sockets.router(self._context, address)

        self.run_in_thread(order)

    def broadcast(self, delta: MapDelta) -> None:
        self._publisher.send(codec.encode(delta))

    def close(self) -> None:
        """Stop serving."""
        self._stopping = True
        self._thread.join()
        self._claimed.release()

    def __enter__(self) -> "FakeServer":
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def _run(self) -> None:
        while not self._stopping:
            self._turn()
        for socket in (*self._routers.values(), self._publisher):
            socket.close(linger=0)
        self._context.term()

    def _turn(self) -> None:
        poller = zmq.Poller()
        for socket in (*self._routers.values(), self._publisher):
            poller.register(socket, zmq.POLLIN)
        ready = dict(poller.poll(10))
        while not self._orders.empty():
            order, done = self._orders.get()
            order()
            done.set()
        if self._publisher in ready and socket_io.receive_all(self._publisher):
            self._publisher.send(codec.encode(MapVersion(1, self.version)))
        for address, router in list(self._routers.items()):
            if router in ready:
                self._serve(address, router)

    def _serve(self, address: str, router: zmq.Socket[bytes]) -> None:
        decode = codec.decode_to_coordinator if address == self.coordinator else codec.decode_to_node
        for peer, body in socket_io.receive_all_from_router(router):
            request = decode(body)
            if isinstance(request, Introduction):
                self.introduced.add(address)
                continue
            self.frames += 1
            if address in self.silent:
                continue
            message = self.reply_to(address, request)
            if message is not None:
                socket_io.send_to_peer(router, peer, codec.encode(message))
