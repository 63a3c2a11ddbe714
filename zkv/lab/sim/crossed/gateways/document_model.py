"""A model of collections whose documents have an `_id`, an email and a stamp, and whose emails may be unique."""

from collections.abc import Sequence
from typing import Final, NamedTuple

from zkv.lab.loads.driver import Document
from zkv.lab.sim.crossed.gateways.history import Change, State, emptying

_IS_UNIQUE: Final = ""  # in a state, in place of an `_id`. Without it, the unique index may or may not exist.


class User(NamedTuple):
    """A document. Each write has another `stamp`."""

    id: str
    email: str
    stamp: str


def users_of(documents: Sequence[Document]) -> list[User]:
    """The documents of a reply, in the order of their ids."""
    return sorted([User(document["_id"], document["email"], document["stamp"]) for document in documents])


def _stored(state: State, collection: str) -> list[User]:
    return sorted([user for (name, key), user in state.items() if name == collection and key != _IS_UNIQUE])


def _is_taken(state: State, collection: str, user: User) -> bool:
    return any(other.email == user.email and other.id != user.id for other in _stored(state, collection))


def found(collection: str, where: Document, users: list[User]) -> Change:
    """A query has found these users. `where`: an `_id`, an email, or nothing."""

    def matches(user: User) -> bool:
        return where.items() <= {"_id": user.id, "email": user.email}.items()

    return lambda state: [*filter(matches, _stored(state, collection))] == users


def written(collection: str, user: User) -> Change:
    """An upsert has succeeded."""

    def change(state: State) -> bool:
        state[collection, user.id] = user
        return (collection, _IS_UNIQUE) not in state or not _is_taken(state, collection, user)

    return change


def refused(collection: str, user: User) -> Change:
    """An upsert was refused as a duplicate."""
    return lambda state: _is_taken(state, collection, user)


def deleted(collection: str, user_id: str) -> Change:
    """A delete has succeeded, with or without a document."""

    def change(state: State) -> bool:
        state.pop((collection, user_id), None)
        return True

    return change


def indexed(collection: str) -> Change:
    """The unique index is ready."""

    def change(state: State) -> bool:
        state[collection, _IS_UNIQUE] = True
        return not any(_is_taken(state, collection, user) for user in _stored(state, collection))

    return change


def renamed(source: str, target: str) -> Change:
    """A collection has replaced another one."""

    def change(state: State) -> bool:
        emptying(target)(state)
        state.update({(target, key): value for (name, key), value in state.items() if name == source})
        return emptying(source)(state)

    return change


def atomically(changes: Sequence[Change]) -> Change:
    """The changes of a transaction."""
    return lambda state: all(change(state) for change in changes)
