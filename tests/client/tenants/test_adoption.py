"""`zkv tenants adopt` copies shared collections into tenants."""

import json
from dataclasses import dataclass
from itertools import count
from typing import Any
from uuid import UUID

import pytest
from bson import Binary, Int64, ObjectId, Timestamp
from typer.testing import CliRunner

import zkv
from zkv.cli.data.tenants import app as commands
from zkv.client.documents.blocking import _run
from zkv.client.migrations import adoption
from zkv.client.migrations.adoption import Adopted
from zkv.documents.store.layout.collection import Namespace

pytestmark = pytest.mark.cluster


@pytest.fixture
def shared(app) -> zkv.Collection:
    return app.client.documents("billing").invoices


def adopt(app: zkv.App, *names: str, by: str = "org", progress: Any = lambda *_: None) -> list[Adopted]:
    return adoption.adopt(app.client, "billing", names or ["invoices"], by, progress)


def of(app: zkv.App, tenant: str) -> zkv.Collection:
    return app.client.documents(f"billing:{tenant}").invoices


def create(shared: zkv.Collection, **options: Any) -> None:
    _run(shared._scope, shared._scope.store().create_collection(Namespace("billing", "invoices"), options))


@pytest.mark.parametrize("sharded", [False, True])
def test_each_tenant_gets_its_documents_and_all_indexes(app, shared, sharded, monkeypatch):
    monkeypatch.setattr(adoption, "BUFFER_BYTES", 200)
    if sharded:
        monkeypatch.setattr("zkv.documents.store.spreading.cut_requests.spread_created", lambda *_: iter(()))
        app.client.documents("billing").create_collection("invoices", sharded=True)
    values = ["a", "new", 7, Int64(7), Binary.from_uuid(UUID(int=1)), ObjectId(b"twelve bytes")]
    shared.create_index([("of.org", 1), ("number", 1)], unique=True)
    shared.create_index([("title", "text")])
    shared.create_index("tags")
    documents = [
        {"_id": id, "of": {"org": org}, "number": id, "title": "open bill", "tags": [1, 2], "at": [Timestamp(0, 0)]}
        for id, org in enumerate(2 * values)
    ]
    shared.insert_many(documents)
    before = shared.find(sort=[("_id", 1)]).to_list()
    assert adopt(app, by="of.org") == [Adopted("invoices", 12, 5, 12)]
    assert adopt(app, by="of.org") == [Adopted("invoices", 12, 5, 0)]
    assert set(app.tenants) == {"a", "b", "new", "7", str(UUID(int=1)), b"twelve bytes".hex()}
    assert shared.find(sort=[("_id", 1)]).to_list() == before
    assert of(app, "7").find().to_list() == [before[at] for at in (2, 3, 8, 9)]
    assert of(app, "7").index_information() == shared.index_information()
    assert of(app, "7").count_documents({"$text": {"$search": "bill"}}) == 4
    assert _run(shared._scope, shared._scope.store().validate(Namespace("billing:7", "invoices")))["valid"]
    with pytest.raises(zkv.DocumentError, match="duplicate"):
        of(app, "7").insert_one({"of": {"org": 7}, "number": 2})


def test_the_next_release_prunes_the_declared_indexes_and_keeps_optional_fields(app):
    @dataclass
    class Invoice:
        org: str
        number: int
        code: str | None = None

    code = zkv.Index("code", unique=True)
    old = app.client.app("billing")
    before = old.collection("invoices", Invoice, indexes=[zkv.Index([("org", 1), ("number", 1)], unique=True), code])
    before.insert_many([Invoice("a", 1), Invoice("a", 2), Invoice("c", 1, "x")])
    old.migrate()
    adopt(app)
    invoices = app.collection("invoices", Invoice, per_tenant=True, indexes=[zkv.Index("number", unique=True), code])
    app.migrate(prune=True)
    with app.tenant("a"):
        invoices.insert_one(Invoice("a", 3))
        assert sorted(invoices.raw.index_information()) == ["_id_", "code_1", "number_1"]
        assert invoices.count_documents({"code": None}) == 3


@pytest.mark.parametrize(
    ("values", "message"),
    [
        (["c", None, 1.0, True, ["c"], "", "x" * 2_000, {}], "in 7 documents of invoices, such as 1, 2, 3, 4, 5, 6, 7"),
        (["c", 7, "7"], "the values 7 and '7' of `org` in invoices differ, but both mean the tenant '7'"),
        (["c", "C"], "the values 'c' and 'C' of `org` in invoices are equal in its collation"),
    ],
)
def test_unusable_values_are_named_before_anything_is_written(app, shared, values, message):
    create(shared, collation={"locale": "en", "strength": 2})
    shared.insert_many([{"_id": id, "org": one} for id, one in enumerate(values)])
    app.client.documents("billing").payments.insert_one({"org": "d"})
    with pytest.raises(zkv.NotPossible, match=message) as refusal:
        adopt(app, "payments", "invoices")
    assert (refusal.value.effect, list(app.tenants)) == ("none", ["a", "b"])


def test_the_copy_has_the_options_and_also_the_documents_that_its_validator_refuses(app, shared):
    create(shared, collation={"locale": "en", "strength": 2}, validator={"total": {"$gt": 0}})
    store = shared._scope.store().without_validation()
    _run(shared._scope, store.insert(Namespace("billing", "invoices"), [{"_id": "X", "org": "a"}]))
    adopt(app)
    assert of(app, "a").find_one({"_id": "x"}) == {"_id": "X", "org": "a"}
    with pytest.raises(zkv.DocumentError, match="validation"):
        of(app, "a").insert_one({"total": 0})


def test_absent_and_capped_collections_are_refused(app, shared):
    with pytest.raises(zkv.NotPossible, match="app billing has no shared collection invoices"):
        adopt(app)
    create(shared, capped=True, size=10_000)
    with pytest.raises(zkv.NotPossible, match="invoices is capped"):
        adopt(app)


@pytest.mark.parametrize(
    ("tenant", "document", "message"),
    [
        ("a", {"_id": 1, "org": "a", "paid": True}, "'a' has another document 1"),
        ("b", {"_id": 1, "org": "a"}, "'b' has another document 1"),
        ("a", {"_id": 1, "org": "a"}, "'a' has other indexes or options"),
    ],
)
def test_different_data_in_a_tenant_is_kept_and_named(app, shared, tenant, document, message):
    shared.create_index("number", unique=True, sparse=True)
    shared.insert_many([{"_id": id, "org": org} for id, org in enumerate("caa")])
    of(app, tenant).insert_one(document)
    with pytest.raises(zkv.NotPossible, match=message):
        adopt(app)
    assert (of(app, tenant).find().to_list(), list(app.tenants)) == ([document], ["a", "b"])
    of(app, tenant).drop()
    assert adopt(app) == [Adopted("invoices", 3, 2, 3)]


def test_a_stopped_run_is_completed_by_the_next(app, shared, monkeypatch):
    shared.insert_many([{"_id": id, "org": "ac"[id % 2]} for id in range(6)])
    usual, calls = adoption._Copy._insert, count()

    def insert(*arguments: Any) -> int:
        if next(calls) == 3:
            raise zkv.Timeout("no reply")
        return usual(*arguments)

    monkeypatch.setattr(adoption, "BUFFER_BYTES", 0)
    monkeypatch.setattr(adoption._Copy, "_insert", insert)
    with pytest.raises(zkv.Timeout):
        adopt(app)
    assert adopt(app) == [Adopted("invoices", 6, 2, 3)]


@pytest.mark.parametrize("moment", ["reading invoices", "copying invoices", "copying payments"])
@pytest.mark.parametrize("change", ["insert", "update", "delete", "index"])
def test_a_change_of_the_source_fails_the_run(app, shared, moment, change):
    shared.insert_many([{"_id": 1, "org": "a"}, {"_id": 2, "org": "c"}])
    app.client.documents("billing").payments.insert_one({"org": "a"})
    changes = {
        "insert": lambda: shared.insert_one({"org": "d"}),
        "update": lambda: shared.update_one({"_id": 1}, {"$set": {"paid": True}}),
        "delete": lambda: shared.delete_one({"_id": 2}),
        "index": lambda: shared.create_index("paid"),
    }
    with pytest.raises(zkv.NotPossible, match=r"invoices has changed during the copy.*stop all writers"):
        adopt(app, "invoices", "payments", progress=lambda doing, *_: doing == moment and changes[change]())


def test_a_copy_that_differs_fails_the_verification(app, shared):
    shared.insert_one({"_id": 1, "org": "a"})
    with pytest.raises(zkv.NotPossible, match="the copy of invoices in the tenant 'a' differs from its source"):
        adopt(app, progress=lambda doing, *_: doing == "copying invoices" and of(app, "a").insert_one({"_id": 1}))


def test_the_command_prints_its_counts(app, shared):
    shared.insert_one({"org": "c"})
    result = CliRunner().invoke(commands, ["adopt", "billing", "--by", "org", "invoices", "--json"])
    assert json.loads(result.stdout) == [{"collection": "invoices", "documents": 1, "tenants": 1, "copied": 1}]
