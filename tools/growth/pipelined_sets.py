"""Writes many keys through the Redis gateway, by several connections with long pipelines."""

import socket
import time
from concurrent.futures import ThreadPoolExecutor
from math import inf
from urllib.parse import urlsplit

from zkv.testing import Cluster

_CONNECTIONS = 4
_PIPELINE = 1_000
_OK = b"+OK\r\n"


def set_keys(cluster: Cluster, numbers: range, value: bytes, expires_s: float = 0, until_s: float = inf) -> int:
    """Write the keys with these numbers, and return how many are written. A pipeline with an error is repeated.

    The keys expire at the time of day `expires_s`, unless that is 0. No pipeline begins after `until_s`.
    """
    words = [value, b"PXAT", b"%d" % (expires_s * 1_000)] if expires_s else [value]
    rest = b"".join(b"$%d\r\n%b\r\n" % (len(word), word) for word in words)
    command = b"*%d\r\n$3\r\nSET\r\n$18\r\nsession:%%010d\r\n" % (2 + len(words)) + rest
    address = "127.0.0.1", urlsplit(cluster.redis_url).port or 0

    def write(starts: range) -> int:
        written = 0
        with socket.create_connection(address, timeout=60) as connection, connection.makefile("rb") as replies:
            for some in (numbers[start : start + _PIPELINE] for start in starts):
                while time.time() < until_s:
                    connection.sendall(b"".join([command % number for number in some]))
                    if not (errors := {replies.readline() for _ in some} - {_OK}):
                        written += len(some)
                        break
                    print(f"a pipeline is repeated after {min(errors).decode().strip()}", flush=True)
        return written

    starts = range(0, len(numbers), _PIPELINE)
    with ThreadPoolExecutor(_CONNECTIONS) as pool:
        return sum(pool.map(write, [starts[first::_CONNECTIONS] for first in range(_CONNECTIONS)]))
