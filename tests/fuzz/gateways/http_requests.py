"""Sends HTTP requests with changed paths, arguments, headers and bodies. Each must get a response other than 500."""

import json
import random
import re
from contextlib import closing, suppress
from http.client import HTTPException, HTTPResponse
from typing import Any, NamedTuple
from urllib.parse import quote

from tests.fuzz.gateways.links import WAITING_S, Fault, FuzzLink, send_and_close, without_bug
from tests.fuzz.gateways.mutations import TEXTS, Trees, damaged


class Sample(NamedTuple):
    """A valid request. `body`: bytes, or a value for JSON."""

    method: str
    path: str
    query: dict[str, str] | None = None
    headers: dict[str, str] | None = None
    body: Any = b""


_TASKS = {"source": "documents.shop.*", "queue": "tasks:default"}
_KEYS, _LOCK = "/v1/tables/shop/keys", "/v1/locks/l"
_OPERATIONS = [
    {"op": "get", "table": "shop", "key": "k"},
    {"op": "put", "table": "shop", "key_base64": "aw==", "value_base64": "/w=="},
    {"op": "put", "key": "k", "value": "v"},
    {"op": "increment", "table": "shop", "key": "n", "by": 2},
    {"op": "delete", "table": "shop", "key": "d"},
]
_CONDITIONS = [{"table": "shop", "key": "k", "exists": True}, {"key": "k", "version": 0, "value": "v"}]
_LINES = {"Accept": "application/x-ndjson"}
_SAMPLES = (
    Sample("PUT", "/v1/tables/shop", body={"partitioner": "range"}),
    Sample("PUT", "/v1/tables/shop", body={"partitioner": "range", "splits": ["m"], "replicas": 1}),
    Sample("PUT", "/v1/tables/shop", body={"partitioner": "hash", "shards": 1, "delimiter": ":"}),
    Sample("DELETE", "/v1/tables/gone"),
    Sample("GET", "/v1/tables"),
    Sample("GET", "/v1/tables/shop", headers={"Authorization": "Basic YWRhOnNlY3JldA=="}),
    Sample("PUT", f"{_KEYS}/k", {"ttl": "30m"}, {"Content-Type": "text/plain"}, b"value"),
    Sample("PUT", f"{_KEYS}/k", headers={"If-Match": '"1"', "Content-Range": "bytes 0-1/5"}, body=b"va"),
    Sample("PUT", f"{_KEYS}/d", headers={"If-None-Match": "*", "Content-Encoding": "identity"}, body=b"\xff"),
    Sample("GET", f"{_KEYS}/k", headers={"Accept": "application/json;q=0.9, */*", "If-None-Match": 'W/"1", "2"'}),
    Sample("GET", f"{_KEYS}/k", headers={"Range": "bytes=0-1", "If-Range": '"1"', "Prefer": "wait=1"}),
    Sample("HEAD", f"{_KEYS}/k", headers={"If-Modified-Since": "Sat, 29 Oct 1994 19:43:31 GMT"}),
    Sample("DELETE", f"{_KEYS}/d", headers={"If-Match": "*", "Origin": "http://localhost"}),
    Sample("POST", f"{_KEYS}/n/increment", headers={"Idempotency-Key": "a"}, body={"by": 5}),
    Sample("GET", _KEYS, {"prefix": "k", "limit": "1", "cursor": "fK2l0ZW0vNwA="}),
    Sample("GET", _KEYS, {"start": "a", "end": "z", "reverse": "true"}, _LINES),
    Sample("GET", "/v1/tables/shop/watch", {"prefix": "k", "after": "AAAA"}, _LINES),
    Sample("GET", "/v1/tables/shop/watch", headers={"Last-Event-ID": "AAAA", "Authorization": "Bearer a.b.c"}),
    Sample("POST", "/v1/batch", body={"operations": _OPERATIONS}),
    Sample("POST", "/v1/transactions", body={"if": _CONDITIONS, "then": _OPERATIONS, "else": _OPERATIONS}),
    Sample("POST", "/v1/transactions", headers={"Idempotency-Key": "b"}, body={"then": _OPERATIONS}),
    Sample("PUT", _LOCK, {"ttl": "1s", "table": "shop"}, {"Idempotency-Key": "c"}),
    Sample("PUT", _LOCK, {"ttl": "1s", "wait": "10ms", "token": "12"}),
    Sample("DELETE", _LOCK, {"token": "12", "table": "shop"}),
    *[
        sample
        for source, search, edit in (
            ({"source": "shop"}, "k", {"name": "k", "ttl": "1s"}),
            ({"kind": "redis", "source": "0"}, "h", {"name": "h", "element": "f"}),
            ({"kind": "documents", "source": "shop.people"}, "{a: {$gt: 1}}", {"name": "0e000000105f6964000100000000"}),
        )
        for sample in (
            Sample("GET", "/v1/console/items", source | {"search": search}),
            Sample("GET", "/v1/console/item", source | {"name": edit["name"]}),
            Sample("POST", "/v1/console/item", source, body=edit | {"action": "set", "seen": "any", "value": "{}"}),
        )
    ],
    Sample("GET", "/v1/console/collection", {"source": "shop.people"}),
    Sample("GET", "/v1/console/collections", {"database": "shop:acme"}),
    Sample("GET", "/v1/console/events"),
    Sample("GET", "/v1/console/apps"),
    Sample("GET", "/v1/console/queues", {"source": "shop", "cursor": "f"}),
    Sample("GET", "/v1/console/dead-letters", {"source": "shop", "queue": "mail", "cursor": "f"}),
    Sample(
        "POST",
        "/v1/console/dead-letters",
        {"source": "shop", "queue": "mail"},
        body={"action": "retry", "name": "a", "seen": ""},
    ),
    Sample("GET", "/v1/console/dead-counts"),
    Sample("GET", "/v1/console/tasks", _TASKS),
    Sample("GET", "/v1/console/jobs", {**_TASKS, "task": "send", "state": "queued", "cursor": "0-"}),
    Sample("POST", "/v1/console/jobs", _TASKS, body={"action": "cancel"}),
    Sample("POST", "/v1/console/job", _TASKS, body={"action": "run_now", "name": "a"}),
    Sample("POST", "/v1/console/pause", _TASKS, body={"is_paused": False}),
    Sample("GET", "/v1/console/tenant-apps"),
    Sample("GET", "/v1/console/tenants", {"source": _TASKS["source"], "search": "a", "sort": "load", "cursor": "0"}),
    Sample("GET", "/v1/console/tenant", {"source": _TASKS["source"], "name": "acme"}),
    Sample("GET", "/v1/cluster/key", {"table": "shop", "key": "k"}),
    *[Sample("GET", path) for path in ("/v1/cluster/events", "/", "/healthz", "/metrics", "/openapi.json")],
)
_COURSE = (
    Sample("POST", "/put", body={"key": "a", "value": {"b": [1, "c"]}}),
    *[Sample("GET", path) for path in ("/get/a", "/get_local/a", "/status")],
    Sample("GET", "/status", {"table": "shop"}),
    Sample("POST", "/put_local", body={"key": "a", "value": 1}),
    *[
        Sample("POST", path, body={"node": "node:5004"})
        for path in ("/join", "/leave", "/register_node", "/remove_node")
    ],
    *[Sample("POST", path, body={"shard_id": 1, "target_node": "a"}) for path in ("/assign_shard", "/transfer_shard")],
    Sample("POST", "/balance"),
)
_METHODS = ("GET", "HEAD", "PUT", "POST", "DELETE", "PATCH", "OPTIONS", "TRACE")
_HEADERS = {name: value for one in _SAMPLES for name, value in (one.headers or {}).items()}
_HEADERS |= {"Host": "[::1", "Connection": "close, Upgrade", "Upgrade": "h2c", "Expect": "nothing"}
_WAITS = re.compile(rb"wait|/watch|/events|Bearer")  # a wrong login is answered late
_ARGUMENTS = {name: value for one in _SAMPLES for name, value in (one.query or {}).items()}


class HttpRequests:
    """`sent` gets the bytes of a round."""

    def __init__(self, port: int, course_port: int, sent: list[bytes]) -> None:
        self._port, self._course_port, self._sent = port, course_port, sent
        self._trees = Trees(
            [one.body for one in (*_SAMPLES, *_COURSE) if isinstance(one.body, dict)], [2**64, "\ud800"]
        )

    def round(self, rng: random.Random) -> None:
        """Raises Fault."""
        port, samples = (self._course_port, _COURSE) if rng.random() < 0.1 else (self._port, _SAMPLES)
        self._ask(self._port, _encoded(rng, _SAMPLES[0]))
        for _ in range(50):
            sample = rng.choice(samples)
            for _ in range(rng.choice((0, 1, 1, 2, 3))):
                sample = self._changed(rng, sample)
            self._ask(port, _encoded(rng, sample))
            if sample.method == "PUT" and sample.path.count("/") == 3 and sample.path != _SAMPLES[0].path:
                self._ask(port, _encoded(rng, Sample("DELETE", sample.path.replace("default", "gone"))))
        for _ in range(20):
            first, second, other = (_encoded(rng, one) for one in rng.choices(samples, k=3))
            data = damaged(rng, first + second, other)
            send_and_close(port, data, self._sent, waits=bool(_WAITS.search(data)))
        pipeline = [one for sample in rng.choices(samples, k=30) if not _WAITS.search(one := _encoded(rng, sample))]
        if send_and_close(port, b"".join(pipeline), self._sent).count(b"\r\nDate: ") != len(pipeline):
            raise Fault("the number of responses is not that of the requests of a pipeline")

    def _changed(self, rng: random.Random, sample: Sample) -> Sample:
        kind, query, headers = rng.random(), sample.query or {}, sample.headers or {}
        if kind < 0.4 and isinstance(sample.body, dict):
            return sample._replace(body=self._trees.changed(rng, sample.body))
        if kind < 0.47:
            return sample._replace(body=damaged(rng, _content(sample), b'[{"a":' * 3_000))
        if kind < 0.65:
            name = rng.choice([*(query if query and rng.random() < 0.8 else _ARGUMENTS)])
            return sample._replace(query=query | {name: _text(rng, _ARGUMENTS[name])})
        if kind < 0.87:
            name = rng.choice([*(headers if headers and rng.random() < 0.6 else _HEADERS)])
            return sample._replace(headers=headers | {name: " ".join(_text(rng, _HEADERS[name]).splitlines())})
        if kind < 0.96:
            parts = sample.path.split("/")
            at = rng.randrange(1, len(parts))
            parts[at] = quote(_text(rng, parts[at]), safe="%")
            return sample._replace(path="/".join(parts))
        return sample._replace(method=rng.choice([one for one in _METHODS if one != "DELETE" or "keys" in sample.path]))

    def _ask(self, port: int, request: bytes) -> None:
        head = request.partition(b"\r\n\r\n")[0]
        waits = bool(_WAITS.search(head)) or b"Authorization" in head
        with closing(FuzzLink(port, self._sent)) as link, closing(HTTPResponse(link.socket)) as response:
            with suppress(ConnectionError):  # the response to a large request can come before its end
                link.send(request)
            link.socket.settimeout(WAITING_S if waits else link.socket.gettimeout())
            try:
                response.begin()
            except (OSError, HTTPException) as error:
                if not (waits and isinstance(error, TimeoutError)):
                    raise Fault(f"a request has no response: {error!r}") from None
            if response.status == 500:
                raise Fault(f"status 500: {response.read(500)!r}")
            if not waits and not head.startswith(b"HEAD"):
                try:
                    without_bug(response.read())
                except HTTPException as error:
                    raise Fault(f"a response is incomplete: {error!r}") from None


def _text(rng: random.Random, valid: str) -> str:
    edge = rng.choice(TEXTS)
    changed = damaged(rng, valid.encode(), edge.encode()).decode("latin-1")
    return rng.choice((edge, edge, changed, valid, f'"{edge}"', f"{edge}s", f"{valid.partition('=')[0]}={edge}"))


def _content(sample: Sample) -> bytes:
    return sample.body if isinstance(sample.body, bytes) else json.dumps(sample.body).encode()


def _encoded(rng: random.Random, sample: Sample) -> bytes:
    query = "&".join(f"{name}={quote(value, safe='%')}" for name, value in (sample.query or {}).items())
    body, headers = _content(sample), {"Host": "localhost"} | (sample.headers or {})
    if body and rng.random() < 0.2:
        headers["Transfer-Encoding"], body = "chunked", b"%x\r\n%b\r\n0\r\nTrailer: 1\r\n\r\n" % (len(body), body)
    else:
        headers["Content-Length"] = str(len(body))
    lines = [f"{sample.method} {sample.path}{'?' * bool(query)}{query} HTTP/1.1", *map(": ".join, headers.items())]
    return "\r\n".join(lines).encode() + b"\r\n\r\n" + body
