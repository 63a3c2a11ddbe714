"""A model of collections whose documents have an `_id`, an email and a stamp, and whose emails may be unique."""

from collections.abc import Sequence
from typing import Final, NamedTuple

from zkv.lab.loads.driver import Document
from zkv.testing.checkers.model_order import Change, State, emptying

_IS_UNIQUE: Final = ""  # in a state, in place of an `_id`. Without it, the unique index may or may not exist.


class User(NamedTuple):
    """A document of the model. Each write gives it a new `stamp`, so a read shows which write it has returned."""

    id: str
    email: str
    stamp: str


def users_of(documents: Sequence[Document]) -> list[User]:
    """Convert the documents of a reply to users, sorted by id."""
    return sorted([User(document["_id"], document["email"], document["stamp"]) for document in documents])


def _stored(state: State, collection: str) -> list[User]:
    return sorted([user for (name, key), user in state.items() if name == collection and key != _IS_UNIQUE])


def _is_taken(state: State, collection: str, user: User) -> bool:
    return any(other.email == user.email and other.id != user.id for other in _stored(state, collection))


def found(collection: str, where: Document, users: list[User]) -> Change:
    """Model a query that has returned exactly these users. `where` selects by `_id` or email, or is empty."""

    def matches(user: User) -> bool:
        return where.items() <= {"_id": user.id, "email": user.email}.items()

    return lambda state: [*filter(matches, _stored(state, collection))] == users


def written(collection: str, user: User) -> Change:
    """Model a successful upsert. It is possible unless the unique index exists and another user has the email."""

    def change(state: State) -> bool:
        state[collection, user.id] = user
        return (collection, _IS_UNIQUE) not in state or not _is_taken(state, collection, user)

    return change


def refused(collection: str, user: User) -> Change:
    """Model an upsert that was refused as a duplicate. It is possible only if another user has the email."""
    return lambda state: _is_taken(state, collection, user)


def deleted(collection: str, user_id: str) -> Change:
    """Model a successful delete. It is possible whether or not the document exists."""

    def change(state: State) -> bool:
        state.pop((collection, user_id), None)
        return True

    return change


def indexed(collection: str) -> Change:
    """Model the completed build of the unique index. It is possible only if all emails differ."""

    def change(state: State) -> bool:
        state[collection, _IS_UNIQUE] = True
        return not any(_is_taken(state, collection, user) for user in _stored(state, collection))

    return change


def renamed(source: str, target: str) -> Change:
    """Model a rename, by which the collection `source` replaces `target`."""

    def change(state: State) -> bool:
        emptying(target)(state)
        state.update({(target, key): value for (name, key), value in state.items() if name == source})
        return emptying(source)(state)

    return change


def atomically(changes: Sequence[Change]) -> Change:
    """Model a transaction: its changes take effect in their order, with no other change between them."""
    return lambda state: all(change(state) for change in changes)
