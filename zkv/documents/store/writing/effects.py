"""What a modification makes of the document that it finds: a changed one, none, or a new one."""

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import NamedTuple, Protocol

from bson.errors import InvalidDocument

from zkv.documents.environment import Environment
from zkv.documents.errors import Code, DocumentError
from zkv.documents.query import Filter, equalities
from zkv.documents.store.bson_codec import Document, decode, encode
from zkv.documents.store.exact_bson import decode_exactly, encode_exactly
from zkv.documents.store.reading.matches import Query
from zkv.documents.store.sessions import Answer
from zkv.documents.store.stored_documents import NewDocument, Stored, changed_document, new_document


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


class Effect(NamedTuple):
    """What a modification has done. `before` None: nothing matched. `after` None: deleted, or nothing matched."""

    before: Stored | None = None
    after: NewDocument | None = None
    is_changed: bool = False
    is_replacement: bool = False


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
    if encode(stored.document) != stored.row.value:
        content = _exactly(content, stored, partial(update.apply, environment=environment, position=position))
    if content == stored.row.value:
        return Effect(stored, NewDocument(0, stored.document, content, stored.encoded_id))
    return Effect(stored, changed_document(content, stored.encoded_id), True, update.is_replacement)


def _exactly(content: bytes, stored: Stored, apply: Callable[[Document], Document]) -> bytes:
    """The result of an update, with the stored bytes of the values that it keeps. `content`: that without them."""
    with suppress(DocumentError, InvalidDocument):
        exact = encode_exactly(apply(decode_exactly(stored.row.value)))
        if encode(decode(exact)) == encode(decode(content)):
            return exact
    what = "the document has BSON that this update cannot keep, such as a symbol, undefined or a repeated field name"
    raise DocumentError(f"{what}; set these fields with $set, or replace the document", Code.NotImplemented)


def effect_of(
    modification: Modification, stored: Stored | None, matches: Filter, environment: Environment, new_id: object
) -> Effect:
    """What the modification does to the document that it has found, or without one. Raises DocumentError."""
    update = modification.update
    if stored is not None:
        if update is None:
            return Effect(stored, None, True)
        return updated(update, stored, matches.position(stored.document), environment)
    if update is None or not modification.is_upsert:
        return Effect()
    given = equalities(modification.query.filter, only_id=update.is_replacement)
    document = update.apply(given, environment, is_insert=True)
    return Effect(None, new_document(0, document, lambda: new_id), True)
