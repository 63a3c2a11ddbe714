"""An annotation without quotes can name a type that is defined later, or is imported only for type checkers."""

from dataclasses import dataclass
from typing import Any

import msgspec
import pytest

import zkv
from tests.client.models.memory_database import database
from tests.documents.store.shop import Shop
from zkv.client.memoize.labels import result_types, return_type
from zkv.client.migrations.queues import _unusable_tasks


@dataclass
class Price:
    cents: int


def module(source: str) -> dict[str, Any]:
    names = {**globals(), "app": zkv.App("shop")}
    exec(source, names)
    return names


@pytest.mark.parametrize("wrapper", ["", "@functools.cache", "@passes_on"])
def test_cached_function_needs_only_its_return_type(wrapper: str) -> None:
    passes_on = "def passes_on(f): return functools.wraps(f)(lambda *args: f(*args))"
    function = module(f"import functools\n{passes_on}\n{wrapper}\ndef f(a: Missing, b: int) -> Price: ...")["f"]
    zkv.App("shop").memoize(ttl_s=1, name="f")(function)
    assert return_type(function) is Price


def test_missing_return_type_of_a_cached_function_needs_a_codec() -> None:
    function, app = module("def f() -> list[Missing]: ...")["f"], zkv.App("shop")
    with pytest.raises(zkv.InvalidRequest, match="'Missing' is not defined"):
        app.memoize(ttl_s=1, name="f")(function)
    app.memoize(ttl_s=1, name="f", codec="json")(function)


def test_missing_return_types_give_different_labels() -> None:
    types = [
        "list[One]",
        "list[Other]",
        "One[int]",
        "One[str]",
        "One | Price",
        "tuple[One, int]",
        "tuple[One, int, int]",
    ]
    assert len({result_types(module(f"def f() -> {one}: ...")["f"], "json") for one in types}) == len(types)


@pytest.mark.parametrize("returned", ["Missing", "'Missing'", "list[Missing]", "list['Missing']", "int | Missing"])
def test_label_of_a_missing_return_type_is_stable_beside_any_parameter(returned: str) -> None:
    parameters = ["x", "x: Annotated[int, f'at most {len(__name__)}']", "x: Annotated[int, '%d' % len(__name__)]"]
    functions = [module(f"from typing import Annotated\ndef f({one}) -> {returned}: ...")["f"] for one in parameters]
    assert len({result_types(function, "json") for function in functions}) == 1


def test_types_of_a_task_and_its_key_can_follow_them() -> None:
    key = "def key(price: Later) -> Missing: return price.cents"
    names = module(f"{key}\n@app.task(key=key, concurrency=1)\ndef f(price: Later): ...\nLater = Price")
    assert [*_unusable_tasks(names["f"]._definition.app)] == []


def test_structs_of_one_name_with_other_fields_stay_declared() -> None:
    def pet(of_cats: bool) -> type:
        if of_cats:

            class Pet(msgspec.Struct):
                lives: int
        else:

            class Pet(msgspec.Struct):
                trained: bool

        return Pet

    db = database(Shop())
    db.collection("pets", pet(True))
    with pytest.raises(zkv.InvalidRequest):
        db.collection("pets", pet(False)).count_documents({})
