"""Asks Linux whether bytes cross a TCP connection, because libzmq reports only whole messages."""

import os
import socket
import stat
import struct
import sys
from contextlib import suppress
from typing import Final

from zkv.core.client.liveness import Traffic

_TCP_INFO: Final = 11
# Of struct tcp_info: retransmits, unacked, last_data_recv, last_ack_recv and notsent_bytes.
_FIELDS: Final = struct.Struct("=2xB21xI24xII84xI")
_STUCK_TIMEOUTS: Final = 2  # retransmission timeouts in a row


def traffic_of(descriptor: int) -> Traffic:
    """Return the state of the connection with this descriptor, or the defaults if the system does not report it.

    libzmq may just have closed the descriptor, so it can belong to any file or socket, which must not change.
    """
    if sys.platform == "linux":
        with suppress(OSError, struct.error):
            if not stat.S_ISSOCK(os.fstat(descriptor).st_mode):
                return Traffic()
            # With SOCK_NONBLOCK, Python does not set the mode of the descriptor.
            with socket.fromfd(descriptor, socket.AF_INET, socket.SOCK_STREAM | socket.SOCK_NONBLOCK) as copy:
                info = copy.getsockopt(socket.IPPROTO_TCP, _TCP_INFO, _FIELDS.size)
            timeouts, unacknowledged, received_ms, acknowledged_ms, unsent = _FIELDS.unpack(info)
            # The host of a paused process acknowledges too, so that counts only while the link holds bytes back.
            quiet_ms = min(received_ms, acknowledged_ms) if unacknowledged and unsent else received_ms
            return Traffic(quiet_ms, timeouts >= _STUCK_TIMEOUTS)
    return Traffic()
