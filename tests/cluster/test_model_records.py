"""The tag and the stored names of a collection, in transactions, tenants and backups."""

import asyncio
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Literal

import pytest
from pydantic import BaseModel, Field

import zkv
from zkv.cli.main import run
from zkv.client.documents.blocking import _run

pytestmark = pytest.mark.cluster


@dataclass
class Cat:
    name: str
    lives: int = 9
    kind: Literal["cat"] = "cat"


@dataclass
class Dog:
    name: str
    trained: bool = False
    kind: Literal["dog"] = "dog"


class Shelter:
    """A program with its own client."""

    def __init__(self, *, per_tenant: bool) -> None:
        self.app = zkv.App("shelter", timeout_s=30)
        self._per_tenant = per_tenant

    def pets(self, model: Any, tag: str | None = "kind", **options: Any) -> Any:
        return self.app.collection("pets", model, per_tenant=self._per_tenant, tag=tag, **options)


@pytest.fixture
def shelters(zkv_client: zkv.Client, request: pytest.FixtureRequest) -> Iterator[list[Shelter]]:
    found = [Shelter(per_tenant=request.param) for _ in range(2)]
    yield found
    for one in found:
        one.app.client.close()


SHARED = pytest.mark.parametrize("shelters", [False], indirect=True)
PER_TENANT = pytest.mark.parametrize("shelters", [True], indirect=True)


@PER_TENANT
def test_migration_tags_the_documents_of_each_tenant(shelters: list[Shelter]) -> None:
    web, script = shelters
    cats, dogs, untagged = web.pets(Cat), web.pets(Dog), script.pets(Dog, None)
    for name in "ab":
        web.app.tenants.create(name)
        with web.app.tenant(name):
            cats.raw.insert_many([{"name": "Tom", "lives": 9}, {"name": "Rex", "trained": True}])

    @cats.migration({"kind": None, "lives": {"$exists": True}})
    def tag_cats(document: dict[str, Any]) -> None:
        document["kind"] = "cat"

    [problem] = web.app.migrate(check=True).problems
    assert (problem.what, problem.count, problem.tenants) == ("no tag `kind`", 2, ["a", "b"])
    dogs.migration({"kind": None, "trained": {"$exists": True}})(lambda document: document.update(kind="dog"))

    @dogs.migration({"chip": None})
    def add_chip(document: dict[str, Any]) -> None:
        document["chip"] = 1

    web.app.migrate()
    assert web.app.migrate(check=True).passed
    for name in "ab":
        with web.app.tenant(name):
            assert (cats.find().to_list(), dogs.find().to_list()) == ([Cat("Tom")], [Dog("Rex", trained=True)])
            assert cats.raw.distinct("name", {"chip": 1}) == ["Rex"]
            with pytest.raises(zkv.DocumentError, match="tag='kind'"):
                untagged.delete_many({"trained": False})


@PER_TENANT
def test_transaction_records_the_tag_of_a_new_tenant_and_its_copy_keeps_it(
    shelters: list[Shelter], tmp_path: Path
) -> None:
    web, script = shelters
    cats, dogs, path = web.pets(Cat), web.pets(Dog), str(tmp_path / "all.zkv")
    web.app.tenants.create("a")

    def admit(txn: zkv.Transaction) -> int:
        cats.within(txn).insert_one(Cat("Tom"))
        dogs.within(txn).insert_one(Dog("Rex"))
        return int(dogs.within(txn).delete_many({}).deleted_count)

    with web.app.tenant("a"):
        assert web.app.transact(admit) == 1
    assert run(["backup", path]) == run(["restore", path, "--tenant", "shelter/a", "--as", "copy"]) == 0
    with web.app.tenant("copy"):
        assert cats.find().to_list() == [Cat("Tom")]
        with pytest.raises(zkv.DocumentError, match="tag='kind'"):
            script.pets(Dog, None).find_one()


@SHARED
def test_restored_and_adopted_collections_keep_the_tag(shelters: list[Shelter], tmp_path: Path) -> None:
    web, script = shelters
    cats, path = web.pets(Cat, indexes=["name"]), str(tmp_path / "all.zkv")
    web.app.migrate()  # it creates the collection
    cats.insert_one(Cat("Tom"))
    assert run(["backup", path]) == run(["restore", path, "--collection", "shelter.pets", "--as", "old.pets"]) == 0
    assert run(["tenants", "adopt", "shelter", "--by", "name", "pets"]) == 0
    for database in ("old", "shelter:Tom"):
        assert script.app.client.documents(database).collection("pets", Cat, tag="kind").find_one() == Cat("Tom")


@SHARED
def test_asyncio_handle_keeps_to_its_kind(shelters: list[Shelter]) -> None:
    app = shelters[0].app
    id = shelters[0].pets(Cat).insert_one(Cat("Tom")).inserted_id

    async def read() -> list[object]:
        cats, dogs = (app.aio.collection("pets", one, tag="kind") for one in (Cat, Dog))
        return [await cats.find_one({"_id": id}), await dogs.find_one({"_id": id}), await dogs.find().to_list()]

    assert asyncio.run(read()) == [Cat("Tom"), None, []]


@SHARED
def test_read_by_id_with_an_old_cache_is_refused(shelters: list[Shelter]) -> None:
    class Old(BaseModel):
        id: int
        banned: bool = False

    class New(BaseModel):
        id: int
        banned: bool = Field(False, alias="blocked")

    old = shelters[1].pets(Old, None)
    old.insert_one(Old(id=1, banned=True))
    assert old.find_one({"id": 1}).banned
    new = shelters[0].pets(New, None)
    shelters[0].app.migrate(old_release_stopped=True)
    for _ in range(2):  # with the old state of the collection, and with the new one
        with pytest.raises(zkv.DocumentError, match="would miss it"):
            old.find_one({"id": 1})
    assert new.find_one({"id": 1}).banned


@SHARED
def test_migration_of_a_kind_skips_a_tag_that_only_the_collation_makes_equal(shelters: list[Shelter]) -> None:
    cats, caseless = shelters[0].pets(Cat), {"collation": {"locale": "en", "strength": 2}}
    _run(cats._scope, cats._scope.client_store().create_collection(cats._declared.namespace, caseless))
    cats.raw.insert_many([{"name": "Tom", "kind": "cat"}, {"name": "Rex", "kind": "CAT"}])
    cats.migration({"chip": None})(lambda document: document.update(chip=1))
    shelters[0].app.migrate()
    assert cats.raw.distinct("name", {"chip": 1}) == ["Tom"]
