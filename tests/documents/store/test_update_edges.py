"""Updates that MongoDB accepts although the same ones fail on a stored document."""

from tests.documents.store.shop import USERS, Shop
from zkv.documents.errors import Code


def test_only_an_upsert_sets_a_name_with_a_dollar() -> None:
    shop = Shop()
    shop.insert({"_id": 1})
    statements = [{"q": {"_id": one}, "u": {"$set": {"$a": 1, "$each.b": 2}}, "upsert": True} for one in (2, 1)]
    reply = shop.run(shop.client.update(USERS, statements))
    assert [(one["index"], one["code"]) for one in reply["writeErrors"]] == [(1, Code.DollarPrefixedFieldName)]
    assert shop.find() == [{"_id": 1}, {"_id": 2, "$a": 1, "$each": {"b": 2}}]


def test_an_error_of_constants_in_a_pipeline_needs_a_match() -> None:
    shop = Shop()
    shop.insert({"_id": 1})
    pipeline = [{"$set": {"n": {"$round": [{"$add": ["n", 1]}, 0]}}}]
    reply = shop.run(shop.client.update(USERS, [{"q": {"_id": one}, "u": pipeline} for one in (2, 1)]))
    assert [one["index"] for one in reply["writeErrors"]] == [1]
    assert shop.find() == [{"_id": 1}]
