"""A descriptor that libzmq has closed can belong to a file or socket of the program by the time it is read."""

import os
import socket
from pathlib import Path

from zkv.core.client.liveness import Traffic
from zkv.net.tcp_traffic import traffic_of


def test_descriptor_of_a_file_leaves_no_copy(tmp_path: Path) -> None:
    with (tmp_path / "file").open("w") as file:
        before = len([*Path("/dev/fd").iterdir()])
        assert traffic_of(file.fileno()) == Traffic()
        assert len([*Path("/dev/fd").iterdir()]) <= before


def test_blocking_socket_stays_blocking() -> None:
    with socket.socket() as blocking:
        socket.setdefaulttimeout(1)
        try:
            traffic_of(blocking.fileno())
        finally:
            socket.setdefaulttimeout(None)
        assert os.get_blocking(blocking.fileno())
