"""Indexes that cannot work are refused when they are declared. No test here sends a request to a cluster."""

import sys
from dataclasses import dataclass, make_dataclass
from datetime import datetime, time
from decimal import Decimal
from enum import Enum, IntEnum, StrEnum
from pathlib import Path
from typing import Annotated, Any, Literal, NewType, TypedDict
from uuid import UUID

import pytest
from pydantic import BaseModel, BeforeValidator, Field, HttpUrl, Json, RootModel, SecretStr, create_model

import zkv
from tests.client.models.memory_database import database
from tests.documents.store.shop import Shop
from zkv import Index
from zkv.documents.collation import icu
from zkv.documents.errors import Code
from zkv.documents.store.layout.limits import INDEX_FIELDS_MAX, INDEXES_MAX


@dataclass
class Block:
    text: str
    size: int = 0


@dataclass
class Tree:
    children: "list[Tree]"
    block: Block


@dataclass
class Page:
    title: str
    body: str
    extra: dict[str, Any]


class Entry(TypedDict):
    text: str


class Open(BaseModel, extra="allow"):
    size: int


class Aliased(BaseModel):
    key: str = Field(alias="_id")
    blocks: list[Block] = Field(alias="b")


class Custom:
    """Only a serializer knows what is stored for it."""


type Words = list[str]
Color, Level = StrEnum("Color", ["red"]), IntEnum("Level", ["low"])
Mixed, Pair = Enum("Mixed", {"one": 1, "two": "two"}), Enum("Pair", {"one": ("a", "b")})
TITLE, BODY = Index([("title", "text")]), Index([("body", "text")])
IGNORING_CASE = {"locale": "en", "strength": 2}


@pytest.fixture
def app() -> zkv.App:
    return zkv.App("wiki")


def declare(app: zkv.App, annotation: Any, path: str) -> None:
    app.collection("pages", make_dataclass("Page", [("a", annotation)]), indexes=[Index([(path, "text")])])


@pytest.mark.parametrize(
    ("annotation", "path", "advice"),
    [
        (list[Block], "a", "such as `a.text`;"),
        (Block | None, "a", "such as `a.text`;"),
        (Entry, "a", "such as `a.text`;"),
        (Tree, "a", "such as `a.block.text`;"),
        (dict[str, str], "a", "such as `a.KEY`;"),
        (list[Block], "a.size", "leave it out"),
        (Open, "a.size", "leave it out"),
        (dict[str, int], "a.en", "leave it out"),
        *[(one, "a", "leave it out") for one in (int, bool, bytes, Decimal, UUID, datetime, Level, Literal[1, None])],
        *[(one, "a", "leave it out") for one in (list[int], list[list[str]], int | float, RootModel[int])],
    ],
)
def test_text_index_without_texts_is_refused(app: zkv.App, annotation: Any, path: str, advice: str) -> None:
    with pytest.raises(zkv.InvalidRequest, match=f"`{path}` never holds one") as refused:
        declare(app, annotation, path)
    assert advice in refused.value.advice


@pytest.mark.parametrize(
    ("annotation", "path"),
    [
        *[(one, "a") for one in (str, Any, object, int | str, str | None, Block | str, NewType("Name", str), Words)],
        *[(one, "a") for one in (list, list[Any], list[str] | None, set[str], tuple[int, str], list[Block | str])],
        *[(one, "a") for one in (Color, list[Color], Mixed, Pair, Literal["a", 1], Annotated[str, "note"])],
        *[(one, "a") for one in (Path, time, HttpUrl, SecretStr, RootModel[list[str]], Custom)],
        *[(one, "a.text") for one in (Block, list[Block], Entry, Open, Any, dict, dict[str, str], list[dict])],
        *[(one, "a.size") for one in (Block | dict[str, str], Block | list[dict[str, str]])],
        (dict[str, Block], "a.en.text"),
        (Tree, "a.children.children.block.text"),
        (list[Block], "$**"),
    ],
)
def test_text_index_is_accepted_wherever_a_text_can_be(app: zkv.App, annotation: Any, path: str) -> None:
    declare(app, annotation, path)


@pytest.mark.parametrize("annotation", [Json[list[int]], Annotated[int, BeforeValidator(len)]])
def test_text_that_a_validator_converts_can_be_indexed(app: zkv.App, annotation: Any) -> None:
    app.collection("pages", create_model("Page", a=(annotation, ...)), indexes=[Index([("a", "text")])])


def test_aliases_weights_and_wildcards(app: zkv.App) -> None:
    for at, path in enumerate(["key", "_id", "blocks.text", "b.text"]):
        app.collection(f"pages{at}", Aliased, indexes=[Index([(path, "text")])])
    app.collection("all", Aliased, indexes=[Index([("$**", "text")], weights={"blocks": 5})])
    for index in Index([("b", "text")]), Index([("key", "text")], weights={"b": 5}):
        with pytest.raises(zkv.InvalidRequest, match=r"such as `b\.text`"):
            app.collection("pages", Aliased, indexes=[index])


IMPOSSIBLE = {
    "at most one text index": [TITLE, BODY],
    "two different indexes with the name title_1": ["title", Index("title", unique=True)],
    "two different indexes with the name x": [Index("title", name="x"), Index("body", name="x")],
    "two different indexes with the name body_1": ["body", Index("body", collation=IGNORING_CASE)],
    "both title_1 and x, which have the same fields": ["title", Index("title", name="x", hidden=True)],
    f"at most {INDEX_FIELDS_MAX} fields": [Index([(f"extra.a{at}", 1) for at in range(INDEX_FIELDS_MAX + 1)])],
    "the index title_1: The field 'uniqe' is not valid": [Index("title", uniqe=True)],
    "TTL indexes are single-field": [Index([("extra.a", 1), ("extra.b", 1)], expireAfterSeconds=1)],
    "default_language is not valid": [Index([("title", "text")], default_language="klingon")],
    r"\$ne is not supported": [Index("title", partialFilterExpression={"body": {"$ne": "a"}})],
}


@pytest.mark.parametrize("rule", IMPOSSIBLE)
@pytest.mark.parametrize("model", [Page, None])
def test_impossible_set_is_refused_and_leaves_no_trace(app: zkv.App, rule: str, model: Any) -> None:
    for one in app, app.aio:
        with pytest.raises(zkv.InvalidRequest, match=f"wiki.pages cannot have.*{rule}"):
            one.collection("pages", model, per_tenant=True, indexes=IMPOSSIBLE[rule])
    assert app._declared.collections() == {}


@pytest.mark.slow
def test_too_many_indexes(app: zkv.App) -> None:
    indexes = [f"extra.a{at}" for at in range(INDEXES_MAX + 1)]
    with pytest.raises(zkv.InvalidRequest, match=f"at most {INDEXES_MAX} indexes"):
        app.collection("pages", Page, indexes=indexes)
    app.collection("pages", Page, indexes=indexes[1:])
    with pytest.raises(zkv.InvalidRequest, match=f"at most {INDEXES_MAX} indexes"):
        app.collection("pages", Page, indexes=indexes[:1])


@pytest.mark.parametrize("model", [Page, make_dataclass("Summary", [("body", str)]), None])
def test_handles_of_a_collection_cannot_have_two_text_indexes(app: zkv.App, model: Any) -> None:
    app.collection("pages", Page, per_tenant=True, indexes=[TITLE, Index("body", unique=True)])
    with pytest.raises(zkv.InvalidRequest, match=r"at most one text index.*all its handles"):
        app.collection("pages", model, per_tenant=True, indexes=[BODY])
    assert [one["name"] for one in app._declared.collections()["pages"].specs] == ["title_text", "body_1"]
    app.collection("pages", model, per_tenant=True, indexes=["body"])


def test_possible_sets_are_accepted(app: zkv.App) -> None:
    app.collection("repeated", Page, indexes=["title", "title", TITLE, TITLE, "_id"])
    app.collection("ruled", Page, indexes=["title", Index("title", name="x", unique=True)])
    exact, id = Index("title", name="x", collation={"locale": "simple"}), Index("_id", collation=IGNORING_CASE)
    app.collection("with_default_collation", Page, indexes=["title", exact, id])
    for seconds in 1, 2:  # as in a notebook
        app.collection("changed", Page, indexes=[Index("extra.at", expireAfterSeconds=seconds)])


def test_process_without_icu_can_declare_its_collations(app: zkv.App, monkeypatch: pytest.MonkeyPatch) -> None:
    def lacking(_: str) -> None:
        raise zkv.DocumentError("this collation needs ICU", Code.NotImplemented)

    monkeypatch.setattr(icu, "defaults", lacking)
    app.collection("without_icu", Page, indexes=[Index("title", collation={"locale": "th"})])


@pytest.mark.parametrize("is_pydantic", [False, True])
def test_model_that_names_a_later_class_is_checked_at_its_first_call(
    monkeypatch: pytest.MonkeyPatch, is_pydantic: bool
) -> None:
    hint = "list[Later]"
    model = create_model("Early", a=(hint, ...)) if is_pydantic else make_dataclass("Early", [("a", hint)])
    pages = [database(Shop()).collection("pages", model, indexes=[Index([(one, "text")])]) for one in ("a.text", "a")]
    monkeypatch.setattr(sys.modules[__name__], "Later", Block, raising=False)
    pages[0].insert_one(model(a=[Block("Ask for a laptop")]))
    assert pages[0].search("laptop").count() == 1
    with pytest.raises(zkv.InvalidRequest, match="`a` never holds one"):
        pages[1].insert_one(model(a=[]))
