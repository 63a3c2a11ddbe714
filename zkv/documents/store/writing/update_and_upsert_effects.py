"""Decides what an update, delete or upsert makes of the document that it has found, without any request."""

from collections.abc import Callable, Mapping, Set
from typing import Any, NamedTuple, Protocol

from zkv.documents.environment import Environment
from zkv.documents.errors import Code, DocumentError
from zkv.documents.query import Filter, equalities
from zkv.documents.store.changes.descriptions import REPLACE, describe, describe_update
from zkv.documents.store.changes.updated_fields import differences
from zkv.documents.store.layout.bson_codec import Document, encode
from zkv.documents.store.layout.document_size import require_size
from zkv.documents.store.layout.exact_bson import decode_exactly, exact_form, exact_result
from zkv.documents.store.layout.id_field import new_document
from zkv.documents.store.layout.retryable_writes import Answer
from zkv.documents.store.layout.stored_documents import NewDocument, Stored, changed_document
from zkv.documents.store.reading.query_execution import Query
from zkv.documents.updates.modifiers import Rewritten
from zkv.documents.updates.update import Targets


class Updating(Protocol):
    """A compiled update, as `compile_update` returns it."""

    @property
    def is_replacement(self) -> bool:
        """Whether it replaces the whole document."""
        ...

    def apply(
        self, document: Document, environment: Environment, *, position: int | None = None, is_insert: bool = False
    ) -> Document:
        """Return the document after the update. `position` is the array element that `$` stands for."""
        ...

    def targets(self, document: Document, position: int | None) -> Targets | None:
        """The paths that `apply` writes in this document, for the change event. A pipeline returns None."""
        ...


class InexactUpdate(NamedTuple):
    """An update whose statement lost some bytes by decoding: see `exact_bson`.

    `decoded` is the ordinary compiled update. `exact()` compiles it again from the bytes that were sent, and also
    returns the exact filter.
    """

    decoded: Updating
    exact: Callable[[], tuple[Updating, Document]]

    @property
    def is_replacement(self) -> bool:
        """Whether the update replaces the whole document."""
        return self.decoded.is_replacement

    def apply(
        self, document: Document, environment: Environment, *, position: int | None = None, is_insert: bool = False
    ) -> Document:
        """Return the document after the decoded form of the update."""
        return self.decoded.apply(document, environment, position=position, is_insert=is_insert)

    def targets(self, document: Document, position: int | None) -> Targets | None:
        """The paths that the decoded form of the update writes in this document."""
        return self.decoded.targets(document, position)


class ComparingUpdate(NamedTuple):
    """An update that can compare strings, such as `$pull`. `current()` compiles it for the collation in force."""

    current: Callable[[], Updating]

    @property
    def is_replacement(self) -> bool:
        """Whether the update replaces the whole document."""
        return self.current().is_replacement

    def apply(
        self, document: Document, environment: Environment, *, position: int | None = None, is_insert: bool = False
    ) -> Document:
        """Return the document after the update, with strings compared in the collation in force."""
        return self.current().apply(document, environment, position=position, is_insert=is_insert)

    def targets(self, document: Document, position: int | None) -> Targets | None:
        """The paths that the update writes in this document, with strings compared in the collation in force."""
        return self.current().targets(document, position)


class Effect(NamedTuple):
    """What a modification has done to one document.

    `before` is None if nothing matched. `after` is None if the document was deleted, or if nothing matched and nothing
    was upserted. `description` describes an update or a replacement for change streams. `touched` has
    each top-level field that an update may have set or removed; None stands for any.
    """

    before: Stored | None = None
    after: NewDocument | None = None
    is_changed: bool = False
    description: bytes = b""
    touched: Set[str] | None = None


class Modification(NamedTuple):
    """An update or delete of the first document that matches `query`. An `update` of None deletes it.

    `answer` turns the effect into the caller's answer, which a retryable write also stores.
    """

    query: Query
    update: Updating | None
    answer: Callable[[Effect], Answer]
    is_upsert: bool = False


def updated(update: Updating, stored: Stored, position: int | None, environment: Environment) -> Effect:
    """Apply an update to a matching document in memory, and return the `Effect`. Raises DocumentError.

    `position` is the array element that `$` stands for. If the update changes nothing, `is_changed` is False.
    """
    old = stored.document
    document = update.apply(old, environment, position=position)
    content = encode(document)
    before, after = exact_form(old, stored.row.value), document
    if type(update) is InexactUpdate or before is not old:

        def again() -> Document:
            exact = update.exact()[0] if isinstance(update, InexactUpdate) else update
            return exact.apply(decode_exactly(stored.row.value), environment, position=position)

        content = _exactly(content, again)
        before, after = decode_exactly(stored.row.value), decode_exactly(content)
    if content == stored.row.value and type(document) is not Rewritten:
        return Effect(stored, NewDocument(0, old, content, stored.encoded_id))
    new = changed_document(content, stored.encoded_id)
    found = None if update.is_replacement else differences(before, after, update.targets(old, position))
    description = describe(REPLACE, before["_id"]) if found is None else describe_update(before["_id"], found)
    kept = {name for name, value in old.items() if name in document and document[name] is value}
    return Effect(stored, new, True, description, {*old, *document} - kept)


def _exactly(content: bytes, compute: Callable[[], Document]) -> bytes:
    """Compute an update again on exact forms, so that the values that it keeps or sets retain their bytes.

    `content` is the result on the ordinary decoded values. Raises DocumentError if the two results disagree.
    """
    exact = exact_result(content, compute)
    if exact is None:
        what = "the update cannot keep some BSON, such as a symbol, undefined or a repeated field name"
        raise DocumentError(f"{what}; set these fields with one $set, or replace the document", Code.NotImplemented)
    return exact


def _upserted(update: Updating, filter: Mapping[str, Any], environment: Environment) -> Document:
    return update.apply(equalities(filter, only_id=update.is_replacement), environment, is_insert=True)


def effect_of(
    modification: Modification, stored: Stored | None, matches: Filter, environment: Environment, new_id: object
) -> Effect:
    """Compute in memory what the modification does to the found document `stored`. Raises DocumentError.

    If `stored` is None, only an upsert has an effect. Its document gets `new_id` unless it has an `_id`. The compiled
    filter `matches` finds the array element for the operator `$`.
    """
    update = modification.update
    if stored is not None:
        if update is None:
            return Effect(stored, None, True)
        position = matches.position(stored.seen_by(matches)) if matches.places else None
        return updated(update, stored, position, environment)
    if update is None or not modification.is_upsert:
        return Effect()
    new = new_document(0, _upserted(update, modification.query.filter, environment), lambda: new_id)
    if isinstance(update, InexactUpdate):
        first = {"_id": new.document["_id"]}
        new = new._replace(content=_exactly(new.content, lambda: first | _upserted(*update.exact(), environment)))
        require_size(new.content)
    return Effect(None, new, True)
