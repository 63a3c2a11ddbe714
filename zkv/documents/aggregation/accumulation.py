"""The interface of accumulators such as `$sum`, which compute one field of a group from its documents."""

from collections.abc import Callable
from typing import Any, NamedTuple, Protocol

from zkv.documents.aggregation.stage import Memory
from zkv.documents.expressions import Evaluate


class Accumulator(Protocol):
    """The state of one field of one group."""

    def add(self, value: Any) -> None:
        """Take the value from one more document of the group."""

    def result(self) -> Any:
        """Return the field of the group."""


class Field(NamedTuple):
    """A compiled field of `$group`. `value` evaluates its operand, and `start` makes an accumulator for a new group."""

    value: Evaluate
    start: Callable[[Memory], Accumulator]
