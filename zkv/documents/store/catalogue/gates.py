"""Lets a caller refuse the states of a collection with which it disagrees, as a model does by its records.

A catalogue with a gate hands out only admitted states. Each read and write confirms that its state is current, so none
uses a collection that the gate would refuse. A refusal rests on the current state, and never on a cached one.
"""

from typing import Protocol

from zkv.documents.store.layout.collection import Collection
from zkv.documents.store.layout.requests import Steps


class Gate(Protocol):
    """What a catalogue asks about each collection."""

    def admits(self, collection: Collection) -> bool:
        """Whether the caller may use this state."""
        ...

    def settle(self, collection: Collection) -> Steps[None]:
        """Do what a current state needs to be admitted, or raise DocumentError. The catalogue then reads it again."""
        ...

    def with_records(self, new: Collection) -> Collection:
        """Return a collection that the caller creates, with the records that it begins with."""
        ...
