"""Checks the limits that `create` and `collMod` give a capped collection, and says when it must evict."""

from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from zkv.documents.errors import Code, DocumentError
from zkv.documents.scalars.numbers import is_number
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.layout.collection import Collection

_BYTES_MAX: Final = 2**50
_ANY_COUNT: Final = 2**31 - 1  # what MongoDB stores for a `max` that is not positive
_CHANGES: Final = {"cappedSize": "size", "cappedMax": "max"}


class Cap(NamedTuple):
    """The limits of a capped collection: its bytes of BSON, and its number of documents, where 0 means no limit."""

    size: int
    documents: int

    def is_exceeded(self, size: int, documents: int) -> bool:
        """Whether a collection with these totals must evict. The newest document stays, even if it is too large."""
        return documents > 1 and (size > self.size or 0 < self.documents < documents)


def cap_of(collection: Collection) -> Cap | None:
    """The limits of a capped collection, or None if the collection is not capped."""
    options = collection.options
    return Cap(options["size"], options.get("max", 0)) if options.get("capped") else None


def with_checked_cap(options: Mapping[str, Any]) -> Mapping[str, Any]:
    """Check the options `capped`, `size` and `max` of `create`, and return all options as they are stored.

    Raises DocumentError.
    """
    limits = _checked({name: options[name] for name in ("size", "max") if options.get(name) is not None})
    if not options.get("capped"):
        if limits:
            raise DocumentError(
                "the 'capped' field needs to be true when 'size' or 'max' is present", Code.InvalidOptions
            )
        return options
    if "size" not in limits:
        raise DocumentError("the 'size' field is required when 'capped' is true", Code.InvalidOptions)
    return {**{name: value for name, value in options.items() if value is not None}, "capped": True, **limits}


def cap_changes(collection: Collection, command: Mapping[str, Any]) -> dict[str, int]:
    """Check and return the new limits in a `collMod` command. The next insert enforces them. Raises DocumentError."""
    changes = _checked({option: command[name] for name, option in _CHANGES.items() if name in command})
    if changes and cap_of(collection) is None:
        raise DocumentError("Collection must be capped.", Code.InvalidOptions)
    return changes


def refuse_in_transaction(state: StoreState) -> None:
    """Raise DocumentError in a transaction, which cannot write a capped collection."""
    if state.transaction is not None:
        raise DocumentError(
            "Cannot write to a capped collection in a transaction", Code.OperationNotSupportedInTransaction
        )


def _checked(given: Mapping[str, Any]) -> dict[str, int]:
    if not all(map(is_number, given.values())):
        raise DocumentError("the size and the max of a capped collection must be numbers", Code.TypeMismatch)
    numbers = {name: float(str(value)) for name, value in given.items()}
    if not 1 <= numbers.get("size", 1) <= _BYTES_MAX:
        raise DocumentError(f"the size of a capped collection must be 1 to {_BYTES_MAX} bytes")
    if not numbers.get("max", 1) <= _ANY_COUNT:
        raise DocumentError(f"the max of a capped collection must be at most {_ANY_COUNT}")
    return {name: int(value) if value >= 1 else _ANY_COUNT for name, value in numbers.items()}
