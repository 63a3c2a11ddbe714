"""Finds the unique rules and the searches that a migration turns off.

An index can stop doing its work in two ways:

- Its definition ends, and no remaining index does the same work. The code asks for that, so it is only a warning.
- It treats a document in another way once that is migrated. The old release goes on storing documents as they are now,
  so the two releases do not get the same rule. The stored documents show this, and no model is examined.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Final

from zkv.client.migrations.report import MigrationFinding
from zkv.documents.errors import DocumentError
from zkv.documents.migrations import Outcome
from zkv.documents.store.index_builds.declarations import Specs
from zkv.documents.store.indexes.entries import entries_of
from zkv.documents.store.indexes.specs import conditions_of
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.collection import Index
from zkv.documents.text.fields import TextFields

_SEARCHES: Final = ("text", "2d", "2dsphere")
_OVERRIDE: Final = "language_override"
_BEFORE_THE_INDEX: Final = (
    "deploy and migrate the fields first, and change the index in a later release; "
    "or stop the old release, and run `zkv migrate`"
)
_NAME_THE_OVERRIDE: Final = (
    "store the field under another name, or give the text index the `language_override` that you mean"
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


class ReleaseComparison:
    """Compares how the indexes `after` a migration treat a document as it is stored now, and as it is migrated."""

    def __init__(self, collection: str, before: Sequence[Index], after: Sequence[Index], specs: Specs) -> None:
        self._collection = collection
        self._old_rules = [one for one in before if one.is_unique]
        self._rules = [one for one in after if one.is_unique]
        is_intended = any(_OVERRIDE in spec for spec in specs)
        self._searches = [] if is_intended else [one for one in after if one.kind == "text"]

    def differences(self, outcome: Outcome) -> Iterator[MigrationFinding]:
        """Name the rules and searches that differ between the two forms of this document."""
        if outcome.stored is None:
            return
        for rule in self._rules:
            is_missed = False
            with suppress(DocumentError):  # the search for duplicates reports a document that an index cannot hold
                is_missed = self._misses_copy(rule, outcome.stored, outcome.document, bool(outcome.migrations))
            if is_missed:
                what = f"the unique index {rule.name} would accept duplicates from the old release"
                yield MigrationFinding("weakened", self._collection, what, detail=_BEFORE_THE_INDEX)
        for index in self._searches:
            if _names_language(index, outcome.document) and not _names_language(index, outcome.stored):
                what = f"the new field `{index.options[_OVERRIDE]}` chooses the language in the text index {index.name}"
                yield MigrationFinding("weakened", self._collection, what, detail=_NAME_THE_OVERRIDE)

    def _misses_copy(self, rule: Index, stored: Document, migrated: Document, has_function: bool) -> bool:
        """Whether the old release could store the document again beside the migrated one, although both have its key.

        A present rule on the same or on fewer fields shows that they have one key. So do equal values in all fields of
        the rule, unless a migration function has run, which can have moved the document into the index on purpose.
        """
        if not entries_of(rule, migrated).values:
            return False
        if any(_paths(one) <= _paths(rule) and _collide(one, stored, migrated) for one in self._rules):
            return False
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
