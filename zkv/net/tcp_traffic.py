"""Asks Linux whether bytes cross a TCP connection, because libzmq reports only whole messages."""

import socket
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
    """Return the state of the connection with this descriptor, or the defaults if the system does not report it."""
    if sys.platform == "linux":
        with suppress(OSError, struct.error), socket.fromfd(descriptor, socket.AF_INET, socket.SOCK_STREAM) as copy:
            info = copy.getsockopt(socket.IPPROTO_TCP, _TCP_INFO, _FIELDS.size)
            timeouts, unacknowledged, received_ms, acknowledged_ms, unsent = _FIELDS.unpack(info)
            # The host of a paused process acknowledges too, so that counts only while the link holds bytes back.
            quiet_ms = min(received_ms, acknowledged_ms) if unacknowledged and unsent else received_ms
            return Traffic(quiet_ms, timeouts >= _STUCK_TIMEOUTS)
    return Traffic()
