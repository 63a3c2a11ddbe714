"""Checks whether ports of this machine are free."""

import socket

from zkv.errors import StartError


def is_free(port: int, host: str = "127.0.0.1") -> bool:
    """Whether a server could listen on the port now."""
    with socket.socket() as probe:
        # As libzmq does: a port is free although its last connections are in TIME_WAIT.
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((host, port))
            probe.listen(1)
        except OSError:
            return False
    return True


def check_ports(ports: list[int], host: str) -> None:
    """Raise StartError if one of the ports is in use."""
    used = [str(port) for port in sorted(ports) if not is_free(port, host)]
    if used:
        what = f"port {used[0]} is" if len(used) == 1 else f"ports {', '.join(used)} are"
        raise StartError(f"{what} already in use on {host}", advice="free the ports, or choose another --port")
