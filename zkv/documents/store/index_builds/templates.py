"""Writes the templates of an app's names, and holds the commands of drivers to them: see `catalogue.templates`.

A migration replaces a template. A running program only adds what a template lacks, as it does with a collection.
"""

import re
from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

from zkv.core.formats import apps, tenants
from zkv.core.shard.commands import PutIf
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.catalogue.outlines import Outline, outlines_in
from zkv.documents.store.catalogue.state import StoreState, attempts
from zkv.documents.store.catalogue.templates import BLANK, Template, TemplateIndex, read_template, template_key
from zkv.documents.store.index_builds.declarations import Specs, definitions
from zkv.documents.store.index_builds.text_forms import in_best_forms
from zkv.documents.store.indexes.declared import (
    fingerprint,
    is_enforced,
    optional_fingerprint,
    optional_paths,
    reading_fingerprints,
)
from zkv.documents.store.indexes.specs import is_related
from zkv.documents.store.layout.bson_codec import encode
from zkv.documents.store.layout.collection import ModelRecord, Namespace
from zkv.documents.store.layout.requests import Steps


class Wanted(NamedTuple):
    """What a program declares for a name."""

    specs: Specs = ()
    records: frozenset[ModelRecord] = frozenset()
    outlines: tuple[Outline, ...] = ()


def replace_template(state: StoreState, namespace: Namespace, wanted: Wanted, *, prune: bool) -> Steps[None]:
    """Store the declarations of a migration. Raises DocumentError if its indexes are invalid."""
    indexes = yield from _in_best_forms(_defined(wanted.specs, is_migrated=True))
    declared = {fingerprint(one.definition) for one in indexes}

    def replaced(old: Template) -> Template:
        if not old.version and wanted == Wanted():
            return old
        retired = old.retired.union(fingerprint(one.definition) for one in old.indexes if prune) - declared
        return Template(indexes, wanted.records, wanted.outlines, retired, True, old.version)

    yield from _change(state, namespace, replaced)


def add_to_template(state: StoreState, namespace: Namespace, wanted: Wanted) -> Steps[None]:
    """Add the declarations of a running program, unless this client has lately done so. Raises DocumentError."""
    placements = state.catalogue.placements
    assert placements is not None
    recent, key = (yield from placements.recent_template(namespace)), encode({"": wanted.specs})
    if (key, wanted.outlines) in recent.offered:
        return
    indexes = _defined(wanted.specs, is_migrated=False)

    def extended(old: Template) -> Template:
        present = [one.definition for one in old.indexes]
        new = [one for one in indexes if not is_related(one.definition, present)]
        old = old._replace(
            indexes=(*old.indexes, *(one for one in new if fingerprint(one.definition) not in old.retired))
        )
        if old.is_migrated:
            return old
        outlines = {one.name: one for one in (*old.outlines, *wanted.outlines)}
        return old._replace(records=old.records or wanted.records, outlines=tuple(outlines.values()))

    if extended(recent.template) != recent.template:
        indexes = yield from _in_best_forms(indexes)
        yield from _change(state, namespace, extended)
    (yield from placements.recent_template(namespace)).offered.add((key, wanted.outlines))


def in_collation(options: Mapping[str, Any], template: Template) -> Template:
    """Return the template for a collection with these options, whose indexes inherit its collation."""
    if "collation" not in options:
        return template
    specs = [{"collation": options["collation"], **one.spec} for one in template.indexes]
    indexes = _defined(specs, is_migrated=False)
    texts = {one.definition.name: one for one in template.indexes if one.definition.kind == "text"}  # no collation
    return template._replace(indexes=tuple(texts.get(one.definition.name, one) for one in indexes))


def require_declared_indexes(state: StoreState, source: Namespace, target: Namespace) -> Steps[None]:
    """Raise DocumentError if a rename within a tenant would give a name a collection that lacks its indexes."""
    if source.database != target.database or source == target or tenants.tenant_of(target.database) is None:
        return
    collection = yield from state.catalogue.without_view(source)
    if collection is None:
        return
    for one in in_collation(collection.options, (yield from read_template(target))).indexes:
        index = one.definition
        if not (is_enforced(index, collection) if index.is_unique else is_related(index, collection.ready_indexes)):
            what = f"{source} lacks the index {index.name}, which the app declares for {target.collection}"
            raise DocumentError(f"{what}; create it first, or copy the documents with $out", Code.IllegalOperation)


def read_outlines(state: StoreState, namespace: Namespace) -> Steps[tuple[Outline, ...]]:
    """Read the outlines of the models that were declared for a collection, which need not exist."""
    collection = yield from state.catalogue.without_view(namespace)
    recorded = () if collection is None else outlines_in(collection.records)
    if not re.fullmatch(apps.NAME_PATTERN, tenants.app_of_database(namespace.database)):
        return recorded
    template = yield from read_template(namespace)
    return template.outlines if template.version else recorded


def _defined(specs: Specs, *, is_migrated: bool) -> tuple[TemplateIndex, ...]:
    found = []
    for index in definitions(BLANK, specs):
        spec = next(one for one in specs if one["name"] == index.name)
        optional = [optional_fingerprint(index, path) for path in optional_paths(index)]
        records = (*optional, *reading_fingerprints(index, specs))
        found.append(TemplateIndex(dict(spec), index._replace(is_ready=True, build=0), records, is_migrated))
    return tuple(found)


def _in_best_forms(indexes: tuple[TemplateIndex, ...]) -> Steps[tuple[TemplateIndex, ...]]:
    defined = yield from in_best_forms([one.definition for one in indexes])
    return tuple(one._replace(definition=index) for one, index in zip(indexes, defined, strict=True))


def _change(state: StoreState, namespace: Namespace, change: Callable[[Template], Template]) -> Steps[None]:
    for _ in attempts():
        old = yield from read_template(namespace)
        new = change(old)
        value = new.encoded()
        if value == old.encoded() or (
            yield from state.catalogue.write([PutIf(template_key(namespace), value, old.version)])
        ):
            if state.catalogue.placements is not None:
                state.catalogue.placements.note_template(namespace, new)
            return
