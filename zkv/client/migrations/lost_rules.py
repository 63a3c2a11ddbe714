"""Finds the unique rules and the searches that a migration turns off.

An index can stop doing its work in two ways:

- Its definition ends, and no remaining index does the same work. The code asks for that, so it is only a warning.
- It treats a document in another way once that is migrated. The old release goes on storing documents as they are now,
  so the two releases do not get the same rule. Such a document stays as it is, so that each later run finds it too.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Any, Final

from zkv.client.migrations.report import MigrationFinding
from zkv.client.models.form import ModelForm
from zkv.client.models.readings import as_read, escapes
from zkv.client.models.records import STOP_OLD_RELEASE
from zkv.documents.errors import DocumentError
from zkv.documents.migrations import Outcome, Rejected
from zkv.documents.store.indexes.declared import NO_LANGUAGE
from zkv.documents.store.indexes.entries import entries_of
from zkv.documents.store.indexes.specs import conditions_of
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.collection import Index
from zkv.documents.text.fields import TextFields

_SEARCHES: Final = ("text", "2d", "2dsphere")
_OVERRIDE: Final = "language_override"
_BEFORE_THE_INDEX: Final = f"{STOP_OLD_RELEASE}; for a new field, you can instead change the index in a later release"
_STORE_IT: Final = "store the value that a read returns by a migration, or remove the index"
_NAME_THE_OVERRIDE: Final = (
    'declare `language_override="language"` to keep that, or the name of an unused field to end it'
)


def ended_rules(collection: str, before: Sequence[Index], after: Sequence[Index]) -> Iterator[MigrationFinding]:
    """Name each unique rule and each search of the indexes `before` that none of those `after` surely continues."""
    for old in before:
        if old.is_unique and not any(_refuses_as_much(new, old) for new in after):
            what = f"the unique rule of the index {old.name} ends or becomes weaker"
            yield MigrationFinding("weakened", collection, what, detail="each release can then store duplicates")
        if old.kind in _SEARCHES and not any(_finds_as_much(new, old) for new in after):
            what = f"the search of the index {old.name} ends or becomes narrower"
            yield MigrationFinding("weakened", collection, what, detail="a search can then fail, or find less")


def _refuses_as_much(new: Index, old: Index) -> bool:
    """Fewer fields make more documents equal, and so does any collation in place of none."""
    has_collation = old.declared_collation in (None, new.declared_collation)
    return new.is_unique and _paths(new) <= _paths(old) and has_collation and _covers(new, old)


def _finds_as_much(new: Index, old: Index) -> bool:
    has_texts = set(new.options.get("weights", ())) >= set(old.options.get("weights", ()))
    return new.kind == old.kind and _paths(new) == _paths(old) and has_texts and _covers(new, old)


def _covers(new: Index, old: Index) -> bool:
    """Whether the new index surely has each document that the old one has."""
    if new.is_sparse and not (old.is_sparse and _paths(new) == _paths(old)):
        return False
    return conditions_of(new.partial_filter or {}) <= conditions_of(old.partial_filter or {})


def _paths(index: Index) -> set[str]:
    return {path for path, _ in index.fields}


class Weakened(Rejected):
    """An index would stop doing its work if this document were migrated."""


class ReleaseComparison:
    """Compares how the indexes `after` a migration treat a document as it is stored, migrated, and read by `forms`."""

    def __init__(
        self, collection: str, before: Sequence[Index], after: Sequence[Index], forms: Sequence[ModelForm[Any]]
    ) -> None:
        self._collection, self._after, self._forms = collection, after, forms
        self._old_rules = [one for one in before if one.is_unique]
        self._rules = [one for one in after if one.is_unique]
        is_neutral = any(one.options.get(_OVERRIDE) == NO_LANGUAGE for one in after)
        self._searches = [one for one in before if is_neutral and one.options.get(_OVERRIDE) == "language"]
        self.ends_languages = bool(self._searches)

    def require_same_rules(self, outcome: Outcome) -> None:
        """Raise Weakened if the old release could store a duplicate of this changed document."""
        assert outcome.stored is not None
        for rule in self._rules:
            is_missed = False
            with suppress(DocumentError):  # the search for duplicates reports a document that an index cannot hold
                is_missed = self._misses_copy(rule, outcome.stored, outcome.document, bool(outcome.migrations))
            if is_missed:
                what = f"the unique index {rule.name} would accept duplicates from the old release"
                raise Weakened(what, _BEFORE_THE_INDEX)

    def misread(self, document: Document) -> Iterator[MigrationFinding]:
        """Name the indexes that lack a value which a model reads in this document."""
        for index in self._after:
            with suppress(DocumentError):
                if not index.kind and any(escapes(form, index, document) for form in self._forms):
                    what = f"the index {index.name} lacks the value that a read returns"
                    yield MigrationFinding("weakened", self._collection, what, detail=_STORE_IT)

    def ended_languages(self, stored: Document) -> Iterator[MigrationFinding]:
        """Name the text index that stems this document in the language of its field, which its successor would not."""
        for index in self._searches:
            if _names_language(index, stored):
                what = f"the field `language` chooses the language in the text index {index.name}"
                yield MigrationFinding("weakened", self._collection, what, detail=_NAME_THE_OVERRIDE)

    def _misses_copy(self, rule: Index, stored: Document, migrated: Document, has_function: bool) -> bool:
        """Whether the old release could store the document again beside the migrated one, although both have its key.

        A read of the stored document can show that, and so can a present rule on the same or on fewer fields.
        So do equal values in all fields of the rule, unless a migration function has run, which can have moved the
        document into the index on purpose.
        """
        if not entries_of(rule, migrated).values:
            return False
        if any(_paths(one) <= _paths(rule) and _collide(one, stored, migrated) for one in self._rules):
            return False
        if any(_collide(rule, as_read(form, stored), migrated) for form in self._forms):
            return True
        keys = [one for one in self._old_rules if _paths(one) <= _paths(rule)]
        if not has_function:
            keys.append(rule._replace(options={**rule.options, "partialFilterExpression": None}))
        return any(_collide(one, stored, migrated) for one in keys)


def _collide(index: Index, first: Document, second: Document) -> bool:
    return not entries_of(index, first).values.isdisjoint(entries_of(index, second).values)


def _names_language(index: Index, document: Document) -> bool:
    """Whether a field of the document, at any depth, takes the place of the default language of a text index."""
    fields = TextFields(index.options)
    fields.language = ""
    try:
        return any(text.language for text in fields.texts(document))
    except DocumentError:  # the value of that field is no language
        return True
