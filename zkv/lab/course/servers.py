"""Sends HTTP requests to a student's servers, and explains each reply that cannot be used.

It connects only to the given ports of 127.0.0.1, and uses no proxy.
"""

import re
import socket
import threading
import time
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException
from typing import Final, NamedTuple

import msgspec

_REPLY_BYTES_MAX: Final = 1 << 20
_REDIRECTS_MAX: Final = 5
_QUOTED_CHARACTERS: Final = 120
_LOCAL_URL: Final = re.compile(r"(?:http://(?:localhost|127\.0\.0\.1):([0-9]{1,5}))?(/(?!/)[!-~]*)")
_SEE_LOG: Final = "Read the log in that server's terminal."
_ADVICE_BY_STATUS: Final = {
    404: "The server lacks this route. Check its path, and that this port runs the right program.",
    405: "The route does not accept this method. Check its `methods`.",
    500: f"The route raised an exception, or is still a TODO that returns nothing. {_SEE_LOG}",
}


class StepFailed(Exception):
    """A server did not do what a step expects. `seen` says what happened, and `advice` gives the likely cause."""

    def __init__(self, seen: str, advice: str) -> None:
        super().__init__(seen)
        self.seen = seen
        self.advice = advice


class Reply(NamedTuple):
    """The reply of a server. `request` describes the request for messages."""

    request: str
    status: int
    location: str
    body: bytes

    def parse[T](self, form: type[T], status: int = 200) -> T:
        """Return the JSON body. Raises StepFailed unless the reply has this form and status."""
        text = self.body.decode(errors="replace").strip()
        quoted = "an HTML page" if text.startswith("<") else repr(text[:_QUOTED_CHARACTERS])
        seen = f"{self.request} answered {self.status} with {quoted}"
        try:
            found = msgspec.json.decode(text)
        except msgspec.DecodeError, RecursionError:
            advice = "Return a JSON object, and check that no other program uses this port."
            raise StepFailed(f"{seen}, not JSON.", _ADVICE_BY_STATUS.get(self.status, advice)) from None
        if self.status != status:
            raise StepFailed(f"{seen}.", f"This request must get the status {status}. {_SEE_LOG}")
        try:
            return msgspec.convert(found, form, str_keys=True)
        except msgspec.ValidationError as error:
            raise StepFailed(f"{seen}.", f"{error}. docs/start/course-code.md has the form of each route.") from None


class Servers:
    """The servers at these ports. Each method raises StepFailed if it gets no usable reply."""

    def __init__(self, ports: list[int], timeout_s: float) -> None:
        self._ports = ports
        self._timeout_s = timeout_s

    def get(self, port: int, path: str) -> Reply:
        """Return the reply to a GET, which can have an error status."""
        return self._follow(port, path, None)

    def post(self, port: int, path: str, **fields: object) -> None:
        """Send the fields as JSON, and expect the status 200 with a JSON object."""
        self._follow(port, path, msgspec.json.encode(fields)).parse(dict)

    def _follow(self, port: int, path: str, body: bytes | None) -> Reply:
        for _ in range(_REDIRECTS_MAX):
            reply = self._send(port, path, body)
            if reply.status not in (301, 302, 303, 307, 308):
                return reply
            target = _LOCAL_URL.fullmatch(reply.location)
            if target is None or int(target[1] or port) not in self._ports:
                raise StepFailed(
                    f"{reply.request} redirects to {reply.location[:_QUOTED_CHARACTERS]!r}, which was not followed.",
                    f"Redirect only to http://localhost:PORT, with one of the ports {self._ports}.",
                )
            if body is not None and reply.status not in (307, 308):
                raise StepFailed(
                    f"{reply.request} redirects with the status {reply.status}.",
                    "Clients then send a GET without the body. Use the status 307.",
                )
            port, path = int(target[1] or port), target[2]
        raise StepFailed(
            f"{reply.request} still redirects after {_REDIRECTS_MAX} requests.",
            "The nodes disagree on the owner of the key. They need the same, current map.",
        )

    def _send(self, port: int, path: str, body: bytes | None) -> Reply:
        assert port in self._ports
        method = "GET" if body is None else "POST"
        request = f"{method} {path} {body.decode() + ' ' if body else ''}at port {port}"
        try:
            reply = Reply(request, *_exchange(port, method, path, body, self._timeout_s))
        except ConnectionRefusedError:
            raise StepFailed(
                f"No server is running at 127.0.0.1:{port}.",
                "Start it, or name your ports with --nodes and --coordinator.",
            ) from None
        except TimeoutError:
            raise StepFailed(
                f"{request} got no complete reply within {self._timeout_s:g} s.",
                "A server may hold its lock while it calls one that calls back, or nodes may forward in a circle. "
                "If the server is only slow, raise --timeout.",
            ) from None
        except (OSError, HTTPException, ValueError) as error:
            raise StepFailed(
                f"{request} got no valid HTTP reply ({type(error).__name__}).",
                f"The server crashed, or another program uses this port. {_SEE_LOG}",
            ) from None
        if len(reply.body) > _REPLY_BYTES_MAX:
            raise StepFailed(f"{request} answered more than {_REPLY_BYTES_MAX:,} bytes.", "Return fewer fields.")
        return reply


def _exchange(port: int, method: str, path: str, body: bytes | None, timeout_s: float) -> tuple[int, str, bytes]:
    """Return the status, `Location` and body of the reply. The time limit also ends a reply that keeps arriving."""
    deadline_s = time.monotonic() + timeout_s
    with closing(HTTPConnection("127.0.0.1", port, timeout=timeout_s)) as connection:
        connection.request(method, path, body, {"Content-Type": "application/json"} if body else {})
        timer = threading.Timer(timeout_s, _shut_down, [connection.sock])
        timer.start()
        try:
            with connection.getresponse() as response:
                return response.status, response.getheader("Location", ""), response.read(_REPLY_BYTES_MAX + 1)
        finally:
            timer.cancel()
            if time.monotonic() >= deadline_s:
                raise TimeoutError


def _shut_down(connection: socket.socket) -> None:
    with suppress(OSError):  # the reply has just ended
        connection.shutdown(socket.SHUT_RDWR)
