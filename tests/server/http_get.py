"""Reads a page from the HTTP port of a process."""

from contextlib import closing, suppress
from http.client import HTTPConnection


def get(port: int, path: str, host: str = "127.0.0.1") -> tuple[int, str]:
    """The status and the text of a response; (0, "") without a connection."""
    with closing(HTTPConnection(host, port, timeout=10)) as connection, suppress(ConnectionError):
        connection.request("GET", path)
        response = connection.getresponse()
        return response.status, response.read().decode().strip()
    return 0, ""
