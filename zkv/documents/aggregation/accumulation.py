"""The interface of accumulators such as `$sum`, which compute one field of a group from its documents."""

from collections.abc import Callable
from typing import Any, NamedTuple, Protocol

from zkv.documents.aggregation.stage import Memory
from zkv.documents.expressions import Evaluate


class Accumulator(Protocol):
    """Computes one output field of one `$group` result, such as a sum, from values that are added one by one."""

    def add(self, value: Any) -> None:
        """Take the value from one more document of the group."""

    def result(self) -> Any:
        """Return the value of the output field, computed from all values that were added."""


class Field(NamedTuple):
    """A compiled field of `$group`. `value` evaluates its operand, and `start` makes an accumulator for a new group."""

    value: Evaluate
    start: Callable[[Memory], Accumulator]
