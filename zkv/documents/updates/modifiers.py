"""Defines `Modifier`: the change that an update operator makes to one value, wherever that value is."""

from collections.abc import Callable, Mapping
from enum import Enum
from typing import Any, NamedTuple

from zkv.documents.environment import Environment
from zkv.documents.scalars.types import shown


class Situation(NamedTuple):
    """What a modifier may know about the document that is being updated. `is_insert` is true for a new upsert."""

    document: Mapping[str, Any]  # before the update
    environment: Environment
    is_insert: bool
    rewritten: list[str]  # the paths that count as changed even if they keep their values

    @property
    def name(self) -> str:
        """The document's `_id` as error messages show it, such as `{_id: 1}`, or `{no id}`."""
        return f"{{_id: {shown(self.document['_id'])}}}" if "_id" in self.document else "{no id}"


class Rewritten(dict[str, Any]):
    """The result of an update that counts as a change even if it equals the document."""


class Obstacle(Enum):
    """How an operator reacts if its path leads through a value that cannot have the next field, such as a number."""

    CREATES = "creates"  # refused: the field cannot be created
    TRAVERSES = "traverses"  # refused: the path cannot be followed
    IGNORES = "ignores"  # nothing to do


class Modifier(NamedTuple):
    """One operator with its argument.

    `change` gets the value at the path or MISSING, and returns the new value or MISSING. The old value stays as it is.
    """

    change: Callable[[Any, Situation, str], Any]  # the last argument is the path, for messages
    obstacle: Obstacle = Obstacle.CREATES
    applies: Callable[[Situation], bool] = lambda situation: True  # if not, no obstacle counts
    rewrites: bool = False  # the value counts as changed even if it stays the same
    appends: Callable[[Any, Any], bool] = lambda old, new: False  # whether only the new last elements count as changed
