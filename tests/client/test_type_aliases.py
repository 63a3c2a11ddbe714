"""A `type` statement, a type parameter or a class that refers to itself gives the right result, or names the cause."""

from dataclasses import dataclass
from enum import Enum
from typing import Annotated, Any, NamedTuple

import pytest
from pydantic import PositiveInt

import zkv
from tests.client.models.memory_database import database
from tests.documents.store.shop import Shop
from zkv.client.memoize.spellings import members_in_annotations
from zkv.client.models.shapes import Shape
from zkv.core.client.codecs.value_codec import ValueCodec


class Color(Enum):
    RED = "red"


@dataclass
class Box[T]:
    content: T


class PositiveBox(Box[PositiveInt]): ...


class Tree(NamedTuple):
    left: Tree | None
    right: Tree | None


type Paint = Color
type Noted[T] = Annotated[T, "a note"]
type Nested = int | list[Nested]
type OfMissing = list[Missing]  # noqa: F821


@pytest.mark.parametrize("kind", [Paint, Paint | None, Noted[Color], Noted[Paint | None]], ids=str)
def test_invalidation_finds_the_enum_behind_an_alias(kind: Any) -> None:
    def cached(color: kind) -> None: ...

    assert members_in_annotations(cached) == [Color.RED]


def test_unique_index_takes_many_nones_that_the_argument_of_an_alias_allows() -> None:
    @dataclass
    class User:
        email: Noted[str | None] = None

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
        (Nested, "refers to itself"),
        (OfMissing, "'Missing' is not defined"),
    ],
    ids=str,
)
def test_type_that_cannot_be_checked_or_decoded_is_refused(kind: Any, cause: str) -> None:
    with pytest.raises(zkv.InvalidRequest, match=cause):
        ValueCodec("default", kind)
