"""Invalid input for the sockets of a test cluster: TCP connections, and ZeroMQ peers with invalid frames."""

import contextlib
import random
import socket
from collections.abc import Callable, Iterator

import msgspec
import zmq

from tests.fuzz.random_values import RandomValues
from zkv import limits
from zkv.core.protocol import messages as m
from zkv.core.protocol.frames import PeerFrame, RequestFrame
from zkv.core.shard.commands import ReadGroup, ScanGroup, WriteGroup
from zkv.core.shardmap.messages import MapSnapshot
from zkv.ids import NodeId
from zkv.wire import codec

# Start of a ZMTP 3.0 connection (RFC 23): signature, version, mechanism, as-server, filler; then the READY command.
_GREETING = b"\xff" + bytes(8) + b"\x7f" + b"\x03\x00" + b"NULL".ljust(20, b"\0") + bytes(32)
_READY = b"\x04\x19\x05READY\x0bSocket-Type\x00\x00\x00\x06DEALER"

_LINGER_MS = 2_000  # time for sent messages to arrive

Input = Callable[[random.Random], bytes]

INPUTS: dict[str, Input] = {
    "random bytes": lambda rng: rng.randbytes(rng.choice((1, 10, 100, 5_000))),
    "one repeated byte": lambda rng: bytes([rng.randrange(256)]) * rng.randrange(1, 8_000),
    "another protocol": lambda rng: rng.choice((b"GET / HTTP/1.1\r\nHost: x\r\n\r\n", b"*1\r\n$4\r\nPING\r\n")),
    "half a greeting, then silence": lambda rng: _GREETING[: rng.randrange(1, 64)],
    "a greeting, then random bytes": lambda rng: _GREETING + rng.randbytes(500),
    "a greeting of an unknown mechanism": lambda rng: _GREETING[:12] + b"MAGIC".ljust(20, b"\0") + bytes(32),
    "a greeting of another version": lambda rng: _GREETING[:10] + rng.randbytes(2) + _GREETING[12:] + _READY,
    "header of a command of eight exabytes": lambda rng: _GREETING + b"\x06" + b"\x7f" + b"\xff" * 7,
    "a ready peer, then random bytes": lambda rng: _GREETING + _READY + rng.randbytes(2_000),
    "header of a frame of eight exabytes": lambda rng: _GREETING + _READY + b"\x02" + b"\x7f" + b"\xff" * 7,
    "start of the largest frame": lambda rng: (
        _GREETING + _READY + b"\x02" + limits.FRAME_BYTES_MAX.to_bytes(8, "big") + bytes(1_000)
    ),
    "a message without end": lambda rng: _GREETING + _READY + b"\x01\x01x" * 2_000,
}


@contextlib.contextmanager
def connections(address: str, rng: random.Random, count: int) -> Iterator[dict[str, int]]:
    """Open connections to HOST:PORT, each of which sends one of the INPUTS. They stay open in the `with` block.

    Yields how often each input was sent.
    """
    host, _, port = address.partition(":")
    sent: dict[str, int] = {}
    with contextlib.ExitStack() as open_connections:
        for number in range(count):
            name = list(INPUTS)[number % len(INPUTS)]
            connection = open_connections.enter_context(socket.create_connection((host, int(port)), timeout=5))
            with contextlib.suppress(ConnectionError):  # the server may close the connection early
                connection.sendall(INPUTS[name](rng))
            sent[name] = sent.get(name, 0) + 1
        yield sent


def random_frames(rng: random.Random, shard_map: MapSnapshot, count: int) -> Iterator[bytes]:
    """Yield client frames with the cluster's id and shards, and peer frames of another cluster. Most are mutated."""
    random_values = RandomValues(rng)
    previous = b""
    for _ in range(count):
        frame = codec.encode(_message(random_values, rng, shard_map))
        if rng.random() < 0.66:
            frame = random_values.mutated(frame, previous or frame)
        previous = frame
        yield frame


def _message(random_values: RandomValues, rng: random.Random, shard_map: MapSnapshot) -> object:
    match rng.randrange(6):
        case 0:
            peers = random_values.value(PeerFrame)
            assert isinstance(peers, PeerFrame)
            return msgspec.structs.replace(peers, cluster=shard_map.cluster ^ 1)
        case 1:
            return random_values.value(m.Hello | m.MapRequest | m.StatsRequest)
        case _:
            groups = []
            for _ in range(rng.randint(0, 3)):
                group = random_values.value(WriteGroup | ReadGroup | ScanGroup)
                assert isinstance(group, WriteGroup | ReadGroup | ScanGroup)
                info = rng.choice(shard_map.shards)
                groups.append(msgspec.structs.replace(group, shard=info.shard, range_version=info.range_version))
            return RequestFrame(shard_map.cluster, shard_map.version, tuple(groups), rng.random() < 0.5)


class Peer:
    """A ZeroMQ DEALER that reads nothing."""

    def __init__(self, address: str) -> None:
        self._context = zmq.Context()
        self._socket = self._context.socket(zmq.DEALER)
        self._socket.setsockopt(zmq.RCVHWM, 1)
        self._socket.setsockopt(zmq.SNDTIMEO, 10_000)
        self._socket.connect(f"tcp://{address}")

    def send(self, *frames: bytes) -> None:
        """Send one message. Raises zmq.Again if the receiver accepts nothing for ten seconds."""
        self._socket.send_multipart(frames)

    def __enter__(self) -> "Peer":
        return self

    def __exit__(self, *error: object) -> None:
        self._socket.close(linger=_LINGER_MS)
        self._context.term()


def invalid_messages() -> dict[str, list[bytes]]:
    """Return messages of several frames, or with too deep, too large or empty content."""
    before, _, _ = codec.encode(PeerFrame(123, NodeId("node2"), 1, (), protocol=4)).rpartition(b"\x90")
    return {
        "nothing": [b""],
        "nested arrays": [b"\x91" * 1_000_000],
        "nested maps": [b"\x81" * 1_000_000],
        "four billion items": [before + b"\xdd" + b"\xff" * 4],
        "three frames": [b"one", b"two", b"three"],
        "ten thousand frames": [b"x"] * 10_000,
        "a frame of the largest size": [b"\xc0" * limits.FRAME_BYTES_MAX],
        "a frame above the largest size": [b"\xc0" * (limits.FRAME_BYTES_MAX + 1)],
    }
