"""The console in Chromium, on ZKV_CONSOLE_ROWS rows, Redis keys and documents each. With `-s`, it prints the times."""

import datetime
import json
import os
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any
from uuid import uuid4

import bson
import pymongo
import pytest
import redis
from bson import Binary, Decimal128, Int64

from tests.cluster.waits import wait_until
from tests.gateway.dashboard.browser_page import MARKUP, Page
from zkv.core.access.rules import Right
from zkv.core.access.scram import ITERATIONS_MIN, make_verifier
from zkv.core.client.users import requests
from zkv.gateway.dashboard.texts import bytes_of, text_of
from zkv.gateway.redis.model.rows import encode_string, metadata_key
from zkv.testing import Cluster

ROWS = int(os.environ.get("ZKV_CONSOLE_ROWS", "20000"))
pytestmark = [pytest.mark.cluster, pytest.mark.release, pytest.mark.timeout(300 + ROWS // 500)]

BATCH = 1_000
TYPED = {
    "long": Int64(5),
    "double": 1.0,
    "price": Decimal128("1.50"),
    "at": datetime.datetime(2024, 1, 2, 3, 4, 5, 6000),
}
GRANTS = {
    "writer": [(Right.WRITE, "*")],
    "reader": [(Right.READ, one) for one in ("default", "redis-0", "documents.shop.*")],
}
POST = """
const [query, edit, done] = arguments;
const options = {method: "POST", body: JSON.stringify(edit)};
fetch(`${location.origin}/v1/console/item?${query}`, options).then(reply => done(reply.status));
"""


@contextmanager
def timed(what: str) -> Iterator[None]:
    began_s = time.monotonic()
    yield
    print(f"{what}, among {ROWS:,}: {time.monotonic() - began_s:.1f} s")  # noqa: T201


class Data:
    """The cluster, and clients of its three interfaces."""

    def __init__(self, cluster: Cluster, client: Any) -> None:
        self.client, self.gateway = client, cluster.gateway()
        self.redis = redis.Redis("127.0.0.1", self.gateway.redis_port, username="writer", password="writerwriter")
        self.mongo = pymongo.MongoClient(self.gateway.mongo_uri, username="writer", password="writerwriter")
        self.people = self.mongo.shop.people

    def load(self) -> None:
        self.redis.set("first", 1)  # creates the table
        for start in range(0, ROWS, BATCH):
            numbers = range(start, min(start + BATCH, ROWS))
            keys = {metadata_key(b"page:%07d" % n): encode_string(b"%d" % n) for n in numbers}
            with self.client.pipeline() as many:
                sent = [many.mput({b"user:%07d" % n: b"%d" % n for n in numbers}), many.mput(keys, table="redis-0")]
                self.people.insert_many([{"_id": n, "name": f"person {n}"} for n in numbers])
            assert [len(one.result()) for one in sent] == [len(numbers)] * 2


@pytest.fixture(scope="module")
def data() -> Iterator[Data]:
    with Cluster(nodes=1, secure=True) as cluster, cluster.client(timeout_s=60) as client:
        client.create_table("private")
        for user, grants in GRANTS.items():
            for grant in grants:
                client.ask(requests.grant(user, *grant)).result()
            client.ask(requests.add_user(user, make_verifier(user * 2, b"salt" * 4, ITERATIONS_MIN), [user])).result()
        made = Data(cluster, client)
        with made.redis, made.mongo:
            with timed("load of rows, keys and documents"):
                made.load()
            yield made
        assert "unexpected" not in cluster.log("gateway1")


class Console(Page):
    """The page, opened at the data."""

    def __init__(self, browser: Any, data: Data, user: str) -> None:
        super().__init__(browser, data.gateway.http_port, user, within_s=30 + ROWS / 5_000)
        self.find("#to-data").click()
        self.find("#items a")

    def open(self, source: str, search: str, name: str) -> None:
        """Search to the end, and open the only result."""
        self.find("#sources a", source).click()
        self.find("#source-name", source)
        with timed(f"search of {search} in {source}"):
            self.type("#search", search + "\n")
            wait_until(lambda: "search=" in self.browser.current_url, "the search has begun")
            while self.find("#progress").text not in ("1 row", "1 key", "1 document"):
                assert self.all("#data .reading.missing") + self.all("#progress", "Nothing") == []
                for more in self.all("#more", "More") if len(self.all("#items a")) < 2 else ():
                    more.click()
                time.sleep(0.05)
        self.find("#items a", name).click()
        self.find("#detail h2", name)


def test_a_row_is_found_edited_and_deleted(data: Data, browser: Any) -> None:
    data.client.put(b"wanted:\1row", b"\xff\r\n" + MARKUP.encode(), ttl_s=9_000)
    page = Console(browser, data, "writer")
    page.open("default", "wanted:", r"wanted:\x01row")
    assert page.value() == "\\xff\\x0d\n" + MARKUP
    page.find("#detail textarea").send_keys("!")
    page.save()
    entry = data.client.get_entry(b"wanted:\1row")
    assert (entry.value, 0 < entry.ttl_s < 9_000) == (b"\xff\r\n" + MARKUP.encode() + b"!", True)
    page.type("#detail textarea", "mine")
    data.client.put(b"wanted:\1row", "theirs")
    page.find("#detail button", "Save").click()
    page.find(".problem pre", "theirs")
    assert (data.client.get(b"wanted:\1row"), page.value()) == (b"theirs", "mine")
    page.save(label="Overwrite")
    assert data.client.get(b"wanted:\1row") == b"mine"
    page.delete("#detail button", "Delete")
    page.find("#progress", "Nothing")
    assert (data.client.get(b"wanted:\1row"), browser.find_elements("tag name", "img")) == (None, [])
    assert [line for line in browser.get_log("browser") if "412" not in line["message"]] == []


def test_a_field_of_a_hash_is_found_edited_and_deleted(data: Data, browser: Any) -> None:
    data.redis.hset("wanted:cart", mapping={f"field{n}": n for n in range(5_000)} | {"owner": MARKUP})
    data.redis.expire("wanted:cart", 9_000)
    expiry = data.redis.pexpiretime("wanted:cart")
    page = Console(browser, data, "writer")
    page.open("database 0", "wanted:", "wanted:cart")
    page.find("#follow").click()
    page.find("#progress", "Following")
    page.type("#detail input", "own\n")
    page.find("#detail .foot", "1 field")
    page.find("#detail td", MARKUP).click()
    page.type("dialog textarea", "grace")
    data.redis.hset("wanted:cart", "field1", "another client's")
    page.save("dialog")
    assert data.redis.hmget("wanted:cart", "owner", "field1") == [b"grace", b"another client's"]
    page.find("#detail td", "grace")
    page.delete("#detail td button", "✕")
    page.find("#detail .facts", "5,000 fields")
    assert (data.redis.hexists("wanted:cart", "owner"), data.redis.pexpiretime("wanted:cart")) == (False, expiry)
    page.find("#items a", "written")
    assert set(browser.execute_script("return [...items.querySelectorAll('.stored')].map(one => one.textContent)")) == {
        "wanted:cart"
    }
    assert browser.get_log("browser") == []


def test_a_document_is_found_edited_and_deleted(data: Data, browser: Any) -> None:
    data.people.insert_one({"_id": "last", "name": "wanted", **TYPED})
    page = Console(browser, data, "writer")
    page.open("shop.people", '{name: "wanted"}', '"last"')
    page.find("#follow").click()
    page.find("#progress", "Following")
    page.type("#detail textarea", page.value().replace("wanted", "found"))
    page.save()
    stored = data.people.find_one({"_id": "last"})
    assert (stored, type(stored["long"]), type(stored["double"])) == (
        {"_id": "last", "name": "found", **TYPED},
        Int64,
        float,
    )
    page.delete("#detail button", "Delete")
    assert '"last"' in page.find("#items a", "deleted").text
    assert data.people.find_one({"_id": "last"}) is None
    assert browser.get_log("browser") == []


def test_a_collection_shows_its_count_its_indexes_and_readable_values(data: Data, browser: Any) -> None:
    tickets, uuid = data.mongo.desk.tickets, uuid4()
    ticket = {"_id": Binary.from_uuid(uuid), "born": datetime.datetime(1965, 3, 4), **TYPED}
    tickets.insert_many([ticket, {"price": Decimal128("2")}])
    tickets.create_index([("price", 1), ("at", -1)], name=MARKUP, unique=True)
    tickets.create_index("born", partialFilterExpression={"at": {"$gt": TYPED["at"]}})
    page, label = Console(browser, data, "writer"), f'UUID("{uuid}")'
    assert page.all("#collection") == []
    fields = [f'"_id": {label}', '"born": ISODate("1965-03-04T00:00:00Z")', '"price": NumberDecimal("1.50")']
    page.open("desk.tickets", f"{{{', '.join(fields)}}}", label)
    assert [field for field in fields if field not in page.value()] == []
    page.find("#items .preview", fields[1])
    page.find("#collection-totals", "2 documents, 3 indexes").click()
    assert page.find("#indexes li", MARKUP).text.splitlines() == ['{"price": 1, "at": -1}', MARKUP, "unique"]
    page.type("#detail textarea", page.value() + " ")
    page.save()
    assert bson.encode(tickets.find_one(ticket["_id"])) == bson.encode(ticket)
    page.delete("#detail button", "Delete")
    page.find("#collection-totals", "1 document, 3 indexes")
    assert browser.get_log("browser") == []


def test_items_are_created(data: Data, browser: Any) -> None:
    page = Console(browser, data, "writer")
    for source, fields in [
        ("default", {"[name=key]": "..", "textarea": "1"}),
        (
            "database 0",
            {"[name=key]": "new", "select": "zset", "[name=element]": "ada", "[name=ttl]": "1h", "textarea": "1.5"},
        ),
        ("shop.people", {"textarea": '{_id: "new", n: NumberLong("1")}'}),
    ]:
        page.find("#sources a", source).click()
        page.find("#source-name", source)
        page.find("#new").click()
        for selector, keys in fields.items():
            page.find("dialog select").send_keys(keys) if selector == "select" else page.type(
                f"dialog {selector}", keys
            )
        page.find("dialog button", "Save").click()
        page.find("#detail h2")
    assert (data.client.get(".."), data.redis.zscore("new", "ada"), data.redis.ttl("new") > 0) == (b"1", 1.5, True)
    assert type(data.people.find_one({"_id": "new"})["n"]) is Int64


def test_a_reader_cannot_edit(data: Data, browser: Any) -> None:
    data.redis.hset("read:cart", "owner", "ada")
    page = Console(browser, data, "reader")
    page.find("#collections a")
    assert [link.text for link in page.all("#sources a")] == ["default", "database 0", "shop.people"]
    for source, search, name in [
        ("default", "user:0000007", "user"),
        ("shop.people", "{_id: 7}", "7"),
        ("database 0", "read:", "cart"),
    ]:
        page.open(source, search, name)
        assert {button.text for button in page.all("#data button")} <= {"Live changes", "Search", "Reload", "owner"}
        assert page.all("textarea:not([readonly])") == []
    page.find("#detail td", "ada").click()
    assert (page.value("dialog"), [button.text for button in page.all("dialog button")]) == ("ada", ["Close"])
    for query, item in [
        ("source=default", {"name": "user:0000007"}),
        ("kind=redis&source=0", {"name": "read:cart", "element": "owner"}),
        ("kind=documents&source=shop.people", {"name": "0e000000105f6964000700000000"}),
    ]:
        for edit in ({"action": "set", "value": "{}"}, {"action": "delete"}, {"action": "expire", "ttl": "1ms"}):
            assert browser.execute_async_script(POST, query, item | edit | {"seen": "any"}) == 403
    unchanged = (
        data.client.get("user:0000007"),
        data.redis.hget("read:cart", "owner"),
        data.people.find_one({"_id": 7}),
    )
    assert unchanged == (b"7", b"ada", {"_id": 7, "name": "person 7"})


def test_patterns_find_rows_keys_and_fields(data: Data, browser: Any) -> None:
    data.client.put("star*row", "1")
    data.client.put("star-row", "2")
    data.redis.hset("glob:cart", mapping={"apple": 1, "maple": 2, "pear": 3})
    page = Console(browser, data, "reader")
    page.open("default", "user:000001[7]*", "user:0000017")
    page.open("database 0", "page:*0000123", "page:0000123")
    page.open("default", r"star\*", "star*row")
    page.open("database 0", "glob:*", "glob:cart")
    page.type("#detail input", "*ple\n")
    page.find("#detail .foot", "2 fields")
    assert browser.get_log("browser") == []


def test_a_search_that_is_stopped_does_not_claim_that_nothing_matches(data: Data, browser: Any) -> None:
    page = Console(browser, data, "reader")
    browser.execute_script("pager.begin('', async () => ({items: [], cursor: 'further'}))")
    page.find("#progress", "The search has not reached the end.")
    page.find("#more", "More")
    page.type("#search", "absent:*\n")
    page.find("#progress", "Nothing found.")
    assert page.all("#more") == []


def test_json_is_shown_formatted_and_saved_as_it_was_typed(data: Data, browser: Any) -> None:
    stored = '{"id":12345678901234567890123, "2":1.50,"1":[1E+2,-0,{ }],"1":"%s, \\"\\u0041"}\r\n'
    stored %= MARKUP.replace('"', "'")
    data.client.put("json:order", stored)
    version = data.client.get_entry("json:order").version
    page = Console(browser, data, "writer")
    page.open("default", "json:*", "json:order")
    assert page.find("#detail pre.json").get_property("textContent").split("\n") == [
        "{",
        '  "id": 12345678901234567890123,',
        '  "2": 1.50,',
        '  "1": [',
        "    1E+2,",
        "    -0,",
        "    {}",
        "  ],",
        """  "1": "<img src=x onerror='document.title=1'>, \\"\\u0041\"""",
        "}",
    ]
    page.find("#detail button", "Edit raw text").click()
    assert page.value() == stored.replace("\r", r"\x0d")
    page.find("#detail button", "Formatted").click()
    assert not page.find("#detail button", "Save").is_enabled()
    assert data.client.get_entry("json:order").version == version
    page.find("#detail button", "Edit raw text").click()
    page.type("#detail textarea", page.value().replace("1.50", "2.50"))
    page.find("#detail button", "Formatted").click()
    page.find("#detail pre.json", '"2": 2.50')
    page.save()
    assert data.client.get("json:order") == stored.replace("1.50", "2.50").encode()
    assert (browser.find_elements("tag name", "img"), browser.get_log("browser")) == ([], [])


def test_only_valid_json_is_formatted_and_its_tokens_stay(data: Data, browser: Any) -> None:
    Console(browser, data, "reader")
    valid = [
        b'["\\\\x41", "\xe2\x80\x8b", "a: [b], {c}", "\\\\"]',
        b"[" * 60_000 + b"]" * 60_000,
        b"[%b0]" % (b"0," * 99_999),
    ]
    invalid = [b"", b"12", b"[1,]", b"{a: 1}", b'{"a": 1} x', b'["\\x41"]', b'["\x01"]']
    script = "return arguments[0].map(text => isJson(text) ? formattedJson(text).textContent : null)"
    shown = browser.execute_script(script, [*map(text_of, valid + invalid)])
    assert shown[len(valid) :] == [None] * len(invalid)
    assert [b"".join(bytes_of(text).split()) for text in shown[: len(valid)]] == [
        b"".join(one.split()) for one in valid
    ]
    assert json.loads(bytes_of(shown[0])) == json.loads(valid[0])
