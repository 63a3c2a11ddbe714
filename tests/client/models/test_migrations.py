"""What an app declares for `migrate`, and what becomes of single documents. No test here sends a request."""

from dataclasses import dataclass, make_dataclass
from datetime import UTC, date, datetime
from decimal import Decimal
from typing import Annotated, Any, Literal
from uuid import UUID, uuid4

import pytest
from bson import Binary, CodecOptions, Decimal128, Int64, encode
from bson.binary import JAVA_LEGACY
from pydantic import AfterValidator, Field, create_model

import zkv
from zkv.client.migrations.forms import in_form
from zkv.documents.migrations import Migration, Rejected

ID, MIDNIGHT = UUID(int=7), datetime(2030, 1, 2)


@dataclass
class Cat:
    born: date
    lives: int = 9


@pytest.fixture
def app() -> zkv.App:
    return zkv.App("zoo")


def only_migration(app: zkv.App) -> Migration:
    [found] = app._declared.collections()["pets"].migrations
    return found


@pytest.mark.parametrize("kind", ["typed", "raw", "plain", "async"])
def test_function_has_python_values_and_other_fields_keep_their_types(app: zkv.App, kind: str) -> None:
    typed = app.collection("pets", Cat)
    handles: Any = {
        "typed": typed,
        "raw": typed.raw,
        "plain": app.collection("pets"),
        "async": app.aio.collection("pets"),
    }

    def change(pet: dict[str, Any]) -> None:
        assert (pet["_id"], pet["at"]) == (ID, MIDNIGHT.replace(tzinfo=UTC))
        pet["bills"][0]["euros"] *= 2
        pet["born"] = MIDNIGHT.date()

    assert handles[kind].migration({"_id": ID, "price": {"$lt": Decimal(5)}})(change) is change
    kept = {"_id": Binary.from_uuid(ID), "at": MIDNIGHT, "long": Int64(1), "blob": Binary(b"x", 128), "none": None}
    migration, stored = only_migration(app), kept | {"bills": [{"euros": Decimal128("4.50")}]}
    assert migration.filter == {"_id": kept["_id"], "price": {"$lt": Decimal128("5")}}
    assert encode(migration.change(stored)) == encode(
        kept | {"bills": [{"euros": Decimal128("9.00")}], "born": MIDNIGHT}
    )
    assert stored["bills"] == [{"euros": Decimal128("4.50")}]


def test_codec_options_decide_the_values(app: zkv.App) -> None:
    pets = app.collection("pets", codec_options=CodecOptions(uuid_representation=JAVA_LEGACY))
    pets.migration({"copy": None})(lambda pet: pet.update(copy=UUID(pet["_id"].hex)))
    stored = Binary.from_uuid(ID, JAVA_LEGACY)
    assert only_migration(app).change({"_id": stored}) == {"_id": stored, "copy": stored}


@pytest.mark.parametrize(
    ("function", "text"),
    [
        (lambda pet: pet["name"], "KeyError: 'name'"),
        (lambda pet: pet | {"name": "Tom"}, "return nothing"),
        (lambda pet: pet.update(name=object()), "BSON has no type for document.name"),
    ],
)
def test_failure_of_a_function_names_its_cause(app: zkv.App, function: Any, text: str) -> None:
    app.collection("pets").migration({"name": None})(function)
    with pytest.raises(Rejected, match=text):
        only_migration(app).change({"_id": 1})


def test_wrong_declarations_are_refused(app: zkv.App) -> None:
    async def later(pet: Any) -> None: ...

    pets: Any = app.collection("pets")
    for filter, function, text in (
        (later, print, "needs a filter"),
        ({}, later, "plain `def`"),
        ({"$no": 1}, print, "invalid"),
    ):
        with pytest.raises(zkv.InvalidRequest, match=text):
            pets.migration(filter)(function)
    with pytest.raises(zkv.InvalidRequest, match="belongs to an app"):
        app.client.documents("zoo").pets.migration({})


def test_repeated_declarations_do_not_accumulate(app: zkv.App) -> None:
    for number in range(20):
        app.collection(f"other{number % 2}", Cat)
        app.collection("pets", Cat).migration({"born": None})(print)
    found = app._declared.collections()
    assert {name: (len(one.models), len(one.migrations)) for name, one in found.items()} == {
        "pets": (1, 1),
        "other0": (1, 0),
        "other1": (1, 0),
    }


@pytest.mark.parametrize(
    ("other_fields", "changes"),
    [
        ([("kind", Literal["dog"])], {"born": MIDNIGHT, "lives": 9}),
        ([("born", date), ("tricks", int, 0)], {"born": MIDNIGHT}),
        ([("tricks", int, 0)], {"born": MIDNIGHT, "lives": 9}),
        ([("born", date)], {"born": MIDNIGHT, "lives": 9}),
        ([("born", str)], {}),
        ([("born", Any)], {}),
    ],
)
def test_form_of_one_model_does_not_change_what_another_reads(app: zkv.App, other_fields: Any, changes: Any) -> None:
    models: Any = [app.collection("pets", one)._declared for one in (Cat, make_dataclass("Other", other_fields))]
    stored = {"_id": 1, "born": "2030-01-02"}
    for order in (models, models[::-1]):
        assert in_form(order, stored) == in_form(order, stored | changes) == stored | changes


@pytest.mark.parametrize(
    ("field", "stored"),
    [
        ((int, None), {}),
        ((Annotated[Decimal, AfterValidator(lambda cents: cents / 100)], Decimal(450)), {}),
    ],
)
def test_form_that_the_model_would_read_differently_is_not_stored(app: zkv.App, field: Any, stored: Any) -> None:
    models: Any = [app.collection("pets", one)._declared for one in (create_model("Pet", born=date, value=field), Cat)]
    for some in (models[:1], models):
        with pytest.raises(Rejected) as raised:
            in_form(some, {"_id": 1, "born": MIDNIGHT, **stored})
        assert raised.value.problem == "cannot be stored in the form of Pet"


def test_generated_defaults_and_adjusted_times_are_stored(app: zkv.App) -> None:
    model = create_model("Pet", chip=(UUID, Field(default_factory=uuid4)), at=(datetime, ...))
    models = [app.collection("pets", model, times="utc")._declared]
    result = in_form(models, {"_id": 1, "at": "2030-01-02T01:00:00.000007+01:00"})
    assert (type(result["chip"]), result["at"]) == (Binary, MIDNIGHT)


@pytest.mark.parametrize(("file", "ages"), [("<cell>", [3, 2]), ("zoo.py", [1, 2, 3])])
def test_cell_that_runs_again_replaces_its_migration(app: zkv.App, file: str, ages: list[int]) -> None:
    variables = {"pets": app.collection("pets"), "__file__": "zoo.py"}
    for age, name in enumerate(["rename", "weigh", "rename"], 1):
        exec(compile(f"@pets.migration({{'age': {age}}})\ndef {name}(pet): ...", file, "exec"), variables)
    assert [one.filter["age"] for one in app._declared.collections()["pets"].migrations] == ages
