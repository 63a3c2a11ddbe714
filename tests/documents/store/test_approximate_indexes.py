"""Collated indexes of release 0.3.0 give right results, and are rebuilt.

The file of rows is what commit 31edf707 has stored in a MemoryStore. `users` has a unique, a compound and a wildcard
index with collations. `words` and `twins` have a default collation, and `visits` has a partial TTL index.
"""

import json
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest

from tests.documents.store.shop import USERS, Shop
from tests.documents.store.stepping import (
    Running,
    all_of,
    at_each_step,
    checked_content,
    expire_leases,
    keep_house,
    restore,
)
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.catalogue.index_library_versions import _numbers
from zkv.documents.store.layout.collection import Index, Namespace
from zkv.documents.store.planning.min_max import Bounds

ROWS = Path(__file__).parents[2] / "released" / "collated-31edf707.json"
WORDS, TWINS, VISITS = (Namespace("shop", name) for name in ("words", "twins", "visits"))
CASELESS = {"locale": "en", "strength": 2}
STORED, OTHER = "Th\u1ee7y", "Th\u1ee5y"  # their approximate keys are equal
HIRAGANA, KATAKANA = "\u304b", "\u30ab"  # only their approximate keys differ


def upgraded(*kept: Namespace) -> Shop:
    shop = Shop()
    shop.memory.has_table = True
    shop.random.seed(2)  # new collections get other ids than the stored ones
    restore(shop, {bytes.fromhex(key): (0, bytes.fromhex(row)) for key, row in json.loads(ROWS.read_text()).items()})
    for namespace in (USERS, WORDS, TWINS, VISITS):
        if namespace not in kept:
            shop.run(shop.client.drop_collection(namespace))
    shop.run(shop.client.collect_garbage())
    return shop


def indexes(shop: Shop, namespace: Namespace) -> tuple[Index, ...]:
    return shop.run(shop.client._state.catalogue.current(namespace)).indexes


def approximate(shop: Shop, namespace: Namespace) -> list[str]:
    return [index.name for index in indexes(shop, namespace) if index.is_approximate]


def ids(shop: Shop, namespace: Namespace, filter: dict[str, Any], **options: Any) -> list[Any]:
    client = shop.client.with_collation(options.pop("collation", CASELESS if namespace == USERS else {}))
    return [one["_id"] for one in shop.run(all_of(client.find(namespace, filter=filter, **options)))]


def codes(shop: Shop, namespace: Namespace, *documents: dict[str, Any]) -> list[int]:
    return [error["code"] for error in shop.run(shop.client.insert(namespace, documents)).get("writeErrors", ())]


def expect_right_results(shop: Shop) -> None:
    for hint in (None, "name_1"):
        assert ids(shop, USERS, {"name": STORED.upper()}, hint=hint) == [0]
        assert ids(shop, USERS, {"name": OTHER}, hint=hint) == []
        assert ids(shop, USERS, {"name": "\u3070\u3059"}, hint=hint) == [1]
        assert ids(shop, USERS, {}, sort={"name": 1}, hint=hint) == [4, 2, 3, 0, 1]
    assert ids(shop, USERS, {"tags": "A\u00f1o 012"}, collation={"locale": "es", "numericOrdering": True}) == [2]
    phonebook = {"locale": "de_AT@collation=phonebook", "strength": 1}
    assert [ids(shop, USERS, {"city.name": name}, collation=phonebook) for name in ("stra\xdfe", "strasse")] == [
        [3],
        [],
    ]
    assert [ids(shop, WORDS, {"_id": name}) for name in (STORED.upper(), OTHER)] == [[STORED], []]
    assert shop.run(shop.client.update(WORDS, [{"q": {"_id": OTHER}, "u": {"$set": {"a": 1}}}]))["n"] == 0
    refusal = Code.IllegalOperation if approximate(shop, WORDS) else Code.DuplicateKey
    assert codes(shop, USERS, {"_id": 9, "name": "ADA"}) == codes(shop, WORDS, {"_id": "ADA"}) == [refusal]
    checked_content(shop)


def test_indexes_give_right_results_before_and_after_their_rebuild() -> None:
    shop = upgraded(USERS, WORDS)
    listed = shop.run(shop.client.list_indexes(USERS))
    assert (len(approximate(shop, USERS)), approximate(shop, WORDS)) == (3, ["_id_"])
    expect_right_results(shop)
    keep_house(shop)
    assert approximate(shop, USERS) == approximate(shop, WORDS) == []
    assert shop.run(shop.client.list_indexes(USERS)) == listed
    expect_right_results(shop)
    assert codes(shop, USERS, {"_id": 9, "name": OTHER}) == codes(shop, WORDS, {"_id": OTHER}) == []


def test_unique_index_takes_no_new_string_until_its_rebuild() -> None:
    shop = upgraded(USERS, WORDS)

    def update(change: dict[str, Any]) -> list[str]:
        reply = shop.run(shop.client.update(USERS, [{"q": {"_id": 0}, "u": {"$set": change}}]))
        return [error["errmsg"] for error in reply.get("writeErrors", ())]

    twins = {"_id": 8, "name": HIRAGANA}, {"_id": 9, "name": KATAKANA}
    assert codes(shop, USERS, *twins) == [Code.IllegalOperation]
    [message] = update({"name": [KATAKANA]})
    assert all(part in message for part in ("name_1", "not stored", "zkv migrate"))
    assert update({"age": 3, "tags": ["new"]}) == []
    assert codes(shop, WORDS, {"_id": 7}, {"_id": 7.0}) == [Code.DuplicateKey]
    keep_house(shop)
    assert codes(shop, USERS, *twins) == [Code.DuplicateKey]


def test_migration_rebuilds_the_indexes() -> None:
    shop = upgraded(WORDS)
    migration = shop.client.index_migration(WORDS, [])
    assert shop.run(migration.rebuild_indexes(writes=False)) == approximate(shop, WORDS) == ["_id_"]
    assert shop.run(migration.rebuild_indexes(writes=True)) == ["_id_"]
    assert codes(shop, WORDS, {"_id": HIRAGANA}, {"_id": KATAKANA}) == [Code.DuplicateKey]


def test_migration_repeats_a_rebuild_that_has_failed() -> None:
    shop = upgraded(TWINS)
    migration = shop.client.index_migration(TWINS, [])
    for _ in range(2):
        with pytest.raises(DocumentError, match=f"duplicate key.*{KATAKANA}"):
            shop.run(migration.rebuild_indexes(writes=True))
        assert shop.run(migration.rebuild_indexes(writes=False)) == ["_id_"]
    shop.run(shop.client.delete(TWINS, [{"q": {"_id": KATAKANA}, "limit": 1, "collation": {"locale": "simple"}}]))
    shop.run(migration.rebuild_indexes(writes=True))
    assert approximate(shop, TWINS) == []


def test_application_can_create_its_index_again() -> None:
    shop = upgraded(USERS)
    spec = {"key": {"name": 1}, "unique": True, "collation": CASELESS}
    assert shop.run(shop.client.create_indexes(USERS, [spec]))["note"] == "all indexes already exist"


NORMALIZING = {"key": {"name": 1}, "unique": True, "collation": {**CASELESS, "normalization": True}}
ACCENTS = {"_id": 8, "name": "a\u0301\u0323"}, {"_id": 9, "name": "a\u0323\u0301"}  # equal only with normalization


@pytest.mark.parametrize("is_rebuilt", [False, True])
def test_application_can_repeat_the_option_that_was_not_stored(is_rebuilt: bool) -> None:
    shop = upgraded(USERS)
    if is_rebuilt:
        keep_house(shop)
    names = [index.name for index in indexes(shop, USERS)]
    reply = shop.run(shop.client.create_indexes(USERS, [NORMALIZING, NORMALIZING]))
    assert reply["numIndexesBefore"] == reply["numIndexesAfter"]
    assert shop.run(shop.client.create_indexes(USERS, [NORMALIZING]))["note"] == "all indexes already exist"
    assert [index.name for index in indexes(shop, USERS)] == names
    assert ids(shop, USERS, {"name": STORED.upper()}, collation=NORMALIZING["collation"], hint="name_1") == [0]
    assert codes(shop, USERS, *ACCENTS) == [Code.DuplicateKey]
    keep_house(shop)
    checked_content(shop)


def test_index_stays_if_normalization_finds_duplicates() -> None:
    shop = upgraded(USERS)
    keep_house(shop)
    assert codes(shop, USERS, *ACCENTS) == []
    before = indexes(shop, USERS)
    with pytest.raises(DocumentError, match="duplicate"):
        shop.run(shop.client.create_indexes(USERS, [NORMALIZING]))
    assert indexes(shop, USERS) == before


@pytest.mark.rule(43)
def test_expiry_deletes_only_what_the_filter_matches() -> None:
    shop = upgraded(VISITS)
    assert shop.run(shop.client.expire()) == 1
    assert ids(shop, VISITS, {}) == [1]


def test_bounds_with_strings_are_refused_until_the_rebuild() -> None:
    shop = upgraded(USERS)
    bounds = Bounds("name_1", {"name": STORED}, {"name": OTHER})
    with pytest.raises(DocumentError, match="rebuilt"):
        ids(shop, USERS, {}, hint=bounds)
    keep_house(shop)
    assert ids(shop, USERS, {}, hint=bounds) == [0]


def test_older_gateway_with_icu_takes_a_rebuilt_index_for_a_newer_one() -> None:
    """Otherwise it would rebuild the index with ICU. It compares the versions as this release does."""
    shop = upgraded(WORDS)
    keep_house(shop)
    assert _numbers(indexes(shop, WORDS)[0].library) > _numbers("ICU 999.1")


def test_rebuild_reports_duplicates_and_keeps_them() -> None:
    shop = upgraded(TWINS, WORDS)
    with pytest.raises(DocumentError, match=f"_id_ of shop.twins stays.*duplicate key.*{KATAKANA}"):
        keep_house(shop)
    keep_house(shop)  # does not try again
    assert (approximate(shop, TWINS), approximate(shop, WORDS)) == (["_id_"], [])
    [warning] = shop.run(shop.client.validate(TWINS))["warnings"]
    assert KATAKANA in warning
    assert ids(shop, TWINS, {"_id": HIRAGANA}) == [HIRAGANA, KATAKANA]
    assert ids(shop, TWINS, {"_id": HIRAGANA}, limit=1) == [HIRAGANA]
    assert codes(shop, TWINS, {"_id": "a"}) == [Code.IllegalOperation]
    shop.run(shop.client.delete(TWINS, [{"q": {"_id": KATAKANA}, "limit": 1, "collation": {"locale": "simple"}}]))
    shop.run(shop.client.modify_collection(TWINS, {}))
    keep_house(shop)
    assert approximate(shop, TWINS) == shop.run(shop.client.validate(TWINS))["warnings"] == []
    assert codes(shop, TWINS, {"_id": "a"}, {"_id": "A"}) == [Code.DuplicateKey]
    assert checked_content(shop)["twins"] == (["_id_"], [{"_id": "a"}, {"_id": HIRAGANA}])


def test_output_gets_exact_indexes() -> None:
    shop = upgraded()
    shop.run(shop.client.create_collection(WORDS, {"collation": CASELESS}))
    assert codes(shop, WORDS, {"_id": STORED}, {"_id": OTHER}) == []
    with patch("zkv.documents.store.indexes.specs.own_library", return_value=""):  # as release 0.3.0 does
        shop.run(shop.client.create_indexes(WORDS, [{"key": {"a": 1}}]))
    shop.run(all_of(shop.client.aggregate(WORDS, [{"$out": "words"}])))
    assert (approximate(shop, WORDS), ids(shop, WORDS, {})) == ([], [OTHER, STORED])


def test_index_is_rebuilt_after_an_output_has_replaced_its_duplicates() -> None:
    shop = upgraded(USERS)
    with patch("zkv.documents.store.writing.row_operations.require_exact_rule"):  # as an earlier release does
        assert codes(shop, USERS, {"_id": 8, "name": HIRAGANA}, {"_id": 9, "name": KATAKANA}) == []
    with pytest.raises(DocumentError, match="duplicate key"):
        keep_house(shop)
    shop.run(all_of(shop.client.aggregate(USERS, [{"$match": {"_id": {"$ne": 9}}}, {"$out": "users"}])))
    keep_house(shop)
    assert approximate(shop, USERS) == []


@pytest.mark.slow
@pytest.mark.parametrize(("deleted", "kept"), [(HIRAGANA, KATAKANA), (KATAKANA, HIRAGANA)])
def test_duplicate_can_be_deleted_at_each_step_of_a_rebuild(deleted: str, kept: str) -> None:
    delete = {"q": {"_id": deleted}, "limit": 1, "collation": {"locale": "simple"}}
    for shop, running in at_each_step(lambda: upgraded(TWINS), lambda shop: shop.new_client().finish_builds()):
        assert shop.run(shop.client.delete(TWINS, [delete])) == {"n": 1}
        running.finish()
        shop.run(shop.client.modify_collection(TWINS, {}))
        keep_house(shop)
        assert codes(shop, TWINS, {"_id": deleted}) == [Code.DuplicateKey]
        assert checked_content(shop)["twins"] == (["_id_"], [{"_id": kept}])


@pytest.mark.slow
@pytest.mark.parametrize("is_killed", [False, True])
def test_writes_continue_at_each_step_of_a_rebuild(is_killed: bool) -> None:
    def write(shop: Shop) -> None:
        assert codes(shop, WORDS, {"_id": 7}, {"_id": "ADA"}) in ([Code.IllegalOperation], [Code.DuplicateKey])
        assert shop.run(shop.client.delete(WORDS, [{"q": {"_id": "stra\xdfe"}, "limit": 1}])) == {"n": 1}
        assert [ids(shop, WORDS, {"_id": name}) for name in (7, OTHER)] == [[7], []]
        assert shop.run(shop.client.delete(WORDS, [{"q": {"_id": 7}, "limit": 1}])) == {"n": 1}

    for shop, running in at_each_step(lambda: upgraded(WORDS), lambda shop: shop.new_client().finish_builds()):
        write(shop)
        if is_killed:
            expire_leases(shop)
        else:
            running.finish()
        keep_house(shop)
        assert approximate(shop, WORDS) == []
        assert len(checked_content(shop)["words"][1]) == 4


def test_change_of_options_during_a_rebuild_is_kept() -> None:
    shop = upgraded(VISITS)
    running = Running(shop, shop.new_client().finish_builds())
    while len(indexes(shop, VISITS)) == 1:
        running.advance(1)
    shop.run(shop.client.modify_collection(VISITS, {"index": {"name": "at_1", "expireAfterSeconds": 10**9}}))
    running.finish()
    [index] = indexes(shop, VISITS)
    assert (index.is_approximate, index.options["expireAfterSeconds"]) == (False, 10**9)
