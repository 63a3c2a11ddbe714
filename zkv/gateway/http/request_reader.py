"""Reads the requests of one connection from its bytes, within limits."""

from collections import deque
from typing import Final

import httptools

from zkv.gateway.connections.incoming_values import Incoming
from zkv.gateway.http import limits
from zkv.gateway.http.messages import Request
from zkv.limits import LARGE_VALUE_BYTES_MAX

_LENGTH_DIGITS_MAX: Final = 18
_REQUEST_BYTES: Final = 512  # the memory of a request beside its content
_HEADER_BYTES: Final = 128  # the memory of a header beside its content


class Refused(Exception):
    """The gateway does not accept these bytes. `status` is that of the response, after which the connection ends."""

    def __init__(self, status: int, what: str) -> None:
        super().__init__(what)
        self.status = status
        self.what = what


class RequestReader:
    """Parses the bytes of one connection into requests, and refuses those that exceed a limit.

    Call `feed` with the bytes that arrive, and take each request with its size in memory from `requests`. `headers` and
    `body_bytes` describe the next request, which is still incomplete.

    A request with a body above BODY_BYTES_MAX is handed out before the end of its body. The rest of that body then
    streams through `incoming`.
    """

    def __init__(self) -> None:
        self.requests: deque[tuple[Request, int]] = deque()
        self.held_bytes = 0  # of the complete requests; the caller subtracts those that it has answered
        self.headers: dict[bytes, bytes] = {}
        self.body_bytes = 0
        self.incoming: Incoming | None = None
        self.wants_continue = False  # the client waits for `100 Continue` before it sends the body
        self.is_ended = False  # the last request ends the connection, so further bytes are ignored
        self.is_between_requests = True
        self.is_in_head = False
        self._head_bytes = 0  # of the URL and of the fields that are complete
        # input since the parser last reported the start of a request, the end of a head, or body bytes
        self._silent_bytes = 0
        self._body: bytes | bytearray = b""
        self._keeps_alive = True  # of the last request
        # the head to parse again without `Upgrade`, because that header makes the parser skip the body
        self._head_again = b""
        self._parser = httptools.HttpRequestParser(self)

    @property
    def unfinished_bytes(self) -> int:
        """The memory of the request that is being received, if there is one."""
        if self.incoming is not None:
            return self.incoming.unread_bytes + self._silent_bytes
        return self.body_bytes + max(self._head_bytes, self._silent_bytes) + _HEADER_BYTES * len(self.headers)

    def feed(self, data: bytes) -> None:
        """Parse the next bytes, fewer than HEAD_BYTES_MAX, and append new requests to `requests`.

        Raises Refused for input that is invalid or exceeds a limit.
        """
        self._silent_bytes += len(data)
        while data and not self.is_ended:
            data = self._parse(data)
        if self._silent_bytes > limits.HEAD_BYTES_MAX and not self.is_ended:  # the parser keeps an unfinished field
            self._refuse_head()

    def clear(self) -> None:
        """Forget the requests that were not taken, and the unfinished one. Further bytes are ignored."""
        self.held_bytes -= sum([size for _, size in self.requests])
        self.requests.clear()
        self.headers, self._body, self.body_bytes = {}, b"", 0
        if self.incoming is not None:
            self.incoming.end(is_complete=False)
        self.incoming = None
        self.is_ended = self.is_between_requests = True
        self.wants_continue = False

    def _parse(self, data: bytes) -> bytes:
        """Give the bytes to the parser, and return those that must be parsed again after an ignored Upgrade."""
        try:
            self._parser.feed_data(data)
        except httptools.HttpParserUpgrade as upgrade:  # the offer of another protocol is ignored
            head, self._head_again = self._head_again, b""
            self._parser = httptools.HttpRequestParser(self)
            return head + data[upgrade.args[0] :]
        except httptools.HttpParserError as error:
            if self.is_ended:  # there are bytes after the last request
                return b""
            if isinstance(error, httptools.HttpParserCallbackError):
                raise error.__context__ or error from None
            raise Refused(400, f"this is not a valid HTTP/1.1 request: {error}") from None
        return b""

    def _refuse_head(self) -> None:
        raise Refused(431, f"the URL, headers and trailers have more than {limits.HEAD_BYTES_MAX} bytes")

    def _head_without_upgrade(self) -> bytes:
        method, version = self._parser.get_method(), self._parser.get_http_version().encode()
        fields = [b"%b:%b\r\n" % field for field in self.headers.items() if field[0] != b"upgrade"]
        return b"%b %b HTTP/%b\r\n%b\r\n" % (method, self._target, version, b"".join(fields))

    # Called by the parser -------------------------------------------------------------------------------------------

    def on_message_begin(self) -> None:
        """Reset the state for a new request, whose first byte has arrived. If `is_ended` is set, raise Refused."""
        if self.is_ended:
            raise Refused(400, "there are bytes after the last request")  # stops the parser, and is not sent
        self.is_between_requests = False
        self.is_in_head = True
        self._head_bytes = self._silent_bytes = 0
        self._target = b""

    def on_url(self, part: bytes) -> None:
        """Append a piece of the URL to the target of the request that is being read."""
        self._target += part
        self._head_bytes += len(part)

    def on_header(self, name: bytes, value: bytes) -> None:
        """Store a header. Repeated headers are joined by commas. A trailer is dropped, so it cannot act as a header."""
        self._head_bytes += len(name) + len(value) + 4
        if self._head_bytes > limits.HEAD_BYTES_MAX:
            self._refuse_head()
        if not self.is_in_head:
            return
        name = name.lower()
        before = self.headers.get(name)
        if before is not None and name == b"host":
            raise Refused(400, "the request has two headers `Host`")
        self.headers[name] = value if before is None else before + b", " + value

    def on_headers_complete(self) -> None:
        """Raise Refused if Host is missing, or if the body's length, its coding or Expect is not acceptable.

        Otherwise set `wants_continue`. A request whose Content-Length is above BODY_BYTES_MAX is handed out now, before
        its body.
        """
        self.is_in_head, self._silent_bytes = False, 0
        headers, parser = self.headers, self._parser
        if b"host" not in headers:
            if self._head_bytes > limits.HEAD_BYTES_MAX:
                self._refuse_head()
            if parser.get_http_version() != "1.0":
                raise Refused(400, "the request has no header `Host`")
        elif len(headers) == 1:
            return
        length = headers.get(b"content-length", b"0")
        most = self._body_bytes_max()
        if len(length) > _LENGTH_DIGITS_MAX or int(length) > most:
            raise Refused(413, f"the body has {length[:40].decode()} bytes; the maximum is {most}")
        coding = headers.get(b"transfer-encoding")
        if coding is not None and coding.strip().lower() != b"chunked":
            raise Refused(501, "the only Transfer-Encoding that the gateway decodes is `chunked`")
        if parser.should_upgrade() and (int(length) or coding is not None):
            if parser.get_method() == b"CONNECT":
                raise Refused(400, "CONNECT cannot have a body")
            self._head_again = self._head_without_upgrade()
        expected = headers.get(b"expect")
        if expected is not None and expected.strip().lower() != b"100-continue":
            raise Refused(417, "the only expectation that can be met is `100-continue`")
        self.wants_continue = expected is not None and parser.get_http_version() != "1.0"
        if int(length) > limits.BODY_BYTES_MAX and not self._head_again:
            self._pass_body_on()

    def _body_bytes_max(self) -> int:
        if self._parser.get_method() == b"PUT":
            return LARGE_VALUE_BYTES_MAX
        is_transaction = self._target.partition(b"?")[0].endswith(b"/v1/transactions")
        return limits.TRANSACTION_BODY_BYTES_MAX if is_transaction else limits.BODY_BYTES_MAX

    def _pass_body_on(self) -> None:
        """Hand the request to its handler before the end of its body."""
        self.incoming = Incoming()
        self.incoming.add(bytes(self._body))
        self._body, self.body_bytes = b"", 0
        self._add_request(self.headers).incoming = self.incoming
        self.headers = {}

    def on_body(self, part: bytes) -> None:
        """Append a piece of the body, or pass it to `incoming` if the body is streamed.

        Above BODY_BYTES_MAX, a PUT or a transaction switches to streaming, and any other request raises Refused.
        """
        self.wants_continue, self._silent_bytes = False, 0
        if self.incoming is None and self.body_bytes + len(part) > limits.BODY_BYTES_MAX:  # it is in chunks
            if self._body_bytes_max() == limits.BODY_BYTES_MAX:
                raise Refused(413, f"the body has more than {limits.BODY_BYTES_MAX} bytes")
            self._pass_body_on()
        if self.incoming is not None:
            self.incoming.add(part)
            return
        self.body_bytes += len(part)
        if not self._body:
            self._body = part
        elif isinstance(self._body, bytearray):
            self._body += part
        else:
            self._body = bytearray(self._body + part)

    def on_message_complete(self) -> None:
        """Queue the finished request in `requests`, or end its streamed body, and prepare for the next request."""
        headers, self.headers = self.headers, {}
        if self._head_again:
            return
        if self.incoming is None:
            self._add_request(headers)
        else:
            self.incoming.end(is_complete=True)
            self.incoming = None
        self._body, self.body_bytes = b"", 0
        self.wants_continue = False
        self.is_ended = not self._keeps_alive
        self.is_between_requests = True

    def _add_request(self, headers: dict[bytes, bytes]) -> Request:
        parser = self._parser
        request = Request(parser.get_method().decode("latin-1"), self._target, headers, bytes(self._body))
        request.is_http_10 = parser.get_http_version() == "1.0"
        request.keep_alive = parser.should_keep_alive()
        if request.is_http_10 and b"transfer-encoding" in headers:  # a proxy of that version sees other requests
            request.keep_alive = False
        size = _REQUEST_BYTES + self._head_bytes + _HEADER_BYTES * len(headers) + self.body_bytes
        self._keeps_alive = request.keep_alive
        self.held_bytes += size
        self.requests.append((request, size))
        return request
