"""A bucket in memory behind the protocol of S3, on loopback. It accepts each name, and can leave out replies."""

import threading
from collections.abc import Callable, Iterator
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, quote_plus, unquote, urlsplit
from xml.sax.saxutils import escape

import pytest

from tests.backup.seaweedfs import configure

URL = "s3://bucket/zkv/"
_PAGE_NAMES = 2
Reply = tuple[int, bytes, dict[str, str]]


class MockS3(ThreadingHTTPServer):
    """`requests`: the operation and the name of each. One for which `is_lost` holds takes effect, without a reply."""

    def __init__(self, address: tuple[str, int] = ("127.0.0.1", 0)) -> None:
        super().__init__(address, _Handler)
        self.objects: dict[str, bytes] = {}
        self.metadata: dict[str, dict[str, str]] = {}
        self.uploads: dict[str, tuple[dict[str, str], dict[int, bytes]]] = {}
        self.refused: dict[str, str] = {}  # the error code with which each read of an object fails
        self.requests: list[tuple[str, str]] = []
        self.is_lost: Callable[[str, str], bool] = lambda operation, name: False
        self.has_lost, self.closing = threading.Event(), threading.Event()

    def count(self, operation: str) -> int:
        return [seen for seen, _ in self.requests].count(operation)

    def lose_first(self, lost: str) -> None:
        self.is_lost = lambda operation, name: operation == lost and not self.has_lost.is_set()

    def listing(self, query: dict[str, str]) -> Reply:
        prefix, is_encoded = query.get("prefix", ""), "encoding-type" in query
        assert query["delimiter"] == "/"
        rests = [name.removeprefix(prefix) for name in list(self.objects) if name.startswith(prefix)]
        children = sorted({"".join(rest.partition("/")[:2]) for rest in rests})
        start = int(query.get("continuation-token", "=0").partition("=")[2])
        parts = ["<EncodingType>url</EncodingType>"] if is_encoded else []
        for child in children[start : start + _PAGE_NAMES]:
            name = quote_plus(prefix + child, "/") if is_encoded else escape(prefix + child, {"\1": "&#x1;"})
            more = f"<Size>{len(self.objects.get(prefix + child, b''))}</Size><LastModified>2026-01-01T00:00:00.000Z"
            file = f"<Contents><Key>{name}</Key>{more}</LastModified></Contents>"
            parts.append(f"<CommonPrefixes><Prefix>{name}</Prefix></CommonPrefixes>" if "/" in child else file)
        if start + _PAGE_NAMES < len(children):
            parts.append(f"<NextContinuationToken>a+/={start + _PAGE_NAMES}</NextContinuationToken>")
        space = "http://s3.amazonaws.com/doc/2006-03-01/"
        return 200, f'<ListBucketResult xmlns="{space}">{"".join(parts)}</ListBucketResult>'.encode(), {}


class _Handler(BaseHTTPRequestHandler):
    server: MockS3

    def serve(self) -> None:
        url = urlsplit(self.path)
        self.name, self.query = unquote(url.path).removeprefix("/bucket/"), dict(parse_qsl(url.query, True))
        self.body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        by_query = {"list-type": "list", "uploads": "begin", "partNumber": "part", "uploadId": "complete"}
        by_query["delete"] = "delete"
        operation = next((found for key, found in by_query.items() if key in self.query), self.command.lower())
        operation = "abort" if self.command == "DELETE" else operation
        self.server.requests.append((operation, self.name))
        status, body, headers = getattr(self, f"on_{operation}")()
        if self.server.is_lost(operation, self.name):
            self.server.has_lost.set()
            self.server.closing.wait()
            return
        with suppress(ConnectionError):
            self.send_response(status)
            for name, text in {"ETag": '"1"', "Content-Length": str(len(body)), **headers}.items():
                self.send_header(name, text)
            self.end_headers()
            self.wfile.write(b"" if operation == "head" else body)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = serve

    def on_list(self) -> Reply:
        return self.server.listing(self.query)

    def on_put(self) -> Reply:
        self.server.objects[self.name], self.server.metadata[self.name] = self.body, {}
        return 200, b"", {}

    def on_head(self) -> Reply:
        if self.name not in self.server.objects:
            return 404, b"", {}
        modified = {"Last-Modified": "Thu, 01 Jan 2026 00:00:00 GMT"}
        return 200, self.server.objects[self.name], modified | self.server.metadata.get(self.name, {})

    def on_get(self) -> Reply:
        if code := self.server.refused.get(self.name):
            return 403, f"<Error><Code>{code}</Code><Message>No.</Message></Error>".encode(), {}
        _, data, headers = self.on_head()
        first, last = map(int, self.headers["Range"].removeprefix("bytes=").split("-"))
        return 206, data[first : last + 1], headers | {"Content-Range": f"bytes {first}-{last}/{len(data)}"}

    def on_delete(self) -> Reply:
        name = self.body.decode().partition("<Key>")[2].partition("</Key>")[0]
        self.server.objects.pop(name, None)
        return 200, f"<DeleteResult><Deleted><Key>{name}</Key></Deleted></DeleteResult>".encode(), {}

    def on_begin(self) -> Reply:
        number = str(len(self.server.requests))
        self.server.uploads[number] = ({key: text for key, text in self.headers.items() if "-meta-" in key}, {})
        return 200, f"<Result><UploadId>{number}</UploadId></Result>".encode(), {}

    def on_part(self) -> Reply:
        self.server.uploads[self.query["uploadId"]][1][int(self.query["partNumber"])] = self.body
        return 200, b"", {}

    def on_abort(self) -> Reply:
        self.server.uploads.pop(self.query["uploadId"], None)
        return 204, b"", {}

    def on_complete(self) -> Reply:
        if self.query["uploadId"] not in self.server.uploads:
            return 404, b"<Error><Code>NoSuchUpload</Code><Message>It has ended.</Message></Error>", {}
        self.server.metadata[self.name], parts = self.server.uploads.pop(self.query["uploadId"])
        self.server.objects[self.name] = b"".join(parts[number] for number in sorted(parts))
        return 200, b"<Result><ETag>1</ETag></Result>", {}

    def log_message(self, *arguments: object) -> None:
        pass


@pytest.fixture
def mock_s3(monkeypatch: pytest.MonkeyPatch) -> Iterator[MockS3]:
    """The storage of URL. The environment has its endpoint and fixed credentials, and no other setting of S3."""
    with MockS3() as server:
        configure(monkeypatch, f"http://127.0.0.1:{server.server_port}")
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield server
        server.closing.set()
        server.shutdown()
