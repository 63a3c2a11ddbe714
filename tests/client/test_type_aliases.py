"""A `type` statement, a type parameter or a class that refers to itself gives the right result, or names the cause."""

from dataclasses import dataclass
from typing import Annotated, Any, NamedTuple, TypedDict

import pytest
from pydantic import BaseModel, Field, PositiveInt

import zkv
from tests.client.models.memory_database import database
from tests.documents.store.shop import Shop
from zkv.client.models.shapes import Shape
from zkv.core.client.codecs.value_codec import ValueCodec


@dataclass
class Box[T]:
    content: T


class PositiveBox(Box[PositiveInt]): ...


@dataclass
class WithDefault[T = PositiveInt]:
    content: T


@dataclass
class WithBound[T: PositiveInt]:
    content: T


class OfTexts(WithDefault[str]): ...


class Options[T = PositiveInt](TypedDict):
    count: T


class Tree(NamedTuple):
    left: Tree | None
    right: Tree | None


type Noted[T] = Annotated[T, "a note"]
type Nested = int | list[Nested]
type OfMissing = list[Missing]  # noqa: F821
type Boxes[T] = list[Box[T]]
type MoreBoxes[T] = Boxes[T] | None
type BoxWithDefault[T = PositiveInt] = Box[T]
type Counts[K, V = PositiveInt] = dict[K, V]
type Nothing = None


@pytest.mark.parametrize("kind", [Noted[str | None], str | Nothing], ids=str)
def test_unique_index_takes_many_nones_that_an_alias_allows(kind: Any) -> None:
    @dataclass
    class User:
        email: kind = None

    users = database(Shop()).collection("users", User, indexes=[zkv.Index("email", unique=True)])
    users.insert_many([User(), User()])
    assert users.count_documents({}) == 2


def test_items_of_a_tuple_that_contains_itself_repeat_their_shape() -> None:
    """Reports end their search for columns and secrets at a shape that they have seen."""
    items = Shape(Tree).items
    assert items.items.annotations == items.annotations == (Tree | None,)


@pytest.mark.parametrize(
    ("kind", "cause"),
    [
        (Box[PositiveInt], "type argument of Box"),
        (list[Box[list[PositiveInt]]], "type argument of Box"),
        (PositiveBox, "type argument of Box"),
        (Boxes[PositiveInt], "type argument of Box"),
        (MoreBoxes[PositiveInt], "type argument of Box"),
        (WithDefault, "type argument of WithDefault"),
        (WithBound, "type argument of WithBound"),
        (BoxWithDefault, "type argument of BoxWithDefault"),
        (Options, "type argument of Options"),
        (Counts[str], "type argument of Counts"),
        (Nested, "refers to itself"),
        (OfMissing, "'Missing' is not defined"),
    ],
    ids=str,
)
def test_type_that_cannot_be_checked_or_decoded_is_refused(kind: Any, cause: str) -> None:
    with pytest.raises(zkv.InvalidRequest, match=cause):
        ValueCodec("default", kind)


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (Box[Annotated[int, Field(description="cents")]], Box(1)),
        (Noted[PositiveInt], 1),
        (Boxes[int], [Box(1)]),
        (WithDefault[str], WithDefault("a")),
        (OfTexts, OfTexts("a")),
        (BoxWithDefault[str], Box("a")),
        (Counts[str, int], {"a": -1}),
    ],
    ids=str,
)
def test_type_without_an_unchecked_constraint_is_accepted(kind: Any, value: object) -> None:
    codec = ValueCodec("default", kind)
    assert codec.decode(b"key", codec.encode(b"key", value)) == value


def test_model_with_an_unchecked_constraint_is_refused_at_its_declaration() -> None:
    @dataclass
    class Order:
        count: Box[PositiveInt]

    class CheckedOrder(BaseModel):
        count: Box[PositiveInt]

    shop = database(Shop())
    with pytest.raises(zkv.InvalidRequest, match="type argument of Box"):
        shop.collection("orders", Order)
    orders = shop.collection("checked", CheckedOrder)
    orders.insert_one(CheckedOrder(count=Box(1)))
    assert orders.find_one({}).count == Box(1)
