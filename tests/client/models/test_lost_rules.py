"""A migration names the unique rules and the searches that it turns off."""

from dataclasses import dataclass, field, make_dataclass
from datetime import time
from typing import Annotated, Any
from uuid import UUID, uuid4

import pytest
from pydantic import AfterValidator, EmailStr, create_model

import zkv
from tests.client.models.memory_database import database, refused
from tests.documents.store.shop import USERS, Shop
from zkv import Index
from zkv.client.documents.blocking import _run
from zkv.client.migrations.collections import CollectionRun
from zkv.client.migrations.declarations import DeclaredCollection
from zkv.client.migrations.functions import migration_of
from zkv.client.migrations.report import MigrationReport

EMAIL = str(UUID(int=7))
ENGLISH = {"locale": "en", "strength": 2}
TEXT = Index([("about", "text")])
LIVE = {"deleted": False}
ENDED_RULE = "the unique rule of the index rule ends or becomes weaker"
OLD_DUPLICATES = "the unique index rule would accept duplicates from the old release"
NEW_VALIDATOR = "the unique index rule has a new validator, so the old release could store duplicates"


@dataclass
class User:
    id: int
    email: str
    about: str = "consulting services"


@dataclass
class Note:
    text: str = "consulting"
    language: str = "es"


def user_with(name: str, kind: Any, default: Any) -> Any:
    return make_dataclass("User", [(name, kind, default)], bases=(User,))


def unique(*paths: str, name: str = "rule", **options: Any) -> Index:
    return Index([(path, 1) for path in paths or ["email"]], unique=True, name=name, **options)


def release(shop: Shop, model: Any, *indexes: Index) -> Any:
    return database(shop).collection("users", model, indexes=indexes)


def migrate(
    users: Any, *migrations: Any, check: bool = False, prune: bool = False, stopped: bool = False
) -> MigrationReport:
    report, declared = (
        MigrationReport(check),
        DeclaredCollection([users._declared], list(migrations), [users._declared.indexes], old_release_stopped=stopped),
    )
    run = CollectionRun(users._scope.client_store(), USERS, declared, report)
    _run(users._scope, run.documents(lambda *_: None, prune=prune))
    _run(users._scope, run.indexes(prune=prune))
    return report


def deployed(*indexes: Index) -> Shop:
    shop = Shop()
    users = release(shop, User, *indexes)
    users.insert_one(User(1, EMAIL))
    migrate(users)
    return shop


def whats(findings: list[zkv.MigrationFinding]) -> list[str]:
    return [one.what for one in findings]


WEAKER = {
    "ordinary": (unique(), User, [Index("email", name="rule")]),
    "partial": (unique(), User, [unique(partialFilterExpression={"about": "a"})]),
    "sparse": (unique("email", "about"), User, [unique("email", "about", sparse=True)]),
    "a further field": (unique(), User, [unique("email", "about")]),
    "no collation": (unique(collation=ENGLISH), User, [unique()]),
    "another collation": (unique(collation=ENGLISH), User, [unique(collation={"locale": "en"})]),
    "many Nones": (unique("about"), user_with("about", str | None, None), [unique("about")]),
    "pruned": (unique(), User, []),
}
AS_STRONG = {
    "unchanged": (unique(), User, [unique()]),
    "renamed": (unique(), User, [unique(name="other")]),
    "fewer fields": (unique("email", "about"), User, [unique()]),
    "whole": (unique(partialFilterExpression={"about": "a"}), User, [unique()]),
    "a first collation": (unique(), User, [unique(collation=ENGLISH)]),
    "kept by another": (unique(), User, [unique("email", "about"), unique(name="other", collation=ENGLISH)]),
    "never unique": (Index("email"), User, []),
    "more texts": (TEXT, User, [Index([("about", "text"), ("email", "text")])]),
}


@pytest.mark.parametrize("name", [*WEAKER, *AS_STRONG])
def test_a_weaker_unique_rule_is_a_warning(name: str) -> None:
    old, model, new = (WEAKER | AS_STRONG)[name]
    users = release(deployed(old), model, *new)
    for check in (True, False):
        report = migrate(users, check=check, prune=True)
        assert (whats(report.warnings), report.problems) == ([ENDED_RULE] if name in WEAKER else [], [])
    assert migrate(users, check=True, prune=True) == MigrationReport(True)


def test_an_index_that_stays_causes_no_warning() -> None:
    assert not migrate(release(deployed(unique(), TEXT), User)).warnings
    shop = Shop()
    users = release(shop, user_with("about", str | None, None), unique("about"))
    users.ensure_indexes()  # the index is ordinary, and its record already allows many Nones
    assert not migrate(users).warnings
    assert not migrate(release(shop, User), prune=False).warnings
    users.raw.create_index("email", unique=True)
    assert not migrate(users, prune=True).warnings  # no migration knows it, so it is kept


@pytest.mark.parametrize(
    "new",
    [[], [Index([("email", "text")])], [Index([("email", 1), ("about", "text")])]],
    ids=["pruned", "other", "prefix"],
)
def test_a_narrower_search_is_a_warning(new: list[Index]) -> None:
    report = migrate(release(deployed(TEXT), User, *new), prune=True)
    assert whats(report.warnings) == ["the search of the index about_text ends or becomes narrower"]


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ([unique()], unique(partialFilterExpression=LIVE)),
        ([unique()], unique("email", "deleted")),
        ([unique(name="pruned")], unique("email", "deleted")),
        ([], unique(partialFilterExpression=LIVE)),
    ],
)
def test_a_rule_that_the_old_release_escapes_is_a_problem(old: list[Index], new: Index) -> None:
    shop = deployed(*old)
    users = release(shop, user_with("deleted", bool, False), new)
    before = users.raw.index_information(), users.raw.find().to_list()
    for check in (True, False, False):
        problems = migrate(users, check=check, prune=True).problems
        assert [(one.kind, one.what, one.examples) for one in problems] == [("weakened", OLD_DUPLICATES, ["1"])]
    assert (users.raw.index_information(), users.raw.find().to_list()) == before
    for check in (True, False):
        assert not migrate(users, check=check, prune=True, stopped=True).problems
    assert migrate(users, check=True).passed


@pytest.mark.parametrize("new", [unique(partialFilterExpression=LIVE), unique("email", "deleted")])
def test_the_old_model_is_refused_if_an_empty_collection_has_passed(new: Index) -> None:
    old = release(shop := deployed(unique()), User, unique())
    old.delete_many({})
    assert migrate(release(shop, user_with("deleted", bool, False), new)).passed
    with refused("needs a field that this model lacks"):
        old.insert_one(User(2, EMAIL))


def test_the_old_model_writes_beside_a_rule_that_needs_no_default() -> None:
    old = release(shop := deployed(unique()), User, unique())
    assert migrate(release(shop, user_with("gone", str | None, None), unique("email", "gone"))).passed
    old.insert_one(User(2, "other"))
    with pytest.raises(zkv.DocumentError, match="E11000"):
        old.insert_one(User(3, EMAIL))


Lower = create_model("Lower", id=int, email=Annotated[str, AfterValidator(str.lower)])
READ_OTHERWISE = {
    "a default": ({}, create_model("New", id=int, email=(str, "a")), "a"),
    "a validator": ({"email": "A"}, Lower, "a"),
    "a type that is stored as text": ({"email": "10:00"}, create_model("New", id=int, email=time), time(10)),
}


@pytest.mark.parametrize("name", READ_OTHERWISE)
@pytest.mark.parametrize("old", [[], [unique()]], ids=["new index", "old index"])
@pytest.mark.parametrize("large", [1, 10])
def test_inserts_wait_until_the_index_has_the_values_of_reads(
    name: str, old: list[Index], large: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("zkv.documents.store.index_builds.declarations.LARGE_DOCUMENTS", large)
    stored, model, value = READ_OTHERWISE[name]
    earlier = release(shop := Shop(), User, *old)
    earlier.ensure_indexes()
    earlier.raw.insert_one({"_id": 1, **stored})
    users = release(shop, model, unique())
    with refused("zkv migrate"):
        users.insert_one(model(id=2, email=value))
    lower = migration_of({"email": "A"}, lambda one: one.update(email="a"), users._scope.types, "exact")
    assert whats(migrate(users, lower).problems)[-1] == OLD_DUPLICATES
    assert migrate(users, lower, stopped=True).passed
    with pytest.raises(zkv.DocumentError, match="E11000"):
        users.insert_one(model(id=2, email=value))


@pytest.mark.parametrize("index", [unique(), Index("email", name="rule")])
def test_an_indexed_value_that_a_validator_changes_is_a_problem(index: Index) -> None:
    model = create_model("Bare", id=int, email=Annotated[str, AfterValidator(lambda text: text.strip("<>"))])
    users = release(deployed(index), model, index)
    users.raw.insert_one({"_id": 2, "email": "<a>"})
    for check in (True, False):
        problems = migrate(users, check=check, stopped=True).problems
        assert whats(problems)[1:] == ["the index rule lacks the value that a read returns"]


@dataclass
class LowerByHook(User):
    def __post_init__(self) -> None:
        self.email = self.email.lower()


@pytest.mark.parametrize("model", [Lower, LowerByHook, create_model("New", id=int, email=EmailStr)])
def test_a_new_validator_of_a_unique_field_needs_the_old_release_to_stop(model: Any) -> None:
    release(shop := Shop(), User, unique()).insert_one(User(1, "ada@example.org"))
    users = release(shop, model, unique())
    for check in (True, False, False):
        assert whats(migrate(users, check=check).problems) == [NEW_VALIDATOR]
    if model is not LowerByHook:
        with refused("--old-release-stopped"):
            users.insert_one(model(id=2, email="bo@example.org"))
    assert migrate(users, stopped=True).passed
    users.insert_one(model(id=2, email="bo@example.org"))
    assert migrate(release(shop, model, unique())).passed


def test_a_validator_needs_no_stop_unless_an_earlier_model_has_lacked_it() -> None:
    users = release(shop := Shop(), Lower, unique())
    users.raw.create_index("email", unique=True, name="rule")
    assert migrate(users).passed
    release(shop := Shop(), Lower, unique()).insert_one(Lower(id=1, email="a"))
    assert migrate(release(shop, Lower, unique())).passed


def test_a_second_model_with_a_hook_shares_a_unique_index() -> None:
    users, lower = (release(shop, model, unique()) for shop in [Shop()] for model in (User, LowerByHook))
    users.insert_one(User(1, "a"))
    lower.insert_one(LowerByHook(2, "b"))


def test_a_later_release_can_change_the_index() -> None:
    shop, model = deployed(unique()), user_with("deleted", bool, False)
    for index in (unique(), unique(partialFilterExpression=LIVE)):
        assert not migrate(release(shop, model, index), check=True).problems
        migrate(release(shop, model, index))
    with pytest.raises(zkv.DocumentError, match="E11000"):
        release(shop, model, unique()).insert_one(model(2, EMAIL))


HARMLESS = {
    "a filter by None": (user_with("gone", str | None, None), [unique(partialFilterExpression={"gone": None})]),
    "the old index stays": (user_with("deleted", bool, False), [unique(name="live", partialFilterExpression=LIVE)]),
    "a generated key": (user_with("token", UUID | None, field(default_factory=uuid4)), [unique("token")]),
    "a locale": (user_with("locale", str, "es"), [TEXT]),
    "an unindexed language": (user_with("note", Note, field(default_factory=Note)), [TEXT]),
    "another override": (user_with("language", str, "es"), [Index(TEXT.keys, language_override="stems")]),
    "an intended language": (user_with("language", str, "es"), [Index(TEXT.keys, language_override="language")]),
}


@pytest.mark.parametrize("name", HARMLESS)
def test_a_change_that_treats_both_releases_alike_is_no_problem(name: str) -> None:
    model, indexes = HARMLESS[name]
    report = migrate(release(deployed(unique(), TEXT), model, *indexes), check=True)
    assert "form" in [one.kind for one in report.steps]
    assert not report.problems


@pytest.mark.parametrize(("old", "expected"), [(unique(), [OLD_DUPLICATES]), (None, [])])
def test_a_function_may_move_documents_into_a_rule_unless_that_had_them(old: Any, expected: list[str]) -> None:
    new = unique(partialFilterExpression={"about": "active"})
    users = release(deployed(old or new), User, new)
    filter = {"about": {"$ne": "active"}}
    activate = migration_of(filter, lambda one: one.update(about="active"), users._scope.types, "exact")
    assert whats(migrate(users, activate, check=True).problems) == expected


@pytest.mark.parametrize("language", ["es", "pl"])
@pytest.mark.parametrize("old", [TEXT, Index(TEXT.keys, language_override="language")], ids=["declared", "stored"])
def test_a_new_field_named_language_changes_no_search(language: str, old: Index) -> None:
    model = user_with("language", str, language)
    users = release(deployed(old), model, TEXT)
    users.ensure_indexes()
    assert users.raw.count_documents({"$text": {"$search": "service"}}) == 1
    for check in (True, False):
        assert not migrate(users, check=check).problems
    users.insert_one(model(2, EMAIL))
    assert users.count_documents({"$text": {"$search": "consult"}}) == 2


def test_a_language_that_the_index_has_used_needs_a_decision() -> None:
    shop, model = Shop(), user_with("language", str, "es")
    intended = release(shop, model, Index(TEXT.keys, language_override="language"))
    intended.insert_one(model(1, EMAIL))
    for check in (True, False):
        problems = migrate(release(shop, model, TEXT), check=check).problems
        assert whats(problems) == ["the field `language` chooses the language in the text index about_text"]
    assert migrate(intended, check=True).passed
