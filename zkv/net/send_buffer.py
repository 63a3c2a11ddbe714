"""Bounds the unread replies to each client in bytes (rule 17). The limits of ZeroMQ count messages of any size.

ZeroMQ reports when a tracked message was passed to the kernel. Messages leave in order, so one tracked message also
covers all earlier ones. One message in SEND_BUFFER_TRACKED_BYTES is tracked, which costs almost nothing for a client
that reads quickly.
"""

from collections import deque

import zmq

from zkv import limits
from zkv.net import socket_io

_SWEEP_MS = 1_000
_CLIENT_BYTES_MAX = limits.SEND_BUFFER_BYTES_PER_CLIENT_MAX


class SendBuffer:
    """The unsent bytes for one receiver.

    Invariant: `bytes` is at least what ZeroMQ holds of the frames passed to `sent`.
    """

    __slots__ = ("_tracked", "_untracked_bytes", "bytes", "bytes_max", "touched")

    def __init__(self, bytes_max: int) -> None:
        self.bytes_max = bytes_max
        self.bytes = limits.SEND_BUFFER_TRACKED_BYTES  # for messages that may wait from before this buffer was created
        self.touched = True  # used since the last sweep
        self._untracked_bytes = self.bytes  # sent since the last tracked message; so the first one is tracked
        self._tracked: deque[tuple[zmq.MessageTracker, int]] = deque()

    def has_unsent(self) -> bool:
        """Subtract the messages that have left from `bytes`, and return whether a tracked message is still unsent."""
        tracked = self._tracked
        while tracked and tracked[0][0].done:
            self.bytes -= tracked.popleft()[1]
        return bool(tracked)

    def admits(self, size: int) -> bool:
        """Whether a message of this size may be sent. If no tracked message is unsent, any size may."""
        return not self._tracked or not self.has_unsent() or self.bytes + size <= self.bytes_max

    def take_untracked(self, size: int) -> bool:
        """Count a small message that needs no check and no tracking, and return True.

        After False nothing is counted, and the caller uses `admits`, `frame` and `sent`.
        """
        untracked_bytes = self._untracked_bytes + size
        if self._tracked or untracked_bytes >= limits.SEND_BUFFER_TRACKED_BYTES:
            return False
        self.touched, self._untracked_bytes = True, untracked_bytes
        self.bytes += size
        return True

    def send(self, dealer: zmq.Socket[bytes], body: bytes) -> bool:
        """Send `body` on `dealer` without waiting. Returns False if this buffer is full or ZeroMQ does not queue it."""
        if self.take_untracked(len(body)):
            return socket_io.send_nowait(dealer, body)
        if not self.admits(len(body)) or not socket_io.send_nowait(dealer, frame := self.frame(body)):
            return False
        self.sent(frame)
        return True

    def frame(self, body: bytes) -> bytes | zmq.Frame:
        """Return what to send for `body`: the bytes themselves, or a Frame for which ZeroMQ reports when it has left.

        It is a Frame if the bytes since the last tracked message, with `body`, reach SEND_BUFFER_TRACKED_BYTES.
        """
        if self._untracked_bytes + len(body) < limits.SEND_BUFFER_TRACKED_BYTES:
            return body
        return zmq.Frame(body, track=True, copy=False, copy_threshold=0)

    def sent(self, frame: bytes | zmq.Frame) -> None:
        """Count a frame that was passed to ZeroMQ."""
        size = len(frame)
        self.touched = True
        self.bytes += size
        self._untracked_bytes += size
        if isinstance(frame, zmq.Frame):
            assert isinstance(frame.tracker, zmq.MessageTracker)
            self._tracked.append((frame.tracker, self._untracked_bytes))
            self._untracked_bytes = 0


class ClientSendBuffers:
    """The send buffers of all clients of one ROUTER, bounded for each client and in total.

    A reply that does not fit is dropped and counted; the client retries. `slow_clients` contains the clients that use
    at least half of their limit. Requests of those clients should wait until they have read.
    """

    def __init__(self, socket: zmq.Socket[bytes]) -> None:
        self.dropped = 0
        self.bytes = 0
        self.slow_clients: set[bytes] = set()
        self._socket = socket
        self._buffers: dict[bytes, SendBuffer] = {}
        self._sweep_at_ms = 0

    def send(self, receiver: bytes, body: bytes) -> None:
        """Send a reply to one client. If its buffer is full or it is gone, drop the reply and count it."""
        buffer = self._buffers.get(receiver)
        if buffer is None:
            buffer = self._buffers[receiver] = SendBuffer(_CLIENT_BYTES_MAX)
            self.bytes += buffer.bytes
        if buffer.take_untracked(size := len(body)):
            self.bytes += size
            if not socket_io.send_to_peer(self._socket, receiver, body):
                self.dropped += 1
            return
        buffer.bytes_max = (
            _CLIENT_BYTES_MAX if self.bytes < limits.SEND_BUFFER_BYTES_MAX else limits.SEND_BUFFER_BYTES_MIN
        )
        before = buffer.bytes
        if buffer.admits(size) and socket_io.send_to_peer(self._socket, receiver, frame := buffer.frame(body)):
            buffer.sent(frame)
            if buffer.bytes > _CLIENT_BYTES_MAX // 2:
                self.slow_clients.add(receiver)
        else:
            self.dropped += 1
        self.bytes += buffer.bytes - before

    def maintain(self, now_ms: int) -> None:
        """Recount the unsent bytes of the slow clients. Once a second, recount all, and remove the idle buffers.

        The owner calls this between turns.
        """
        for receiver in list(self.slow_clients):
            self._update(receiver)
        if now_ms < self._sweep_at_ms:
            return
        self._sweep_at_ms = now_ms + _SWEEP_MS
        for receiver, buffer in list(self._buffers.items()):
            if not self._update(receiver) and not buffer.touched:
                self.bytes -= buffer.bytes
                del self._buffers[receiver]
            buffer.touched = False

    def _update(self, receiver: bytes) -> bool:
        """Recount one client's unsent bytes, and return whether a tracked message is still unsent.

        The client leaves `slow_clients` if it uses at most half of its limit.
        """
        buffer = self._buffers[receiver]
        before, waits = buffer.bytes, buffer.has_unsent()
        self.bytes += buffer.bytes - before
        if buffer.bytes <= _CLIENT_BYTES_MAX // 2:
            self.slow_clients.discard(receiver)
        return waits
