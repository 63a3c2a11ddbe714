"""A field has one stored name. The collection records it, and only a migration changes it."""

from itertools import count
from typing import Any, Literal

import pytest
from pydantic import AliasChoices, BaseModel, Field, create_model
from pydantic.alias_generators import to_camel

import zkv
from tests.client.models.memory_database import database, migrate
from tests.documents.store.shop import Shop
from zkv.client.migrations.stored_names import _digest
from zkv.documents.store.layout.bson_codec import decode
from zkv.documents.store.layout.collection import Namespace, encode_indexes
from zkv.documents.store.model_records import change_records

USERS = Namespace("shop", "users")
MARK = "_zkv_copy_banned"


class Old(BaseModel):
    banned: int = 0


class New(BaseModel):
    blocked: int = Field(0, validation_alias=AliasChoices("blocked", "banned"))


class Aliased(BaseModel):
    banned: int = Field(0, alias="blocked")


class Later(BaseModel):
    blocked: int = 0


class Back(BaseModel):
    banned: int = Field(0, validation_alias=AliasChoices("banned", "blocked"))


def users(shop: Shop, model: Any, *documents: dict[str, Any]) -> Any:
    """Return the handle of a new client. The documents are stored without a model."""
    handle = database(shop).collection("users", model)
    for id, one in enumerate(documents):
        handle.raw.insert_one({"_id": id, **one})
    return handle


PLACES = {
    "top": (lambda model: model, lambda one: one),
    "list": (lambda model: create_model("Whole", parts=list[model]), lambda one: {"parts": [one]}),
    "dict": (lambda model: create_model("Whole", parts=dict[str, model]), lambda one: {"parts": {"a": one}}),
}


@pytest.mark.parametrize("place", PLACES)
@pytest.mark.parametrize("model", [New, Aliased])
def test_stored_name_changes_only_after_the_old_release_has_stopped(model: Any, place: str) -> None:
    shop, (whole, stored) = Shop(), PLACES[place]
    old, new = users(shop, whole(Old), stored({"banned": 1})), users(shop, whole(model))
    with pytest.raises(zkv.DocumentError, match=r"alias='banned'.*--old-release-stopped"):
        new.count_documents({})
    for is_check in (True, False):
        [problem] = migrate(new, is_check=is_check).problems
        assert problem.what == "`banned` must become `blocked`, which the old release would miss"
    assert (old.count_documents({}), old.raw.find_one()) == (1, {"_id": 0, **stored({"banned": 1})})
    assert migrate(new, old_release_stopped=True).passed
    assert new.raw.find_one() == {"_id": 0, **stored({"blocked": 1})}
    assert new.count_documents({}) == users(shop, whole(Later)).count_documents({}) == 1
    for call in (lambda: old.find_one({"_id": 0}), lambda: old.delete_many({})):
        with pytest.raises(zkv.DocumentError, match=r"as `blocked`.*alias='blocked'"):
            call()
    assert [one.kind for one in migrate(old).problems + migrate(old, old_release_stopped=True).problems] == [
        "failed"
    ] * 2


@pytest.mark.slow
def test_subclass_gives_the_api_camel_case_and_changes_no_stored_name() -> None:
    fastapi, testing = pytest.importorskip("fastapi"), pytest.importorskip("fastapi.testclient")

    class Member(BaseModel):
        first_name: str

    class ApiMember(Member, alias_generator=to_camel, validate_by_name=True):
        pass

    shop, api = Shop(), fastapi.FastAPI()
    members = users(shop, Member, {"first_name": "Bo"})
    with pytest.raises(zkv.DocumentError, match="the API's aliases to a subclass"):
        users(shop, ApiMember).find_one()

    @api.post("/", response_model=list[ApiMember])
    def add(body: ApiMember) -> Any:
        members.insert_one(Member(**body.model_dump()))
        return members.find(sort="first_name").to_list()

    answer = testing.TestClient(api).post("/", json={"firstName": "Ada"})
    assert answer.json() == [{"firstName": "Ada"}, {"firstName": "Bo"}]
    assert members.raw.distinct("first_name") == ["Ada", "Bo"]


@pytest.mark.parametrize("documents", [[], [{"blocked": 1}]])
def test_names_that_serve_only_the_input_need_no_migration(documents: list[Any]) -> None:
    shop = Shop()
    new = users(shop, New, *documents)
    new.insert_one(New(banned=1))
    assert new.count_documents({"blocked": 1}) == len(documents) + 1
    with pytest.raises(zkv.DocumentError, match="would miss it"):
        users(shop, Old).insert_one(Old())


def test_user_who_may_only_read_searches_the_documents_once() -> None:
    shop, requests = Shop(), []

    def refuse_writes(request: Any) -> None:
        requests.append(request)
        if type(request).__name__ == "CommitRequest":
            raise zkv.AccessDeniedError("no right to write")

    new = users(shop, New, {"blocked": 1})
    shop.memory.before = refuse_writes
    assert new.count_documents({}) == 1
    requests.clear()
    assert (new.count_documents({}), len(requests)) == (1, 1)


@pytest.mark.parametrize("moment", range(8))
def test_old_name_that_is_written_during_the_search_refuses_one_of_the_models(moment: int) -> None:
    shop, numbers, written = Shop(), count(), []
    old, new = users(shop, Old, {}), users(shop, New)

    def write(_: object) -> None:
        if next(numbers) == moment:
            try:
                written.append(old.insert_one(Old(banned=1)))
            except zkv.DocumentError:
                written.clear()

    shop.memory.before = write
    try:
        new.count_documents({"blocked": 1})
    except zkv.DocumentError:
        assert old.count_documents({"banned": 1}) == 1
    else:
        assert not written


def test_name_that_raw_stores_later_is_never_read_as_a_default() -> None:
    new = users(Shop(), New)
    new.insert_one(New())
    new.raw.insert_one({"_id": 1, "banned": 1})
    with pytest.raises(zkv.CodecError, match="--old-release-stopped"):
        new.find_one({"_id": 1})


@pytest.mark.parametrize(
    ("stored", "value"),
    [
        ({"blocked": 1, "banned": 1}, 1),
        ({"blocked": 1, "banned": 1, MARK: _digest(1)}, 1),
        ({"blocked": 2, "banned": 1, MARK: _digest(1)}, 2),
        ({"blocked": 1, "banned": 2, MARK: _digest(1)}, 2),
        ({"blocked": 2, MARK: _digest(1)}, 2),
        ({"blocked": 1, "banned": 2}, None),
        ({"blocked": 3, "banned": 2, MARK: _digest(1)}, None),
        ({"blocked": 1, MARK: _digest(1)}, None),
    ],
)
def test_migration_takes_the_newer_of_two_values_or_lists_the_document(stored: Any, value: int | None) -> None:
    shop = Shop()
    new = users(shop, New, stored, {"banned": 7})
    problems = migrate(new, old_release_stopped=True).problems
    assert [one.examples for one in problems] == ([] if value else [["0"]])
    assert new.raw.find().to_list() == [
        {"_id": 0, **({"blocked": value} if value else stored)},
        {"_id": 1, "blocked": 7},
    ]
    with pytest.raises(zkv.DocumentError, match="would miss it"):
        users(shop, Old).find_one()


def test_name_can_change_back() -> None:
    shop = Shop()
    new, back = users(shop, New), users(shop, Back)
    new.insert_one(New(blocked=1))
    assert not migrate(back).passed
    assert migrate(back, old_release_stopped=True).passed
    assert users(shop, Old).find_one() == Old(banned=1)
    with pytest.raises(zkv.DocumentError, match="would miss it"):
        new.find_one()


def test_unsettled_record_refuses_the_old_model_until_no_document_has_the_new_name() -> None:
    shop = Shop()
    old = users(shop, Old, {"blocked": 1})
    records = [("alias", "banned", "blocked"), ("reader", "", "[[], []]"), ("same", "gifts.", "lines.")]
    shop.run(change_records(shop.client, USERS, shop.run(shop.client.current(USERS)).id, add=records))
    with pytest.raises(zkv.DocumentError, match="would miss it"):
        old.find_one()
    old.raw.update_many({}, {"$rename": {"blocked": "banned"}})
    assert migrate(old, old_release_stopped=True).passed
    assert old.find_one() == Old(banned=1)


def test_earlier_model_beside_its_successor_is_refused() -> None:
    base = database(Shop())
    new, old = (base.collection("users", one) for one in (New, Old))
    with pytest.raises(zkv.InvalidRequest, match="store `banned` under different names"):
        new.find_one()
    assert not migrate(new, old, old_release_stopped=True).passed


def test_name_of_one_kind_does_not_concern_another() -> None:
    shop = Shop()
    models = [create_model("Kind", __base__=one, kind=(Literal[name], name)) for one, name in ((Old, "a"), (New, "b"))]
    handles = [database(shop).collection("users", one, tag="kind") for one in models]
    for handle, model in zip(handles * 2, models * 2, strict=True):
        handle.insert_one(model(banned=1))
    assert migrate(*handles).passed
    assert [one.count_documents({}) for one in handles] == [2, 2]


def test_records_lie_in_the_list_that_every_writer_of_the_index_row_keeps() -> None:
    shop = Shop()
    database(shop).collection("users", New, tag="kind").insert_one(New())
    row = decode(encode_indexes(shop.run(shop.client.current(USERS))))
    assert decode(row["validation"])["models"][0] == [["name", "banned", "blocked"], ["tag", "", "kind"]]
