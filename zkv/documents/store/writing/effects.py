"""What a modification makes of the document that it finds: a changed one, none, or a new one."""

from collections.abc import Callable, Mapping
from typing import Any, NamedTuple, Protocol

from zkv.documents.environment import Environment
from zkv.documents.errors import Code, DocumentError
from zkv.documents.query import Filter, equalities
from zkv.documents.store.changes.descriptions import REPLACE, describe, describe_update
from zkv.documents.store.changes.updated_fields import differences
from zkv.documents.store.layout.bson_codec import Document, encode, require_size
from zkv.documents.store.layout.exact_bson import decode_exactly, exact_result
from zkv.documents.store.layout.retryable_writes import Answer
from zkv.documents.store.layout.stored_documents import NewDocument, Stored, changed_document, new_document
from zkv.documents.store.reading.matches import Query
from zkv.documents.updates.modifiers import Rewritten
from zkv.documents.updates.update import Targets


class Updating(Protocol):
    """What `compile_update` returns."""

    @property
    def is_replacement(self) -> bool:
        """Whether it replaces the whole document."""
        ...

    def apply(
        self, document: Document, environment: Environment, *, position: int | None = None, is_insert: bool = False
    ) -> Document:
        """The changed document."""
        ...

    def targets(self, document: Document, position: int | None) -> Targets | None:
        """Where `apply` has changed the document."""
        ...


class InexactUpdate(NamedTuple):
    """An update whose statement is `Inexact`. `exact` compiles it with its bytes, and returns its filter with them."""

    decoded: Updating
    exact: Callable[[], tuple[Updating, Document]]

    @property
    def is_replacement(self) -> bool:
        """See Updating."""
        return self.decoded.is_replacement

    def apply(
        self, document: Document, environment: Environment, *, position: int | None = None, is_insert: bool = False
    ) -> Document:
        """See Updating."""
        return self.decoded.apply(document, environment, position=position, is_insert=is_insert)

    def targets(self, document: Document, position: int | None) -> Targets | None:
        """See Updating."""
        return self.decoded.targets(document, position)


class ComparingUpdate(NamedTuple):
    """An update that can compare strings. `current` gives it compiled for the collation in which it is applied."""

    current: Callable[[], Updating]

    @property
    def is_replacement(self) -> bool:
        """See Updating."""
        return self.current().is_replacement

    def apply(
        self, document: Document, environment: Environment, *, position: int | None = None, is_insert: bool = False
    ) -> Document:
        """See Updating."""
        return self.current().apply(document, environment, position=position, is_insert=is_insert)

    def targets(self, document: Document, position: int | None) -> Targets | None:
        """See Updating."""
        return self.current().targets(document, position)


class Effect(NamedTuple):
    """What a modification has done. `before` None: nothing matched. `after` None: deleted, or nothing matched.

    `description`: that of an update or a replacement, for change streams.
    """

    before: Stored | None = None
    after: NewDocument | None = None
    is_changed: bool = False
    description: bytes = b""


class Modification(NamedTuple):
    """A change of the first document of `query`. `update` None: delete it.

    `answer` makes the caller's answer, which is also stored for a repetition.
    """

    query: Query
    update: Updating | None
    answer: Callable[[Effect], Answer]
    is_upsert: bool = False


def updated(update: Updating, stored: Stored, position: int | None, environment: Environment) -> Effect:
    """The effect of an update on a document that matches. Raises DocumentError."""
    document = update.apply(stored.document, environment, position=position)
    content = encode(document)
    before, after = stored.exact, document
    if type(update) is InexactUpdate or before is not stored.document:

        def again() -> Document:
            exact = update.exact()[0] if isinstance(update, InexactUpdate) else update
            return exact.apply(decode_exactly(stored.row.value), environment, position=position)

        content = _exactly(content, again)
        before, after = decode_exactly(stored.row.value), decode_exactly(content)
    if content == stored.row.value and type(document) is not Rewritten:
        return Effect(stored, NewDocument(0, stored.document, content, stored.encoded_id))
    new = changed_document(content, stored.encoded_id)
    found = None if update.is_replacement else differences(before, after, update.targets(stored.document, position))
    description = describe(REPLACE, before["_id"]) if found is None else describe_update(before["_id"], found)
    return Effect(stored, new, True, description)


def _exactly(content: bytes, compute: Callable[[], Document]) -> bytes:
    """The result of an update with the bytes of the values that it keeps or sets. `content`: that without them."""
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
    """What the modification does to the document that it has found, or without one. Raises DocumentError."""
    update = modification.update
    if stored is not None:
        if update is None:
            return Effect(stored, None, True)
        return updated(update, stored, matches.position(stored.seen_by(matches)), environment)
    if update is None or not modification.is_upsert:
        return Effect()
    new = new_document(0, _upserted(update, modification.query.filter, environment), lambda: new_id)
    if isinstance(update, InexactUpdate):
        first = {"_id": new.document["_id"]}
        new = new._replace(content=_exactly(new.content, lambda: first | _upserted(*update.exact(), environment)))
        require_size(new.content)
    return Effect(None, new, True)
