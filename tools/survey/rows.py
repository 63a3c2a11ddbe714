"""What a row of the survey is."""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Any

from tools.survey.stores import Store

Call = Callable[[Any], Any]  # takes a handle, such as a database, and returns an answer that JSON can hold
Row = dict[str, Callable[[Store], Any]]  # by side; the first side is the peer


@dataclass(frozen=True)
class Prepared:
    """What a call returns if only its last part counts. `run` returns the answer."""

    run: Callable[[], Any]


class Lacking(Exception):
    """This tree of zkv does not have the method that the row times."""


def require(handle: object, method: str) -> None:
    """Raise Lacking unless the handle has the method."""
    if not hasattr(type(handle), method):
        raise Lacking


def on_each(sides: Mapping[str, Callable[[Store], Any]], calls: Mapping[str, Call]) -> dict[str, Row]:
    """Return rows whose sides run the same call. `sides` has the function that returns the handle of each."""
    return {name: {side: partial(_on, handle, call) for side, handle in sides.items()} for name, call in calls.items()}


def _on(handle: Callable[[Store], Any], call: Call, store: Store) -> Any:
    return call(handle(store))


def ids(found: Iterable[Mapping[str, Any]]) -> list[Any]:
    """Return the ids of documents, in their order."""
    return [one["_id"] for one in found]
