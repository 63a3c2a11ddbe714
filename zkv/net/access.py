"""Decides which keys may connect to the sockets of a process. libzmq asks by the ZAP protocol (ZeroMQ RFC 27).

Without an answer, no connection is established: `sockets` sets ZMQ_ZAP_ENFORCE_DOMAIN. The process answers in its own
event loop, so a connection waits at most for one turn.
"""

import time
from collections.abc import Callable, Container, Mapping, Sequence
from typing import Final

import zmq
from zmq.utils import z85

from zkv.core.log_lines import warning
from zkv.net import sockets
from zkv.net.keys import KeyClass
from zkv.net.poller import Poller
from zkv.wire.client_frames import admitted_frame

_ENDPOINT: Final = "inproc://zeromq.zap.01"
_VERSION: Final = b"1.0"
_REQUEST_FRAMES: Final = 7  # version, id, domain, address, routing id, mechanism, public key
_LOG_PAUSE_S: Final = 60.0
_HOSTS_MAX: Final = 10_000
_ADDRESS: Final = "Peer-Address"
_KEY_CLASS: Final = "User-Id"  # the name under which libzmq returns the fifth frame of the reply with each message


def answer_request(
    frames: Sequence[bytes], accepted: Mapping[str, KeyClass], *, accepts_plain: bool = False
) -> list[bytes]:
    """Return the frames of the reply to one ZAP request: 200 with the class of an accepted key, else 400.

    `accepted` has the class of each public key. With `accepts_plain`, connections without a key are accepted as well.
    """
    if len(frames) < 2:
        return [_VERSION, b"", b"400", b"invalid request", b"", b""]
    if accepts_plain and [frames[0], *frames[2:3], *frames[5:]] == [_VERSION, sockets.ZAP_DOMAIN, b"NULL"]:
        return [_VERSION, frames[1], b"200", b"OK", KeyClass.PLAIN.encode(), b""]
    is_valid = (
        len(frames) == _REQUEST_FRAMES
        and frames[0] == _VERSION
        and frames[2] == sockets.ZAP_DOMAIN
        and frames[5] == b"CURVE"
        and len(frames[6]) == 32
    )
    proved = accepted.get(z85.encode(frames[6]).decode()) if is_valid else None
    if proved is None:
        return [_VERSION, frames[1], b"400", b"unknown key", b"", b""]
    return [_VERSION, frames[1], b"200", b"OK", proved.encode(), b""]


def host_of_frame(frame: zmq.Frame) -> str:
    """Return the address of the host that has sent a frame, or "" if its connection was reset at once."""
    try:
        return str(frame.get(_ADDRESS))
    except zmq.ZMQError:
        return ""


def access_control(context: zmq.Context[zmq.Socket[bytes]], poller: Poller) -> "AccessControl | None":
    """Create the access control of a context, or return None if it has no keys. The caller must call `answer`."""
    keys = sockets.keys_of(context)
    return AccessControl(context, poller, keys.classes()) if keys is not None else None


class AccessControl:
    """Decides for all listening sockets of one context which keys may connect, and what each peer may send.

    `refused` counts the frames of clients with keys that `check` has refused. The owner sets `has_users` to a function
    that tells whether clients must log in.
    """

    def __init__(
        self, context: zmq.Context[zmq.Socket[bytes]], poller: Poller, accepted: Mapping[str, KeyClass]
    ) -> None:
        self.refused = 0
        self.has_users: Callable[[], bool] = lambda: False
        self._hosts: dict[bytes, str] = {}  # the host of each client, by routing id
        self._accepted = accepted
        self._context = context
        self._poller = poller
        self._log_at_s = 0.0
        self._socket = context.socket(zmq.REP)
        self._socket.setsockopt(zmq.LINGER, 0)
        self._socket.bind(_ENDPOINT)
        poller.add(self._socket)

    def answer(self, ready: Container[object]) -> list[str]:
        """Accept or refuse each connection that libzmq asks about, if the ZAP socket is in `ready`.

        Returns log lines about refusals: at most one a minute, so that refused clients cannot fill a disk.
        """
        socket = self._socket
        if socket not in ready:
            return []
        refused = ""
        while socket.poll(0):
            frames = socket.recv_multipart()
            reply = answer_request(frames, self._accepted, accepts_plain=self.accepts_plain())
            socket.send_multipart(reply)
            if reply[2] != b"200":
                refused = frames[3].decode(errors="replace") if len(frames) > 3 else "an unknown address"
        self._poller.sent(socket)
        if not refused or time.monotonic() < self._log_at_s:
            return []
        self._log_at_s = time.monotonic() + _LOG_PAUSE_S
        return [warning(f"refused a connection from {refused}: its key is not one of this cluster")]

    def check(self, peer: bytes, frame: zmq.Frame) -> bytes | None:
        """Return the body of a frame if its sender's key allows that message, and otherwise None.

        A sender without a key may send anything while the cluster moves to keys and has no users, and nothing
        afterwards. A request of a client that must log in is wrapped as `admitted_frame` describes. The host of a
        client with a key is recorded for `host_of`.
        """
        proved = frame.get(_KEY_CLASS)
        if proved == KeyClass.SERVER:
            return frame.bytes
        if proved == KeyClass.PLAIN:
            return frame.bytes if self.accepts_plain() else None
        body = admitted_frame(frame.bytes, must_log_in=proved != KeyClass.ADMIN)
        self.refused += body is None
        if peer not in self._hosts:
            if len(self._hosts) >= _HOSTS_MAX:
                self._hosts.clear()
            self._hosts[peer] = host_of_frame(frame)
        return body

    def accepts_plain(self) -> bool:
        """Whether clients without a key are served."""
        return sockets.key_step(self._context).accepts_plain and not self.has_users()

    def host_of(self, peer: bytes) -> str:
        """Return the host of the client with the routing id `peer`, as `check` has noted it, or ""."""
        return self._hosts.get(peer, "")

    def close(self) -> None:
        """Close the socket. The poller must be closed before."""
        self._socket.close(linger=0)
