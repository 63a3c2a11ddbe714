"""Several models in one collection: their tags, the record of the tag, and the sets of models that are refused."""

from dataclasses import asdict, dataclass
from datetime import datetime
from itertools import permutations
from typing import Annotated, Any, Literal

import msgspec
import pytest
from pydantic import BaseModel, BeforeValidator, Field, create_model, model_validator
from pymongo import DeleteOne

import zkv
from tests.client.models.memory_database import database, migrate
from tests.documents.store.shop import Shop
from zkv.client.reports.tables import base_model
from zkv.documents.store.layout.collection import Namespace


class User(BaseModel):
    id: int
    name: str = ""


class Admin(User):
    role: Literal["admin"] = "admin"
    level: int = 1


class HookedAdmin(Admin):
    @model_validator(mode="after")
    def keep(self) -> Any:
        return self


class Guest(User):
    role: Literal["guest", "visitor"] = "guest"


@dataclass
class Cat:
    name: str
    lives: int = 9


@dataclass
class Dog:
    name: str
    trained: bool = False


@dataclass
class TaggedCat(Cat):
    kind: Literal["cat"] = "cat"


@dataclass
class TaggedDog(Dog):
    kind: Literal["dog"] = "dog"


OTHERS = [{"_id": 1, "name": "Ann"}, {"_id": 2, "name": "Ann", "role": "guest"}]


def people(model: Any = Admin, indexes: Any = ()) -> tuple[Shop, Any]:
    """Return a store with a plain user, a guest and an admin, and a handle of a client that knows only the model."""
    shop = Shop()
    for one in (User(id=1, name="Ann"), Guest(id=2, name="Ann"), Admin(id=3, name="Ann")):
        database(shop).collection("people", type(one), tag="role", indexes=indexes).insert_one(one)
    return shop, database(shop).collection("people", model, tag="role", indexes=indexes)


@pytest.mark.parametrize("indexes", [[], ["name"]])
@pytest.mark.parametrize("model", [Admin, HookedAdmin])
def test_kind_reads_only_the_documents_with_its_stored_tag(model: Any, indexes: list[str]) -> None:
    _, admins = people(model, indexes)
    own = model(id=3, name="Ann")
    for query in ({}, {"name": "Ann"}, {"role": "admin"}, {"role": {"$ne": "admin"}, "id": 0}, {"level": 1}):
        wanted = [] if "id" in query else [own]
        assert admins.find(query).to_list() == admins.find(query).sort("name").page(5).items == wanted
        assert admins.aggregate([{"$match": query}], into=model).to_list() == wanted
        assert (admins.count_documents(query), admins.distinct("id", query)) == (len(wanted), [3] * len(wanted))
    assert [admins.find_one({"id": id}) for id in (1, 2, 3)] == [None, None, own]
    assert admins.aggregate([{"$count": "all"}]).to_list() == [{"all": 1}]
    assert admins.count_documents({"role": {"$exists": False}}) == 0


@pytest.mark.parametrize("query", [{}, {"id": 1}, {"id": 2}, {"name": "Ann"}])
@pytest.mark.parametrize(
    "write",
    [
        lambda admins, query: admins.delete_many(query),
        lambda admins, query: admins.delete_one(query),
        lambda admins, query: admins.find_one_and_delete(query),
        lambda admins, query: admins.update_many(query, {"$set": {"name": "Bo"}}),
        lambda admins, query: admins.find_one_and_update(query, {"$inc": {"level": 1}}),
        lambda admins, query: admins.replace_one(query, Admin(id=query.get("id", 3))),
    ],
)
def test_kind_changes_no_other_document(write: Any, query: dict[str, Any]) -> None:
    _, admins = people()
    write(admins, query)
    assert admins.raw.find({"_id": {"$lt": 3}}).to_list() == OTHERS


@pytest.mark.parametrize("is_default", [False, True])
@pytest.mark.parametrize("indexes", [[], ["role"]])
def test_collation_does_not_join_kinds(indexes: list[str], *, is_default: bool) -> None:
    shop, collation = Shop(), {"locale": "en", "numericOrdering": True, "strength": 2}
    if is_default:
        shop.run(shop.client.create_collection(Namespace("shop", "people"), {"collation": collation}))
    admins = database(shop).collection("people", Admin, tag="role", indexes=indexes)
    other = {"_id": 1, "name": "Ann", "role": "Admin", "level": 1}
    admins.raw.insert_one(other)
    assert migrate(admins).problems == []
    given: dict[str, Any] = {} if is_default else {"collation": collation}
    assert admins.update_one({"id": 2}, {"$set": {"name": "Ann"}}, upsert=True, **given).upserted_id == 2
    for query in ({}, {"name": "ANN"}, {"role": "admin"}):
        assert admins.count_documents(query, **given) == 1
        assert admins.find(query, **given).to_list() == [Admin(id=2, name="Ann")]
        assert admins.aggregate([{"$match": query}, {"$count": "all"}], **given).to_list() == [{"all": 1}]
    assert database(shop).collection("people", Admin, tag="role").delete_many({}, **given).deleted_count == 1
    assert admins.raw.find().to_list() == [other]


def test_page_of_a_kind_continues_with_the_token_of_a_first_call() -> None:
    shop, admins = people()
    admins.insert_one(Admin(id=4))
    token = database(shop).collection("people", Admin, tag="role").find().page(1).next
    assert admins.find().page(1, after=token).items == [Admin(id=4)]


@pytest.mark.parametrize("id", [1, 2])
def test_id_of_another_kind_is_a_duplicate(id: int) -> None:
    _, admins = people()
    with pytest.raises(zkv.DocumentError, match="E11000"):
        admins.replace_one({"id": id}, Admin(id=id), upsert=True)
    with pytest.raises(zkv.DocumentError, match="E11000"):
        admins.update_one({"id": id}, {"$set": {"name": "Bo"}}, upsert=True)
    assert admins.raw.find({"_id": {"$lt": 3}}).to_list() == OTHERS


@pytest.mark.parametrize(("model", "role"), [(Admin, "admin"), (Guest, "guest")])
def test_upsert_stores_the_tag(model: Any, role: str) -> None:
    _, handle = people(model)
    handle.update_one({"id": 4}, {"$set": {"name": "Bo"}}, upsert=True)
    handle.update_one({"id": 5, "role": role}, {"$set": {"name": "Bo"}}, upsert=True)
    assert handle.raw.distinct("_id", {"role": role, "name": "Bo"}) == [4, 5]


def test_only_raw_changes_a_kind() -> None:
    class Open(User, extra="allow"):
        pass

    shop, guests = people(Guest)
    for change in ({"$set": {"role": "visitor"}}, {"$unset": {"role": 1}}):
        with pytest.raises(zkv.DocumentError, match=r"would change the tag `role`.*`raw`"):
            guests.update_one({}, change)
    with pytest.raises(zkv.DocumentError, match="it has `role`"):
        database(shop).collection("people", Open, tag="role").replace_one({"id": 2}, Open(id=2))
    guests.raw.update_one({"_id": 1}, {"$set": {"role": "visitor"}})
    assert [one.role for one in guests.find()] == ["visitor", "guest"]


def test_base_model_reads_and_updates_all_kinds_but_replaces_only_its_own() -> None:
    _, users = people(User)
    with pytest.raises(zkv.DocumentError, match=r"has `role`.*`update_one`.*`raw`"):
        users.replace_one({"id": 3}, User(id=3, name="Ann"))
    users.replace_one({"id": 1}, User(id=1, name="Bo"))
    users.update_one({"id": 3}, {"$set": {"name": "Bo"}})
    assert users.distinct("id") == [1, 2, 3]
    assert users.raw.find_one({"_id": 3}) == {"_id": 3, "name": "Bo", "role": "admin", "level": 1}


def test_kind_does_not_drop_the_others() -> None:
    shop, admins = people()
    with pytest.raises(zkv.InvalidRequest, match=r"delete_many.*raw\.drop"):
        admins.drop()
    with pytest.raises(zkv.DocumentError, match="tag='role'"):
        database(shop).collection("people", Admin).drop()
    assert admins.raw.count_documents({}) == 3


def test_kind_lets_no_other_document_expire() -> None:
    class Visit(Guest):
        at: datetime

    def visits(**options: Any) -> Any:
        ttl = zkv.Index("at", expireAfterSeconds=60, **options)
        return database(Shop()).collection("people", Visit, tag="role", indexes=[ttl])

    for options in ({}, {"partialFilterExpression": {"name": "Ann"}}):
        with pytest.raises(zkv.CodecError, match=r"other kinds.*partialFilterExpression"):
            visits(**options).ensure_indexes()
    for own in ("guest", {"$eq": "guest"}, {"$in": ["guest", "visitor"]}):
        visits(partialFilterExpression={"role": own}).ensure_indexes()


def test_tag_of_a_struct() -> None:
    cat, dog = (msgspec.defstruct(name, [("name", str)], tag=True) for name in ("Cat", "Dog"))
    base = database(Shop())
    cats, dogs = (base.collection("pets", one, tag="type") for one in (cat, dog))
    cats.insert_one(cat("Tom"))
    assert (cats.count_documents({}), dogs.count_documents({})) == (1, 0)


@pytest.mark.parametrize("role", [(str, "admin"), (Literal["a"] | None, "a"), (Literal["a"], Field("a", alias="r"))])
def test_tag_that_selects_no_kind_is_refused(role: Any) -> None:
    with pytest.raises(zkv.InvalidRequest, match="the tag"):
        database(Shop()).collection("people", create_model("Odd", role=role), tag="role").find_one()


CALLS = [
    lambda pets: pets.find_one({"_id": 1}),
    lambda pets: pets.find().to_list(),
    lambda pets: pets.find().page(1),
    lambda pets: pets.count_documents({}),
    lambda pets: pets.distinct("name"),
    lambda pets: pets.aggregate([]).to_list(),
    lambda pets: pets.insert_one(Dog("Rex")),
    lambda pets: pets.update_one({"_id": 1}, {"$set": {"name": "Rex"}}),
    lambda pets: pets.update_many({"name": "nobody"}, {"$set": {"name": "Rex"}}),
    lambda pets: pets.delete_one({"_id": 1}),
    lambda pets: pets.delete_many({"trained": False}),
]


@pytest.mark.parametrize("call", CALLS)
def test_recorded_tag_refuses_a_model_without_it_whose_cached_collection_is_old(call: Any) -> None:
    shop = Shop()
    dogs, cats = database(shop).collection("pets", Dog), database(shop).collection("pets", TaggedCat, tag="kind")
    dogs.raw.insert_one({"_id": 1, "name": "Tom", "lives": 9, "kind": "cat"})
    assert dogs.count_documents({}) == 1
    with pytest.raises(zkv.DocumentError, match="not recorded the tag `kind`; run `zkv migrate`"):
        cats.find_one()
    assert list(map(str, migrate(cats).steps)) == ["pets: record the tag `kind`"]
    with pytest.raises(zkv.DocumentError, match="tag='kind'"):
        call(dogs)
    assert cats.find().to_list() == [TaggedCat("Tom")]


@pytest.mark.parametrize("is_stopped", [False, True])
def test_lone_model_neither_migrates_nor_indexes_other_kinds(*, is_stopped: bool) -> None:
    shop = Shop()
    cats = database(shop).collection("pets", TaggedCat, tag="kind")
    cats.insert_one(TaggedCat("Tom"))
    before = cats.raw.find_one(), cats.raw.index_information()
    dogs = database(shop).collection("pets", Dog, indexes=["trained"])
    with pytest.raises(zkv.DocumentError, match="tag='kind'"):
        dogs.insert_one(Dog("Rex"))
    assert [one.what for one in migrate(dogs, old_release_stopped=is_stopped).problems] == ["its tag is `kind`"]
    assert migrate(database(shop).collection("pets", TaggedDog, tag="kind")).passed
    assert (cats.raw.find_one(), cats.raw.index_information()) == before


def test_tag_is_removed_once_no_document_has_it() -> None:
    shop, admins = people()
    admins.raw.update_many({}, {"$unset": {"role": 1}})
    users = database(shop).collection("people", User)
    assert not migrate(users).passed
    assert list(map(str, migrate(users, old_release_stopped=True).steps)) == ["people: remove the tag `role`"]
    assert users.count_documents({}) == 3


@pytest.mark.parametrize("is_check", [False, True])
def test_documents_without_a_tag_need_a_base_model(*, is_check: bool) -> None:
    base = database(Shop())
    base.people.insert_many([*OTHERS, {"_id": 3, "name": "", "role": "admin"}])
    admins = base.collection("people", Admin, tag="role")
    [problem] = migrate(admins, is_check=is_check).problems
    assert (problem.what, problem.examples) == ("no tag `role`", ["1"])
    with pytest.raises(zkv.DocumentError, match="not recorded"):
        admins.find_one()
    assert not migrate(admins, base.collection("people", User, tag="role")).problems
    assert admins.raw.find().to_list() == [*OTHERS, {"_id": 3, "name": "", "role": "admin", "level": 1}]
    assert admins.distinct("id") == [3]


def test_record_stays_when_the_collection_is_sharded_or_renamed() -> None:
    shop, admins = people()
    admins.raw.delete_many({})
    shop.run(shop.client.shard_collection(Namespace("shop", "people"), {"_id": "hashed"}))
    shop.run(shop.client._state.catalogue.rename(Namespace("shop", "people"), Namespace("shop", "all"), replaces=False))
    assert database(shop).collection("all", Admin, tag="role").count_documents({}) == 0
    with pytest.raises(zkv.DocumentError, match="tag='role'"):
        database(shop).collection("all", Admin).find_one()


@pytest.mark.parametrize(
    ("models", "tags", "reason"),
    [
        ((Cat, Dog), (None, None), "has all fields"),
        ((User, Admin), (None, None), "`Literal`"),
        ((User, Admin), ("typo", "typo"), "`Literal`"),
        ((User, Admin), (None, "role"), "different tags"),
    ],
)
def test_models_that_would_need_a_guess_are_refused(models: Any, tags: Any, reason: str) -> None:
    base = database(Shop())
    handles = [base.collection("things", model, tag=tag) for model, tag in zip(models, tags, strict=True)]
    for handle in handles:
        with pytest.raises(zkv.InvalidRequest, match=reason):
            handle.delete_many({})
    assert reason in migrate(*handles, is_check=True).problems[0].detail


@pytest.mark.parametrize("order", list(permutations(range(3))))
def test_smaller_models_keep_the_other_fields_in_any_order_of_declaration(order: tuple[int, ...]) -> None:
    fields = [{"name": str, "password": str, "cents": int}, {"name": str}, {"cents": int}]
    models, base = [create_model(f"Model{at}", id=int, **one) for at, one in enumerate(fields)], database(Shop())
    handles = {at: base.collection("accounts", models[at]) for at in order}
    handles[0].insert_one(models[0](id=1, name="Ada", password="x7", cents=5))
    with pytest.raises(zkv.DocumentError, match=r"`update_one`.*`raw`"):
        handles[1].replace_one({"id": 1}, models[1](id=1, name="Ada L."))
    handles[1].update_one({"id": 1}, {"$set": {"name": "Ada L."}})
    assert base.accounts.find_one() == {"_id": 1, "name": "Ada L.", "password": "x7", "cents": 5}


@pytest.mark.parametrize("is_view_first", [False, True])
@pytest.mark.parametrize("lacked", [{"password": str}, {"password": (str, ""), "cents": (int, 0)}])
def test_smaller_model_with_a_field_of_its_own_only_reads(lacked: Any, *, is_view_first: bool) -> None:
    full, view = (
        create_model("Account", __base__=User, **lacked),
        create_model("Out", __base__=User, is_me=(bool, False)),
    )
    base = database(Shop())
    handles = {one: base.collection("accounts", one) for one in ((view, full) if is_view_first else (full, view))}
    accounts, shown = handles[full], handles[view]
    accounts.insert_one(full(id=1, password="x7"))
    assert shown.find({"is_me": False}).to_list() == [view(id=1)]
    for write in (
        lambda: shown.insert_one(view(id=2)),
        lambda: shown.update_many({}, {"$set": {"is_me": True}}),
        lambda: shown.delete_one({"id": 1}),
        shown.drop,
    ):
        with pytest.raises(zkv.ZkvError, match=r"can only read|the drop"):
            write()
    accounts.raw.insert_one({"_id": 2, "password": "x7"})
    assert migrate(*handles.values()).passed
    assert accounts.raw.find_one({"_id": 2}).keys() == {"_id", "name", *lacked}
    assert base_model([one._declared for one in handles.values()]).mapping.model is full


def test_smaller_models_write_beside_one_that_has_all_their_fields() -> None:
    base = database(Shop())
    fields = [{"a": int, "b": int}, {"c": (int, 0)}, {"a": int, "b": int, "c": int}]
    handles = [base.collection("things", create_model(f"Model{at}", **one)) for at, one in enumerate(fields)]
    handles[0].raw.insert_one({"a": 1, "b": 1, "c": 1})
    assert handles[1].update_one({}, {"$inc": {"c": 1}}).modified_count == 1


@pytest.mark.parametrize("query", [{"name": "Tom"}, {"_id": 1}])
@pytest.mark.parametrize(
    "write",
    [
        lambda dogs, query: dogs.delete_one(query),
        lambda dogs, query: dogs.delete_many(query),
        lambda dogs, query: dogs.find_one_and_delete(query),
        lambda dogs, query: dogs.bulk_write([DeleteOne({"_id": 7}), DeleteOne(query)]),
        lambda dogs, query: dogs.update_one(query, {"$set": asdict(TaggedDog("Rex"))}),
        lambda dogs, query: dogs.replace_one(query, TaggedDog("Rex")),
    ],
)
def test_model_without_a_tag_writes_no_document_that_contradicts_its_literal(write: Any, query: Any) -> None:
    dogs, cat = database(Shop()).collection("pets", TaggedDog), {"_id": 1, "name": "Tom", "kind": "cat"}
    dogs.raw.insert_many([cat, {"_id": 2, "name": "Rex"}])
    with pytest.raises(zkv.DocumentError) as caught:
        write(dogs, query)
    assert "a `Literal` has another value" in f"{caught.value} {getattr(caught.value, 'details', '')}"
    assert dogs.delete_many({"kind": "dog"}).deleted_count == 1
    assert dogs.raw.find().to_list() == [cat]


def test_literal_that_a_validator_converts_is_no_contradiction() -> None:
    dog = create_model("Dog", kind=Annotated[Literal["dog"], BeforeValidator(str.lower)])
    dogs = database(Shop()).collection("pets", dog)
    dogs.raw.insert_one({"kind": "DOG"})
    assert dogs.delete_one({}).deleted_count == 1


def test_declaration_counts_without_its_handle_and_only_once() -> None:
    app = zkv.App("shelter")
    for _ in range(20):

        @dataclass
        class Pet:
            name: str

        app.collection("pets", Pet, indexes=["name"])
        app.aio.collection("pets", Cat, indexes=[zkv.Index("lives")])
    app.collection("pets", Cat, indexes=[zkv.Index("lives", unique=True)])
    declared = app._declared.collections()["pets"]
    assert [one.mapping.model for one in declared.models] == [Pet, Cat]
    assert [one.get("unique") for one in declared.specs] == [None, True]
    app.client.documents("shelter").collection("pets", Dog)
    with pytest.raises(zkv.InvalidRequest, match="do not fit together"):
        app.collection("pets", Cat).find_one()


def test_classes_that_differ_for_each_request_do_not_pile_up() -> None:
    base = database(Shop())
    handles = [base.collection("things", create_model("Thing", n=(int, n))) for n in range(20)]
    assert len(handles[0]._declared.beside.declarations()) == 8


def test_model_that_cannot_be_used_harms_no_other() -> None:
    base = database(Shop())
    base.collection("pets", msgspec.defstruct("Row", [("name", str)], array_like=True))
    assert base.collection("pets", Cat).find_one() is None
