"""Large values on a real cluster: through Redis, HTTP, documents and the commands that copy them."""

import json
import random
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

import hiredis
import pytest

from tests.gateway.gateways import running_gateway
from zkv.gateway.redis.model import rows as r
from zkv.testing import Cluster
from zkv.testing.ports import ClaimedPorts

pytestmark = [pytest.mark.cluster, pytest.mark.release]

MIB = 1024 * 1024
PAGE = random.Random(1).randbytes(3_000_000)
FILM = random.Random(2).randbytes(17 * MIB + 1)
KEYS = "/v1/tables/default/keys"


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster() as cluster:
        yield cluster


@pytest.fixture(scope="module")
def ports(cluster: Cluster) -> Iterator[list[int]]:
    """Those of Redis and of HTTP."""
    with ClaimedPorts(2) as claimed:
        redis, http = (f"127.0.0.1:{port}" for port in claimed.ports)
        with running_gateway(cluster, "--redis", redis, "--http", http) as log:
            yield claimed.ports
    assert not [line for line in log if "unexpected" in line.lower() or "Traceback" in line]


def redis(port: int, *commands: tuple[Any, ...]) -> list[Any]:
    reader, replies = hiredis.Reader(), []
    with socket.create_connection(("127.0.0.1", port), timeout=60) as connection:
        for words in commands:
            connection.sendall(hiredis.pack_command(words))
            while (reply := reader.gets()) is False:
                part = connection.recv(MIB)
                assert part
                reader.feed(part)
            replies.append(reply)
    return replies


def http(port: int, method: str, path: str, body: Any = None, **headers: str) -> tuple[int, bytes]:
    with closing(HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
        connection.request(method, path, body, {name.replace("_", "-"): text for name, text in headers.items()})
        response = connection.getresponse()
        return response.status, response.read()


def zkv(cluster: Cluster, *words: object) -> None:
    command = [sys.executable, "-m", "zkv", *map(str, words), "--address", ",".join(cluster.addresses())]
    subprocess.run(command, check=True, timeout=120)


def test_redis_strings(cluster: Cluster, ports: list[int]) -> None:
    script = "return #redis.call('GET', KEYS[1]) + redis.call('APPEND', KEYS[1], 'x')"
    expected = [
        (("SET", "page", PAGE, "EX", 1_000), b"OK"),
        (("GET", "page"), PAGE),
        (("EVAL", script, 1, "page"), 2 * len(PAGE) + 1),
        (("SET", "film", FILM), b"OK"),
        (("EXPIREAT", "film", 2**32), 1),
        (("RENAME", "page", "other"), b"OK"),
        (("MGET", "film", "page", "other"), [FILM, None, PAGE + b"x"]),
        (("GETRANGE", "film", MIB - 20, MIB + 20), FILM[MIB - 20 : MIB + 21]),
        (("DBSIZE",), 2),
        (("GETDEL", "other"), PAGE + b"x"),
    ]
    replies = redis(ports[0], *[words for words, _ in expected])
    assert [words[0] for (words, wanted), reply in zip(expected, replies, strict=True) if reply != wanted] == []
    with cluster.client() as client:  # what a backup has
        is_current = client.get(r.metadata_key(b"film"), table="redis-0") == r.encode_string(FILM, 2**32 * 1_000)
    assert is_current
    assert redis(ports[0], ("FLUSHDB",), ("STRLEN", "film")) == [b"OK", 0]


def test_http_values(ports: list[int]) -> None:
    port, chunks = ports[1], (FILM[start : start + MIB] for start in range(0, len(FILM), MIB))
    for key, body, value in (("page", PAGE, PAGE), ("film", FILM[1:], FILM[1:]), ("film", chunks, FILM)):
        assert http(port, "PUT", f"{KEYS}/{key}", body)[0] == 200
        assert [http(port, "GET", f"{KEYS}/{key}") == (200, value)] == [True]
    assert http(port, "HEAD", f"{KEYS}/film") == (200, b"")
    assert http(port, "GET", f"{KEYS}/film", Accept="application/json")[0] == 413
    assert len(json.loads(http(port, "GET", f"{KEYS}/page", Accept="application/json")[1])["value_base64"]) == 4_000_000
    rows = json.loads(http(port, "GET", KEYS)[1])["rows"]
    assert {row["key"]: row["value_bytes"] for row in rows} == {"page": len(PAGE), "film": len(FILM)}
    get = {"op": "get", "key": "film"}
    for path, body in (("batch", {"operations": [get]}), ("transactions", {"then": [get]})):
        assert json.loads(http(port, "POST", f"/v1/{path}", json.dumps(body))[1])["results"][0]["value_bytes"]
    assert http(port, "POST", f"{KEYS}/film/increment", Idempotency_Key="1")[0] == 409


@pytest.mark.parametrize(("header", "status"), [('If-Match: "1"', 412), ("If-None-Match: *", 100)])
def test_http_body_is_asked_for_after_the_checks(ports: list[int], header: str, status: int) -> None:
    head = f"PUT {KEYS}/cut HTTP/1.1\r\nHost: localhost\r\nExpect: 100-continue\r\n{header}\r\n"
    with socket.create_connection(("127.0.0.1", ports[1]), timeout=60) as connection:
        connection.sendall(f"{head}Content-Length: {len(FILM)}\r\n\r\n".encode())
        assert int(connection.recv(4_096).split()[1]) == status
        connection.sendall(PAGE)
        connection.shutdown(socket.SHUT_WR)
        assert connection.makefile("rb").read()[:12] in (b"", b"HTTP/1.1 400")
    assert http(ports[1], "GET", f"{KEYS}/cut")[0] == 404


def test_commands_copy_large_values(cluster: Cluster, tmp_path: Path) -> None:
    film, copy, saved = tmp_path / "film", tmp_path / "copy", tmp_path / "saved"
    film.write_bytes(FILM)
    with cluster.client() as client:
        client.create_table("files", shards=1)
        client.put("small", "x", table="files")
        client.documents("shop")["pages"].insert_one({"_id": 1, "page": PAGE})
    zkv(cluster, "put", "film", "--file", film, "--table", "files", "--ttl", "1d")
    zkv(cluster, "backup", saved)
    zkv(cluster, "restore", saved, "--replace")
    zkv(cluster, "get", "film", "--file", copy, "--table", "files")
    assert [copy.read_bytes() == FILM] == [True]
    with cluster.client() as client:
        assert client.get_entry("film", table="files").ttl_s > 80_000
        assert [client.documents("shop")["pages"].find_one({}) == {"_id": 1, "page": PAGE}] == [True]
        for form in ("tsv", "csv", "jsonl"):
            zkv(cluster, "export", copy, "--table", "files", "--format", form, "--without-ttls")
            client.mdelete(["film", "small"], table="files")
            zkv(cluster, "import", copy, "--table", "files", "--format", form)
            assert [dict(client.scan(table="files")) == {b"film": FILM, b"small": b"x"}] == [True]
