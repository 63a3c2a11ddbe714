"""A plain text index of an earlier release serves until it is rebuilt in the ranked form, and meanwhile."""

from contextlib import nullcontext
from dataclasses import dataclass
from typing import Any

import pytest

import zkv
from tests.client.models.memory_database import database
from tests.documents.store.searched import forms, plain_text_indexes
from tests.documents.store.shop import USERS, Shop, ids_of
from tests.documents.store.stepping import all_of, at_each_step, checked_content, keep_house, restore
from tests.documents.store.tenant_shop import APP, INVOICES, TenantShop, invoices_of
from zkv.client.migrations.collections import CollectionRun
from zkv.client.migrations.declarations import DeclaredCollection
from zkv.client.migrations.report import MigrationReport
from zkv.documents.errors import Code
from zkv.documents.slow_queries import READ_MIN, SlowQuery
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.index_builds.templates import Wanted, replace_template
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.text.search import BY_SCORE, search_filter

pytestmark = pytest.mark.rule(43)

TEXT = {"key": {"t": "text"}, "name": "t_text"}
NOTES = [{"_id": 1, "t": "happy shipping"}, {"_id": 2, "t": "ships"}, {"_id": 3, "t": "tea"}]
SHIP = {"$text": {"$search": "ship"}}


def with_plain_index(**options: Any) -> Shop:
    shop = Shop()
    with plain_text_indexes():
        shop.run(shop.client.create_indexes(USERS, [TEXT | options]))
    shop.insert(*NOTES)
    return shop


def best(shop: Shop) -> list[list[int]]:
    return [ids_of(shop.find(filter, sort=BY_SCORE, limit=5)) for filter in (SHIP, search_filter("happy shipp"))]


def test_the_upkeep_rebuilds_a_plain_index() -> None:
    shop = with_plain_index()
    assert (forms(shop), best(shop)) == (["plain"], [[2, 1], [1]])
    keep_house(shop)
    assert (forms(shop), best(shop)) == (["own words"], [[2, 1], [1]])
    assert checked_content(shop)["users"][0] == ["t_text"]


def test_writes_and_open_cursors_go_on_at_each_step_of_the_rebuild() -> None:
    for shop, rebuild in at_each_step(with_plain_index, lambda shop: shop.new_client().finish_builds()):
        assert "writeErrors" not in shop.insert({"_id": 4, "t": "happy shipper ship ship"})
        cursor = shop.run(shop.client.find(USERS, filter=SHIP))
        found = shop.run(cursor.next_batch(1))
        rebuild.finish()
        found += shop.run(cursor.next_batch(10))
        assert (len(found), forms(shop), best(shop)) == (3, ["own words"], [[4, 2, 1], [1, 4]])
        assert shop.run(shop.client.validate(USERS))["valid"]


def test_a_slow_search_says_how_the_index_is_rebuilt() -> None:
    shop, slow = with_plain_index(), list[SlowQuery]()
    shop.insert(*[{"t": "tea"} for _ in range(READ_MIN)])
    shop.client = DocumentStore(lambda: shop.environment()._replace(report_slow=slow.append))
    assert ids_of(shop.find(search_filter("shipp"))) == [1]
    assert "zkv upgrade finish" in slow[0].advice


def test_a_unique_index_keeps_its_rule() -> None:
    shop = with_plain_index()
    shop.run(shop.client.drop_indexes(USERS, "*"))
    shop.run(shop.client.delete(USERS, [{"q": {"_id": 2}, "limit": 1}]))
    shop.run(shop.client.create_indexes(USERS, [TEXT | {"unique": True}]))
    keep_house(shop)
    assert forms(shop) == ["plain"]
    assert shop.insert({"t": "green tea"})["writeErrors"][0]["code"] == Code.DuplicateKey


def test_a_failed_rebuild_leaves_the_plain_index(monkeypatch: pytest.MonkeyPatch) -> None:
    shop = with_plain_index()
    monkeypatch.setattr(limits, "INDEX_ENTRIES_MAX", 2)
    with pytest.raises(zkv.DocumentError, match="stays as it is"):
        keep_house(shop)
    keep_house(shop)
    assert (forms(shop), best(shop)) == (["plain"], [[2, 1], [1]])
    assert "keeps an older form" in shop.run(shop.client.validate(USERS))["warnings"][0]


@pytest.mark.parametrize("is_ranked", [False, True])
def test_restored_rows_keep_their_form(is_ranked: bool) -> None:
    shop, other = with_plain_index(), Shop()
    if is_ranked:
        keep_house(shop)
    other.insert({})
    restore(other, dict(shop.memory.rows))
    other.client = other.new_client()
    assert (forms(other), best(other)) == (forms(shop), [[2, 1], [1]])


def test_a_transaction_ranks_its_own_writes() -> None:
    shop = Shop()
    transaction = shop.client.begin_transaction()

    def run(steps: Any) -> Any:
        return shop.run(transaction.within(steps))

    run(transaction.store.create_indexes(USERS, [TEXT]))
    run(transaction.store.insert(USERS, NOTES))
    shop.run(transaction.commit())
    transaction = shop.client.begin_transaction()
    run(transaction.store.update(USERS, [{"q": {"_id": 3}, "u": {"t": "ship ships"}}]))
    run(transaction.store.delete(USERS, [{"q": {"_id": 2}, "limit": 1}]))
    found = run(all_of(transaction.store.find(USERS, filter=search_filter("sh"), sort=BY_SCORE, limit=2)))
    assert (forms(shop), ids_of(found), best(shop)[0]) == (["own words"], [3, 1], [2, 1])


def test_a_tenant_gets_the_form_of_the_template() -> None:
    shop = TenantShop()
    for name, form in (("acme", plain_text_indexes), ("globex", nullcontext)):
        with form():
            shop.run(replace_template(shop.client._state, Namespace(APP, "invoices"), Wanted([TEXT]), prune=False))
        shop.create(name)
        shop.run(shop.block(name)[1].insert(invoices_of(name), NOTES))
    assert (forms(shop, INVOICES), forms(shop, invoices_of("globex"))) == (["plain"], ["own words"])


@dataclass
class Note:
    id: int
    t: str
    title: str = "ship"


def test_a_migration_rebuilds_the_index() -> None:
    shop = Shop()
    with plain_text_indexes():
        notes = database(shop).collection("users", Note, indexes=[zkv.Index([("t", "text")])])
        notes.insert_one(Note(1, "shipping"))

    def migrate(*, is_check: bool = False) -> tuple[list[str], list[str]]:
        declared, report = (
            DeclaredCollection([notes._declared], [], [notes._declared.indexes]),
            MigrationReport(is_check),
        )
        shop.run(CollectionRun(shop.client, USERS, declared, report).indexes(prune=False))
        return [step.what for step in report.steps], forms(shop)

    assert migrate(is_check=True) == (["rebuild the index t_text"], ["plain"])
    assert migrate() == (["rebuild the index t_text"], ["own words"])
    assert migrate() == ([], ["own words"])


@pytest.mark.parametrize(("field", "expected"), [("t", [["1"]]), ("title", [])], ids=["kept", "replaced"])
def test_a_check_names_the_documents_that_the_rebuild_will_refuse(
    monkeypatch: pytest.MonkeyPatch, field: str, expected: list[list[str]]
) -> None:
    shop, report = Shop(), MigrationReport(is_check=True)
    monkeypatch.setattr(limits, "INDEX_ENTRIES_MAX", 10)
    with plain_text_indexes():
        old = database(shop).collection("users", Note, indexes=[zkv.Index([("t", "text")])])
        old.insert_many([Note(1, "".join(map(chr, range(0x4E00, 0x4E20)))), Note(2, "tea")])
        notes = database(shop).collection("users", Note, indexes=[zkv.Index([(field, "text")])])
        declared = DeclaredCollection([notes._declared], [], [notes._declared.indexes])
        shop.run(CollectionRun(shop.client, USERS, declared, report).documents(lambda *_: None))
    assert [one.examples for one in report.warnings if "t_text will fail" in one.what] == expected


def test_older_forms_of_a_model_rank_by_what_is_stored() -> None:
    shop = Shop()
    notes = database(shop).collection("users", Note, indexes=[zkv.Index([("t", "text"), ("title", "text")])])
    notes.insert_many([Note(1, "ship tea", "tea"), Note(2, "ship", "tea")])
    notes.raw.insert_one({"_id": 3, "t": "ship tea cake"})
    ranking = [(note.id, score) for note, score in notes.search("ship").with_scores()]
    assert [id for id, _ in ranking] == [2, 1, 3]
    assert [(note.id, score) for note, score in notes.search("ship", limit=2).with_scores()] == ranking[:2]
