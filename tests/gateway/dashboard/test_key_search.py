"""Which keys a text in the search field finds, and how much a search reads."""

import asyncio
from typing import Any
from urllib.parse import urlencode

import pytest

from tests.gateway.http.memory_gateway import MemoryGateway
from zkv.gateway.dashboard.key_search import KeySearch
from zkv.gateway.http import limits
from zkv.gateway.redis.model.rows import encode_string, metadata_key

KEYS = [b"user:1", b"user:12", b"user:*", b"users", b"a[0]", b"a[0].b", b"a0", b"c:\\dir", b"\xff:1"]
ROWS, REDIS = {"source": "default"}, {"kind": "redis", "source": "0"}


def gateway_with(keys: list[bytes]) -> MemoryGateway:
    gateway = MemoryGateway()
    for key in keys:
        gateway.cluster.store(key, b"value")
        gateway.cluster.store(metadata_key(key), encode_string(b"value"), "redis-0")
    return gateway


def pages_of(gateway: MemoryGateway, source: dict[str, str], search: str) -> list[list[str]]:
    query, pages = source | {"search": search}, []
    while True:
        page: Any = asyncio.run(gateway.send(f"GET /v1/console/items?{urlencode(query)}")).json
        pages.append([item["name"] for item in page["items"]])
        if page["cursor"] is None:
            return pages
        query["cursor"] = page["cursor"]


@pytest.mark.parametrize("source", [ROWS, REDIS], ids=["rows", "redis"])
@pytest.mark.parametrize(
    ("search", "found"),
    [
        ("user:*", ["user:*", "user:1", "user:12"]),
        ("user:", ["user:*", "user:1", "user:12"]),
        ("user:?", ["user:*", "user:1"]),
        ("*:1", [r"\xff:1", "user:1"]),
        ("user[r-t]", ["users"]),
        (r"user:\*", ["user:*"]),
        (r"user:\x2a", ["user:*"]),
        (r"u*\x2a", ["user:*"]),
        (r"\xff*", [r"\xff:1"]),
        ("a[0]", ["a0", "a[0]", "a[0].b"]),
        (r"user[r\x2dt]", []),
        (r"user[\x5ex]", []),
        (r"a?0[\x41-\x5d]", ["a[0]"]),
        (r"user:[\x20-\x2a]", ["user:*"]),
        (r"user:[^!-\x2d]", ["user:1"]),
        (r"[\x5c-\xff]:1", [r"\xff:1"]),
        (r"c:[\x5c\x78\x34\x31]dir", [r"c:\dir"]),
        (r"a\[", ["a[0]", "a[0].b"]),
        (r"c:\d", [r"c:\dir"]),
        ("absent*", []),
    ],
)
def test_a_search_is_a_prefix_or_a_pattern(source: dict[str, str], search: str, found: list[str]) -> None:
    (names,) = pages_of(gateway_with(KEYS), source, search)
    assert sorted(names) == found


@pytest.mark.parametrize("source", [ROWS, REDIS], ids=["rows", "redis"])
def test_the_key_with_a_star_in_its_name_is_first_and_listed_once(source: dict[str, str]) -> None:
    keys = [b"k:*", *[b"k:%c%d" % (first, number) for first in b"!z" for number in range(60)]]
    names = [name for page in pages_of(gateway_with(keys), source, "k:*") for name in page]
    assert (names[0], sorted(names)) == ("k:*", sorted(map(bytes.decode, keys)))


def test_a_search_reads_only_the_range_of_its_prefix(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "CONSOLE_SEARCH_S", 0)  # each request reads once
    gateway = gateway_with([b"%04d" % number for number in range(2_100)] + [b"{tag}:a1", b"{tag}:b2"])
    assert pages_of(gateway, ROWS, "*:b?") == [[], [], ["{tag}:b2"]]
    assert pages_of(gateway, ROWS, "{tag}:*2") == pages_of(gateway, REDIS, "{tag}:*2") == [["{tag}:b2"]]


def test_costly_patterns_read_fewer_rows_at_a_time_or_are_refused() -> None:
    assert KeySearch("*text*").rows_per_read == 1_000
    assert 0 < KeySearch("*" + "?" * 128 + "*").rows_per_read < 50
    reply = asyncio.run(MemoryGateway().send("GET /v1/console/items?search=" + "a*" * 300))
    assert (reply.status, "wildcards" in reply.json["detail"]) == (400, True)


def test_live_changes_follow_a_pattern() -> None:
    async def follow() -> bytes:
        gateway = MemoryGateway()
        connection = gateway.connect()
        connection.begin("GET /v1/console/changes?search=user:*:cart")
        await connection.until(b"event: changes")
        for key in (b"user:1:name", b"user:1:cart"):
            while not gateway.cluster.waits:
                await asyncio.sleep(0)
            gateway.cluster.store(key, b"")
        await connection.until(b"user:1:cart")
        connection.close()
        return connection.transport.written

    assert b"user:1:name" not in asyncio.run(asyncio.wait_for(follow(), 30))
