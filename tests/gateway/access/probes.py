"""One request of each protocol, to find out what a user may do at a gateway."""

import socket
import subprocess
import sys
from base64 import b64encode
from contextlib import suppress
from http.client import HTTPConnection
from typing import Self

import hiredis
import pymongo
from pymongo.errors import OperationFailure

from zkv.testing import Cluster


class RedisConnection:
    """One connection to the Redis protocol. Use it as a context manager."""

    def __init__(self, port: int) -> None:
        self._socket = socket.create_connection(("127.0.0.1", port))
        self._reader = hiredis.Reader()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self._socket.close()

    def __call__(self, *words: str) -> object:
        """Send a command, and return the reply; None: the gateway has closed the connection."""
        with suppress(ConnectionError):
            self._socket.sendall(" ".join(words).encode() + b"\r\n")
            while (reply := self._reader.gets()) is False:
                if not (data := self._socket.recv(65_536)):
                    return None
                self._reader.feed(data)
            return reply if isinstance(reply, bytes) else str(reply)
        return None


def status_of(port: int, user: str = "") -> int:
    """The status of a read of a missing entry."""
    headers = {"Authorization": "Basic " + b64encode(f"{user}:{user}".encode()).decode()} if user else {}
    connection = HTTPConnection("127.0.0.1", port, timeout=60)
    connection.request("GET", "/v1/tables/default/keys/missing", headers=headers)
    status = connection.getresponse().status
    connection.close()
    return status


def documents_of(port: int, user: str = "") -> int:
    """The number of documents of an empty collection; the code of the error if it is refused."""
    options = {"username": user, "password": user} if user else {}
    with pymongo.MongoClient[dict[str, object]]("127.0.0.1", port, **options) as client:  # type: ignore[arg-type]
        try:
            return client.shop.people.count_documents({})
        except OperationFailure as error:
            return error.code or -1


def command(cluster: Cluster, *words: str, password: str = "") -> None:
    """Run a command as an administrator."""
    options = ["--address", cluster.address, "--keys", str(cluster.keys)]
    subprocess.run([sys.executable, "-m", "zkv", *words, *options], input=password, text=True, check=True)
