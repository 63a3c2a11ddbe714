"""Sends a request to the HTTP port of a gateway."""

from http.client import HTTPConnection


def ask(address: str, method: str, path: str, body: str = "", **headers: str) -> tuple[int, str]:
    """Send a request. Returns status and body."""
    connection = HTTPConnection(address, timeout=60)
    try:
        connection.request(method, path, body, {name.replace("_", "-"): value for name, value in headers.items()})
        response = connection.getresponse()
        return response.status, response.read().decode()
    finally:
        connection.close()
