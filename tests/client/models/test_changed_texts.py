"""A field changes from `str` to a class that is also stored as text, and whose read changes some texts."""

import random
import re
from datetime import date, datetime, time
from decimal import Decimal
from ipaddress import IPv4Address, IPv4Interface, IPv4Network, IPv6Address, IPv6Interface, IPv6Network
from pathlib import Path, PureWindowsPath
from typing import Annotated, Any, Literal
from uuid import UUID

import pytest
from pydantic import (
    AnyUrl,
    BaseModel,
    EmailStr,
    Field,
    HttpUrl,
    IPvAnyAddress,
    IPvAnyNetwork,
    PostgresDsn,
    RedisDsn,
    Secret,
    create_model,
)

import zkv
from tests.client.models.memory_database import database, holding, migrate
from tests.documents.store.shop import Shop
from zkv.client.models.building import build, by_pydantic
from zkv.client.models.dict_keys import changed_keys, read_key
from zkv.client.models.shapes import Shape
from zkv.client.models.text_forms import changed_texts
from zkv.core.client.request import READ, SCAN
from zkv.documents.regex.pattern import compile_pattern
from zkv.documents.store.layout.collection import Namespace

URLS = [
    "https://a.com/",
    "http://a.b_c.org:8080/x/y.html?q=1&r={2}#top",
    "http://10.0.0.1/",
    "https://a.com/O'Neil%20B",
    "https://Key:P%40w@a.com:81/a|b",
    "http://[2001:db8::1]:81/",
    "http://u@[1:0:3::8]/",
    "http://a.com:443/#it's",
]
URL_PARTS = [
    *"/.:?#@%\\ '\"<`{^|[]Aa0é\t",
    "//",
    "/..",
    "/.",
    "%2e",
    "%41",
    ":80",
    ":443",
    ":21",
    "0x",
    "xn--",
    ";",
    "=",
]
V6 = [
    "::1",
    "::",
    "2001:db8::8a2e:370:7334",
    "fe80::",
    "1:2:3:0:5:6:7:8",
    "1:0:3::7:8",
    str(IPv6Address("::ffff:1.2.3.4")),
]
IP_PARTS = [*":0A1./%", "::", ":0", "0:", ":0:0", ":1", "1:", "1.2.3.4", "/255.0.0.0", "/0.255.255.255", "ffff:"]
USUAL = {  # texts that a read keeps, and parts from which others are drawn
    time: (
        ["10:00:00", "23:59:59.120000", "10:00:00+00:00", "10:00:00.000001-05:30"],
        [*"0:.,Zz+-1\u2212", ":00", "00:00"],
    ),
    Path: (["a", "/", ".", "/a/b.txt", "../a/.b", "a/.."], [*"/.a\n", "/.", "./", "//"]),
    PureWindowsPath: (["a", ".", "c:\\a\\b.txt", "..\\a\\.b", "\\\\host\\share\\a"], [*"/\\.a:", "\\.", ".\\", "\\\\"]),
    HttpUrl: (URLS, URL_PARTS),
    AnyUrl: (
        [*URLS, "s3://Bucket/a", "ssh://git@a.com/b", "mailto:a@b.com", "file:///a/b", "ftp://a/", "x://a:1?b"],
        URL_PARTS,
    ),
    PostgresDsn: (["postgres://u:p@a:5432/b", "postgresql+asyncpg://a/b?c=d"], [*URL_PARTS, ","]),
    RedisDsn: (["redis://:p@a:6379/0", "redis://[::1]:1/2"], URL_PARTS),
    IPv4Address: (["10.0.0.1"], IP_PARTS),
    IPv4Network: (["10.0.0.0/8", "0.0.0.0/0", "10.0.0.1/32"], IP_PARTS),
    IPv4Interface: (["10.0.0.1/8"], IP_PARTS),
    IPv6Address: (V6, IP_PARTS),
    IPv6Network: (["2001:db8::/32", "::/0", "::1/128"], IP_PARTS),
    IPv6Interface: (["2001:db8::1/64"], IP_PARTS),
    IPvAnyAddress: ([*V6, "10.0.0.1"], IP_PARTS),
    IPvAnyNetwork: (["10.0.0.0/8", "2001:db8::/32"], IP_PARTS),
    EmailStr: (
        [
            "Ada.L+x@a.com",
            "info@a.com",
            "Infos@a.com",
            "josé@münchen.de",
            "иван@почта.рф",
            "a@\u03b4\u03bf\u03ba\u03b9\u03bc\u03ae.gr",
        ],
        [*'AIa .<>"@éÉßς\u0301。', "xn--mnchen-3ya.", "Ada <"],
    ),
}
KEYS = {
    int: (["7", "-10", "0"], [*"0-+_. e"]),
    UUID: ([str(UUID(int=0xAB))], [*"-A{}", "urn:uuid:"]),
    date: (["2026-07-01"], [*"0-T ", " 00:00"]),
    datetime: (["2026-07-01 10:00:00", "2026-07-01 10:00:00.120000+02:00"], [*"0:.,TZ+-_ ", ":00"]),
    Decimal: (["1.50", "-0.001", "10"], [*"0.-+_eE ", "00000"]),
    bool: (["True", "False"], [*"tTfFRA01y"]),
}
CHANGED = [  # a class, a stored text, and two usual texts between which it is read
    (time, "10:00", "09:00:00", "10:00:01"),
    (HttpUrl, "https://B.com", "https://a.com/", "https://c.com/"),
    (HttpUrl | Literal[""] | None, "https://b.com", "https://a.com/", "https://c.com/"),
    (Path, "./b/", "a", "c"),
    (IPv6Address, "0::2", "::1", "::3"),
    (IPvAnyNetwork, "10.0.0.2", "10.0.0.1/32", "10.0.0.3/32"),
    (EmailStr, "a@B.com", "a@a.com", "a@c.com"),
    (RedisDsn, "redis://b", "redis://a:6379/0", "redis://c:6379/0"),
    (PostgresDsn, "postgres://b:05,c", "postgres://a", "postgres://c"),
    (HttpUrl, b"https://b.com/", "https://a.com/", "https://c.com/"),
    (time, 36_000, "09:00:00", "10:00:01"),
    (IPv4Address, 2, "0.0.0.1", "0.0.0.3"),
]
INDEXES = {
    "none": [],
    "plain": ["value"],
    "unique": [zkv.Index("value", unique=True)],
    "second": [zkv.Index([("rank", 1), ("value", -1)])],
    "shard key": [],
}


def is_matched(kind: Any, text: str) -> bool:
    found = [re.search(one, text) is not None for one in changed_texts(Shape(kind))]
    assert found == [compile_pattern(one).matches(text) for one in changed_texts(Shape(kind))]
    return any(found)


def drawn_texts(kind: Any, count: int) -> set[str]:
    draw, (usual, parts), texts = random.Random(1), (USUAL | KEYS)[kind], set()
    for _ in range(count):
        text = draw.choice(usual)
        for _ in range(draw.randint(1, 3)):
            at = draw.randint(0, len(text))
            text = text[:at] + draw.choice(["", draw.choice(parts)]) + text[at + draw.choice([0, 0, 1, 2, 3, 99]) :]
        texts.add(text)
    return texts


@pytest.mark.parametrize("count", [500, pytest.param(20_000, marks=pytest.mark.slow)])
@pytest.mark.parametrize("kind", USUAL, ids=lambda kind: kind.__name__)
def test_each_text_that_a_read_changes_is_matched(kind: Any, count: int) -> None:
    assert [text for text in USUAL[kind][0] if is_matched(kind, text)] == []
    missed = []
    for text in drawn_texts(kind, count):
        for read in (by_pydantic, build):
            try:
                is_changed = str(read(kind, text)) != text
            except ValueError, TypeError:
                continue
            if is_changed and not is_matched(kind, text):
                missed.append(text)
    assert missed == []


@pytest.mark.parametrize("kind", KEYS)
def test_each_key_that_a_read_changes_is_matched(kind: Any) -> None:
    shape = Shape(dict[kind, str])
    suspect = re.compile("|".join(changed_keys(shape))).search
    assert list(filter(suspect, KEYS[kind][0])) == []
    assert [key for key in drawn_texts(kind, 2_000) if not suspect(key) and read_key(shape, key) != key] == []


@pytest.mark.slow
@pytest.mark.parametrize("kind", [time, Path, PureWindowsPath, AnyUrl, IPv6Network, EmailStr])
def test_long_text_of_another_writer_is_not_refused(kind: Any) -> None:
    for text in ("1" * 300_000, "http://a/?" + "a'@:" * 75_000, "1:" * 150_000):
        is_matched(kind, text)  # it compares the store's result with that of `re`


@pytest.mark.parametrize("index", INDEXES)
@pytest.mark.parametrize(("kind", "text", "lower", "higher"), CHANGED)
def test_queries_see_the_text_that_a_read_returns(kind: Any, text: Any, lower: str, higher: str, index: str) -> None:
    shop, model = Shop(), create_model("Thing", id=int, rank=int, value=kind)
    if index == "shard key":
        shop.run(shop.client.shard_collection(Namespace("shop", "things"), {"value": "hashed"}))
    stored = [{"rank": 1, "value": one} for one in (lower, text, higher)]
    things = holding(model, *stored, indexes=INDEXES[index], shop=shop)
    first, value, last = (things.find_one({"id": id}).value for id in range(3))
    between = value if kind in (IPv4Address, IPv6Address) else {"$gt": first, "$lt": last}  # such a range is refused
    for filter in ({"value": value}, {"rank": 1, "value": between}):
        assert ([one.id for one in things.find(filter)], things.count_documents(filter)) == ([1], 1)
    assert list(map(str, things.distinct("value"))) == list(map(str, (first, value, last)))
    assert things.count_documents({"value": {"$ne": value}}) == 2
    assert [one.id for one in things.find({"rank": 1}, sort="value")] == [0, 1, 2]
    assert things.update_one({"value": value}, {"$set": {"rank": 2}}).modified_count == 1
    assert things.delete_many({"value": value}).deleted_count == 1


@pytest.mark.parametrize("path", ["times", "slots.at", "by_day.monday"])
@pytest.mark.parametrize("has_index", [False, True])
def test_text_within_a_field_is_found(path: str, has_index: bool) -> None:
    class Slot(BaseModel):
        at: time

    class Week(BaseModel):
        times: list[time]
        slots: list[Slot]
        by_day: dict[str, time]

    stored = {"times": ["09:00:00", "10:00"], "slots": [{"at": "10:00"}], "by_day": {"monday": "10:00"}}
    weeks = holding(Week, stored, indexes=[path] if has_index else [])
    assert weeks.count_documents({path: time(10)}) == 1
    assert weeks.count_documents({path: "10:00"}) == 1


@pytest.mark.parametrize("has_index", [False, True])
@pytest.mark.parametrize(
    ("kind", "stored", "value"),
    [
        (list[time] | Literal["all"], ["10:00"], time(10)),
        (list[date] | str, ["2026-07-01"], date(2026, 7, 1)),
        (dict[str, time], {"a": "10:00"}, {"a": time(10)}),
        (dict[str, int], {"a": "5"}, {"a": 5}),
        (dict[int, str], {"007": "a"}, {7: "a"}),
        (list[tuple[time, time]], [["10:00", "11:00"]], (time(10), time(11))),
        (Annotated[HttpUrl | str, Field(union_mode="left_to_right")], "https://a.com", HttpUrl("https://a.com")),
        (Annotated[UUID | str, Field(union_mode="left_to_right")], UUID(int=7).hex, UUID(int=7)),
        (Annotated[int | str, Field(union_mode="left_to_right")], "007", 7),
        (Secret[date], "2026-07-01", date(2026, 7, 1)),
    ],
)
def test_value_within_a_union_or_container_is_found(kind: Any, stored: Any, value: Any, has_index: bool) -> None:
    things = holding(create_model("Thing", value=kind), {"value": stored}, indexes=["value"] if has_index else [])
    assert things.count_documents({"value": value}) == 1


class Stock(BaseModel):
    count: int


@pytest.mark.parametrize("indexes", [[], [zkv.Index("$**")]])
@pytest.mark.parametrize(
    ("kind", "stored", "key"),
    [
        (time, "10:00", "10:00:00"),
        (int, "007", "7"),
        (UUID, UUID(int=7).hex, str(UUID(int=7))),
        (date, "0", "1970-01-01"),
    ],
)
def test_key_that_a_read_changes_keeps_its_value(kind: Any, stored: str, key: str, indexes: Any) -> None:
    documents = [{"slots": {stored: {"count": 5, "note": "kept"}}}] * 3
    things = holding(create_model("Thing", id=int, slots=dict[kind, Stock]), *documents, indexes=indexes)
    assert things.count_documents({f"slots.{key}.count": 5}) == 3
    things.replace_one({"id": 0}, things.find_one({"id": 0}))
    things.update_one({"id": 1}, {"$inc": {f"slots.{key}.count": 1}})
    migrate(things)
    assert [one["slots"] for one in things.raw.find()] == [{key: {"count": n, "note": "kept"}} for n in (5, 6, 5)]


def test_write_refuses_two_keys_that_are_read_as_one() -> None:
    things = holding(create_model("Thing", counts=dict[int, int]), {"counts": {"7": 1, "007": 2}})
    with pytest.raises(zkv.DocumentError, match="two keys"):
        things.update_one({}, {"$inc": {"counts.8": 1}})


@pytest.mark.parametrize(
    ("kind", "stored"),
    [(HttpUrl, "https://a.com"), (EmailStr, "a@B.com"), (IPv4Address, 2), (time, 60), (datetime, 60)],
)
def test_id_is_found_by_the_value_that_a_read_returns(kind: Any, stored: Any) -> None:
    things = holding(create_model("Thing", id=kind, hits=(int, 0)), {"_id": stored})
    thing = things.find_one({})
    filter = {"id": thing.id}
    assert things.update_one(filter, {"$inc": {"hits": 1}}, upsert=True).matched_count == 1
    assert [things.find_one(filter).hits, *(one.hits for one in things.find(filter))] == [1, 1]
    assert things.delete_one(filter).deleted_count == 1
    assert things.find_one(filter) is None
    assert things.insert_one(thing).inserted_id == thing.id


def test_hit_by_a_usual_id_needs_as_many_requests_as_with_a_text() -> None:
    def requests(kind: Any) -> int:
        shop = Shop()
        things = holding(create_model("Thing", id=kind, hits=(int, 0)), {"_id": "a/b"}, shop=shop)
        for _ in range(3):
            before = shop.memory.requests
            assert things.find_one({"id": kind("a/b")})
            assert things.update_one({"id": kind("a/b")}, {"$inc": {"hits": 1}}).modified_count == 1
        return shop.memory.requests - before

    assert requests(Path) == requests(str)


def test_upsert_by_id_outlasts_a_rival_that_inserts_and_deletes() -> None:
    shop, model, id = Shop(), create_model("Thing", id=Path, hits=(int, 0)), Path("a")
    things, rival = holding(model, {"_id": "b"}, shop=shop), database(shop).things
    things.find_one({"id": id})  # builds the guard index
    write, rounds = shop.memory.on_rows, [5]

    def beside_rival(request: Any) -> Any:
        if request.kind in (READ, SCAN) or not rounds[0]:
            return write(request)
        shop.memory.on_rows, rounds[0] = write, rounds[0] - 1
        rival.insert_one({"_id": "a"})
        try:
            return write(request)
        finally:
            rival.delete_one({"_id": "a"})
            shop.memory.on_rows = beside_rival

    shop.memory.on_rows = beside_rival
    assert things.update_one({"id": id}, {"$inc": {"hits": 1}}, upsert=True).upserted_id == id
    assert rounds == [0]


class Page(BaseModel):
    url: HttpUrl


def validated(pages: Any, monkeypatch: pytest.MonkeyPatch, url: str) -> int:
    """Count the documents of which the explanation of a query builds a model."""
    mapping, loaded = pages._declared.mapping, []
    with monkeypatch.context() as patch:
        patch.setattr(mapping, "load", lambda one, load=mapping.load: loaded.append(one["_id"]) or load(one))
        assert pages.find({"url": url}).explain()["executionStats"]["totalDocsExamined"] <= 2
    return len(set(loaded))


def test_index_still_serves_beside_an_unusual_text(monkeypatch: pytest.MonkeyPatch) -> None:
    usual, unusual = "https://user@a.com/7", "https://b.com"
    pages = holding(Page, *({"url": f"https://user@a.com/{n}"} for n in range(100)), indexes=["url"])
    assert validated(pages, monkeypatch, usual) == 0
    pages.raw.insert_one({"url": unusual})
    assert [validated(pages, monkeypatch, one) for one in (usual, unusual)] == [1, 1]
    migrate(pages)
    assert validated(pages, monkeypatch, unusual) == 0


@pytest.mark.parametrize(
    ("kind", "other", "value"), [(UUID | list[UUID], [UUID(int=1)], UUID(int=2)), (str | dict[str, int], {"a": 1}, "b")]
)
def test_index_serves_a_scalar_of_a_union(kind: Any, other: Any, value: Any) -> None:
    things = holding(create_model("Thing", value=kind), *[{"value": other}] * 20, {"value": value}, indexes=["value"])
    assert things.find({"value": value}).explain()["executionStats"]["totalDocsExamined"] == 1


def test_many_changed_texts_are_found() -> None:
    pages = holding(Page, *({"url": f"https://a{n}.com"} for n in range(150)), indexes=["url"])
    assert pages.count_documents({"url": {"$gt": "https://a.com/"}}) == 150
