"""The routes of the dashboard with a client that answers at once, and what the page may do in a browser."""

import asyncio
import re
from base64 import b64encode
from hashlib import sha256

import pytest

from tests.gateway.dashboard.large_cluster import statuses
from tests.gateway.http.memory_gateway import MAP, MemoryGateway
from zkv.errors import Unavailable
from zkv.gateway.dashboard.page import page, page_for
from zkv.gateway.http.messages import Response


@pytest.fixture
def gateway() -> MemoryGateway:
    made = MemoryGateway()
    made.cluster.statuses = statuses(MAP)
    return made


def test_key_is_located_with_reasons(gateway: MemoryGateway) -> None:
    place = asyncio.run(gateway.send("GET /v1/cluster/key?table=events&key=z%00")).json
    assert (place["shard"], place["leader"], place["replicas"]) == (2, "node2", ["node2", "node0", "node1"])
    assert place["why"][0] == "table events is sorted by key: shard 2 owns 'm' .. "


@pytest.mark.parametrize(("query", "error"), [("", "InvalidRequest"), ("?key=a&table=none", "NoSuchTable")])
def test_wrong_places_are_refused(gateway: MemoryGateway, query: str, error: str) -> None:
    assert asyncio.run(gateway.send(f"GET /v1/cluster/key{query}")).json["error"] == error


async def first_events(gateway: MemoryGateway) -> bytes:
    connection = gateway.connect()
    connection.begin("GET /v1/cluster/events")
    await connection.until(b"event: ")
    connection.close()
    return connection.transport.written


def test_pages_share_one_look_at_the_cluster(gateway: MemoryGateway) -> None:
    async def open_pages() -> list[bytes]:
        return await asyncio.gather(*[first_events(gateway) for _ in range(3)])

    parts = asyncio.run(open_pages())
    assert [re.findall(rb"^event: (\w+)$", part, re.MULTILINE) for part in parts] == [[b"summary", b"shards"]] * 3
    assert gateway.cluster.looks == 1


def test_page_shows_an_outage(gateway: MemoryGateway) -> None:
    gateway.cluster.statuses = Unavailable("no answer")
    assert b'"detail":"no answer"' in asyncio.run(first_events(gateway))


def test_browsers_run_only_the_script_of_the_page() -> None:
    response = page()
    document = response.body.decode()
    policy = dict(part.split(" ", 1) for part in response.headers["Content-Security-Policy"].split("; "))
    for tag, directive in (("script", "script-src"), ("style", "style-src")):
        (text,) = re.findall(f"<{tag}>(.*?)</{tag}>", document, re.DOTALL)
        assert policy[directive] == f"'sha256-{b64encode(sha256(text.encode()).digest()).decode()}'"
    assert (policy["default-src"], policy["connect-src"]) == ("'none'", "'self'")


def test_the_page_has_its_user_as_text() -> None:
    document = page_for("<b>", sees_cluster=False).body
    assert b'<body class="">' in document
    assert b">&lt;b&gt;</span>" in document


def test_page_is_complete_and_sets_data_only_as_text() -> None:
    response: Response = page()
    document = response.body.decode()
    assert (
        re.findall(r"innerHTML|outerHTML|insertAdjacentHTML|document\.write|eval\(|srcdoc|<[^>]* on\w+=", document)
        == []
    )
    assert set(re.findall(r"https?://[^\"'\s]+", document)) == {"http://www.w3.org/2000/svg"}
    used = set(re.findall(r'\$\("([\w-]+)"\)', document))
    only_named = {"overview", "selected", "tenant", "user"}  # by the style, or a list of pages
    only_named |= {f"to-{name}" for name in ("overview", "data", "queues", "tenants")}
    assert used | only_named == set(re.findall(r' id="([\w-]+)"', document))
