"""The states of one collection in the order of their commits, and the queries whose results must fit one of them.

A state is a number n, and has the documents with the numbers n to n + 4. The commit of the next state deletes one
document, inserts one and changes two. So a part of a commit gives documents that no state has.
"""

from collections.abc import Awaitable, Callable
from typing import Final, NamedTuple

from zkv.client.documents.aio import AsyncCollection
from zkv.lab.loads.driver import Document
from zkv.lab.loads.load import WrongReply

IDS: Final = 7
FIELDS: Final = {"number": 1, "is_middle": 1, "tags": 1}
_DOCUMENTS: Final = 5


def documents_of(state: int | None) -> list[Document]:
    """Return the documents of a state in the order of their numbers. None stands for no collection."""
    if state is None:
        return []
    return [
        {"_id": number % IDS, "number": number, "is_middle": number == state + 2, "tags": [number, number + 1]}
        for number in range(state, state + _DOCUMENTS)
    ]


class Query(NamedTuple):
    """A call of a collection, and its result for given documents."""

    name: str
    run: Callable[[AsyncCollection], Awaitable[object]]
    result: Callable[[list[Document]], object]


QUERIES: Final = (
    Query("list", lambda one: one.find({}, FIELDS).sort("number").to_list(), lambda found: found),
    Query(
        "filter",
        lambda one: one.find({"is_middle": False}, FIELDS).sort("number", -1).limit(3).to_list(),
        lambda found: [one for one in found if not one["is_middle"]][::-1][:3],
    ),
    Query("count", lambda one: one.count_documents({"tags": {"$gte": 0}}), len),
    Query(
        "distinct",
        lambda one: one.distinct("tags"),
        lambda found: sorted({tag for one in found for tag in one["tags"]}),
    ),
    Query(
        "group",
        lambda one: one.aggregate([{"$group": {"_id": "$number", "n": {"$sum": 1}}}]).to_list(),
        lambda found: [{"_id": one["number"], "n": 1} for one in found],
    ),
)


class Timeline:
    """`states` has each state whose commit has begun. A finished call has shown the one at the place `reached`."""

    def __init__(self, name: str) -> None:
        self.states: list[int | None] = [None]
        self.reached = 0
        self._name = name

    def begin(self, state: int | None) -> None:
        """Note that the commit of this state begins, or is repeated."""
        if self.states[-1] != state:
            self.states.append(state)

    def acknowledge(self) -> None:
        """Note that the last state is committed."""
        self.reached = len(self.states) - 1

    def check(self, query: Query, result: object, reached: int) -> None:
        """Raise WrongReply unless a state from `reached` on has the result. Pass its value from before the read."""
        places = [place for place, state in enumerate(self.states) if query.result(documents_of(state)) == result]
        if not places:
            raise WrongReply(f"a {query.name} of {self._name} has a part of a commit: {result}")
        if places[-1] < reached:
            shown, *later = self.states[places[-1] : reached + 1]
            raise WrongReply(f"a {query.name} of {self._name} is stale: it shows the state {shown} after {later}")
        self.reached = max(self.reached, next(place for place in places if place >= reached))
