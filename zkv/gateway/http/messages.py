"""HTTP requests and responses as values."""

from collections.abc import AsyncGenerator, Mapping
from http import HTTPStatus
from typing import Final, NamedTuple
from urllib.parse import parse_qsl

import msgspec

from zkv.errors import InvalidRequest
from zkv.gateway.connections.incoming_values import Incoming

JSON: Final = "application/json"
NDJSON: Final = "application/x-ndjson"
EVENTS: Final = "text/event-stream"
STREAM_HEADERS: Final = {"Cache-Control": "no-store", "X-Accel-Buffering": "no"}  # proxies must not hold events back
_encoder: Final = msgspec.json.Encoder()
_REASONS: Final = {status.value: status.phrase for status in HTTPStatus}
_START: Final = {status: f"HTTP/1.1 {status} {phrase}\r\n" for status, phrase in _REASONS.items()}
_WITHOUT_BODY: Final = (204, 304)


class Request:
    """A parsed HTTP request. The names of its headers are in lower case."""

    __slots__ = (
        "body",
        "delayed_s",
        "headers",
        "host",
        "incoming",
        "is_http_10",
        "keep_alive",
        "method",
        "table",
        "target",
        "user",
    )

    def __init__(self, method: str, target: bytes, headers: dict[bytes, bytes], body: bytes = b"") -> None:
        self.method = method
        self.target = target
        self.headers = headers
        self.body = body
        self.incoming: Incoming | None = None  # a body above BODY_BYTES_MAX, in place of `body`
        self.keep_alive = True
        self.is_http_10 = False
        self.host = ""  # the address of the client
        self.table = ""  # the last one that its handler has used
        self.delayed_s = 0.0  # by the rate limit of its user
        self.user = ""  # if its password or token was right

    @property
    def path(self) -> bytes:
        """The path of the URL without the query, still with its percent escapes."""
        path = self.target.partition(b"?")[0]
        return path if path[:1] == b"/" else b"/" + path.partition(b"://")[2].partition(b"/")[2]

    def query(self) -> dict[str, str]:
        """The parameters after `?`. Raises InvalidRequest if one is repeated or is no UTF-8."""
        text = self.target.partition(b"?")[2]
        if not text:
            return {}
        try:
            pairs = parse_qsl(text.decode("ascii"), keep_blank_values=True, errors="strict")
        except UnicodeDecodeError as error:
            raise InvalidRequest("the query of the URL is not percent-encoded UTF-8") from error
        found = dict(pairs)
        if len(found) < len(pairs):
            raise InvalidRequest("the query of the URL has a parameter twice")
        return found

    def header(self, name: bytes) -> str:
        """Return the header with this lower-case name as text, or "" if the request lacks it."""
        return self.headers.get(name, b"").decode("latin-1")


class Response(NamedTuple):
    """An HTTP response, with its body either in `body` or in the parts that `stream` yields.

    `length` is the size of a streamed body, if it is known. `endless` marks a stream that only the client ends; a
    stopping gateway does not wait for it.
    """

    status: int
    body: bytes = b""
    content_type: str = JSON
    headers: Mapping[str, str] = {}
    stream: AsyncGenerator[bytes] | None = None
    endless: bool = False
    length: int | None = None


def encode(response: Response, *, date: str, connection: str, chunked: bool = False, is_head: bool = False) -> bytes:
    """Return the bytes of a response, without the parts of a stream. `connection` is the Connection header, or ""."""
    status, body, content_type, headers, stream, _, length = response
    lines = [_START[status], date]
    if status not in _WITHOUT_BODY:
        lines.append(f"Content-Type: {content_type}\r\n")
        if stream is None or length is not None:
            lines.append(f"Content-Length: {length or len(body)}\r\n")
        elif chunked:
            lines.append("Transfer-Encoding: chunked\r\n")
    for name, value in headers.items():
        if "\n" in value or "\r" in value:
            raise ValueError(f"the value of the header {name} has a line end")
        lines.append(f"{name}: {value}\r\n")
    lines.append(f"Connection: {connection}\r\n\r\n" if connection else "\r\n")
    head = "".join(lines).encode("latin-1")
    return head if is_head else head + body


def to_json(body: object) -> bytes:
    """Encode a value as JSON with a final newline, which suits output in a terminal."""
    return _encoder.encode(body) + b"\n"
