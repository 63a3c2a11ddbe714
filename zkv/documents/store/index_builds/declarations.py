"""Builds the indexes that a program declares, unless a migration has retired them.

Two releases of an application can declare different indexes. So a migration leaves a record of each index that it drops
or replaces, and the older release does not build that again.

An index has the stored values, and a model can read others. The specification of a model's unique index therefore lists
its READINGS: the defaults, validators and conversions of its fields. Each needs a record that the index had the values
that such a model reads. A call compares the documents of a small collection, and a migration those of any other.
Only a migration records a further validator, because a model that lacks it may still be writing.

Each record is a row in the first bucket, which backups, renames and drops treat like the collection's other rows.

The records of retired indexes are read after the index row, whose version a build requires. Inserts wait for the
records of readings. A read or write builds an index only in a small collection, and for a limited time.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

from zkv.core.shard.commands import Put
from zkv.documents.errors import Code, DocumentError, WriteConflict
from zkv.documents.meter import each
from zkv.documents.query.used_paths import filter_paths
from zkv.documents.scalars.types import shown
from zkv.documents.store.caches.known_declarations import Declared, FailedBuild, KnownDeclarations, Status
from zkv.documents.store.catalogue.catalogue import check, read_rows, rows_with_prefix
from zkv.documents.store.catalogue.due_records import is_ttl
from zkv.documents.store.catalogue.forms import Cause, Form, first_marks
from zkv.documents.store.catalogue.state import StoreState, attempts
from zkv.documents.store.catalogue.templates import BLANK, Template
from zkv.documents.store.index_builds.build_leases import LongBuild, within_call
from zkv.documents.store.index_builds.builds import add_to_empty, try_build
from zkv.documents.store.indexes.declared import (
    NULLS_DISTINCT,
    READINGS,
    RETIRED,
    VALIDATOR,
    can_become,
    counts_nulls,
    fingerprint,
    is_enforced,
    is_same,
    is_same_declaration,
    optional_fingerprint,
    optional_paths,
    reading_fingerprint,
    reading_fingerprints,
    validator_fingerprints,
)
from zkv.documents.store.indexes.second_nulls import null_paths
from zkv.documents.store.indexes.specs import is_related, new_indexes, numbered
from zkv.documents.store.layout import requests
from zkv.documents.store.layout.bson_codec import Document, encode
from zkv.documents.store.layout.collection import Collection, Index, Namespace
from zkv.documents.store.layout.keys import DECLARED
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.reading.query_execution import Matches, Query
from zkv.documents.store.sources.dropped_collection_checks import OpenCollection

Specs = Sequence[Mapping[str, Any]]
Escapes = Callable[[Index, Document], bool]  # whether a model reads other values than the index has for the document
LARGE_DOCUMENTS = 1_000  # with so many, only a migration or an explicit call builds an index
_BUILD_PAUSE_MS: Final = 10_000


def definitions(collection: Collection, specs: Specs) -> list[Index]:
    """Return the indexes that the specifications mean in this collection, existing or not. Raises DocumentError."""
    named = collection.ready_indexes
    stored = [{name: value for name, value in spec.items() if name not in (NULLS_DISTINCT, READINGS)} for spec in specs]
    others = tuple(one for one in collection.indexes if one not in named)
    return new_indexes(collection._replace(indexes=others), stored)


def records_of(collection: Collection) -> Steps[dict[bytes, bytes]]:
    """Read all records, by their keys within the bucket. A collection that takes over the indexes must get them too."""
    prefix = collection.prefixes[0]
    return {key.removeprefix(prefix): value for key, _, value in (yield from rows_with_prefix(prefix + DECLARED))}


def has_documents(state: StoreState, collection: Collection, filter: Mapping[str, Any], count: int) -> Steps[bool]:
    """Whether at least `count` stored documents match."""
    matches = Matches(state._replace(hides_expired=False), collection.namespace, Query(filter, limit=count))
    while count > 0 and not matches.is_finished:
        count -= len((yield from matches.next_page(count)))
    return count <= 0


class Declarations:
    """The indexes that one model declares for a collection. The state is that of a client, except for `create`.

    `form` is that of the model. With `is_strict`, a unique index must count each null.
    """

    def __init__(
        self, state: StoreState, namespace: Namespace, specs: Specs, form: Form | None, *, is_strict: bool
    ) -> None:
        self._form, self._is_strict = form, is_strict
        self._state = state
        self._namespace = namespace
        self._specs = specs
        self._key = encode({"specs": specs, "is_strict": self._is_strict})
        self._known: KnownDeclarations | None = None
        self._failed_by_nulls: set[str] = set()  # the names of indexes

    def find(self) -> Steps[Collection | None]:
        """Return the cached or else the current collection."""
        return self._state.catalogue.find(self._namespace)

    def known(self, collection: Collection) -> KnownDeclarations:
        """Return what this client knows. The call keeps it, because other calls can displace it from the cache."""
        if self._known is None or not self._known.holds_for(collection):
            self._known = self._state.known_declarations(collection)
        return self._known

    def compare(self, collection: Collection) -> list[Declared]:
        """Return the status of each index, by the records that this client knows. This needs no request."""
        known = self.known(collection)
        state, records, found = known.compared.get(self._key, (None, 0, []))
        if state is not collection or records != len(known.recorded):
            records = len(known.recorded)
            found = [self._compared(index, collection, known) for index in definitions(collection, self._specs)]
            if self._is_strict:
                found = [_strictly(one, collection) for one in found]
            counting = {spec["name"] for spec in self._specs if counts_nulls(spec)}
            found = [_counting_nulls(one, collection) if one.definition.name in counting else one for one in found]
            known.compared[self._key] = collection, records, found
        return found

    def new_differences(self, collection: Collection, *, with_ttl: bool = True) -> Steps[list[Declared]]:
        """Return the indexes that are not exactly as declared. A client gets each of them once.

        A record can be newer than the state, and then its index only seems absent. So an outdated state has no result.
        """
        reported = self.known(collection).reported
        found = [one for one in self.compare(collection) if not one.is_exact and one.fingerprint not in reported]
        found = [one for one in found if with_ttl or not (one.expires and one.status is Status.MISSING)]
        if not found:
            return []
        current = yield from self._state.catalogue.current(self._namespace)
        if current is None or (current.id, current.versions) != (collection.id, collection.versions):
            return []
        found = [one for one in found if one.fingerprint not in reported]  # a concurrent call may have been first
        reported.update(one.fingerprint for one in found)
        return found

    def create(self, *, with_ttl: bool = True) -> Steps[bool]:
        """In a transaction, create the collection with its indexes and their records. False: the name is taken."""
        catalogue = self._state.catalogue
        if not (yield from self._create_empty(self._state)):
            return False
        collection = yield from catalogue.find_or_create(self._namespace)
        for one in self.compare(collection):
            if with_ttl or not one.expires:  # each index has an event of its own in change streams
                index = one.definition
                yield from add_to_empty(
                    self._state, collection, [index.with_nulls() if index.allows_many_nulls else index]
                )
                collection = yield from catalogue.find_or_create(self._namespace)
        if self._form is not None and (readers := frozenset(self._form.text_readers(collection))):
            yield from catalogue.change_indexes(collection._replace(text_readers=readers), collection.indexes)
            collection = yield from catalogue.find_or_create(self._namespace)
        return (yield from self._record(collection, {one.fingerprint for one in self.compare(collection)}))

    def build(
        self,
        current: Collection | None = None,
        escapes: Escapes | None = None,
        *,
        is_explicit: bool = False,
        with_ttl: bool = True,
    ) -> Steps[Collection]:
        """Create the collection and its missing indexes, record them, and return the resulting state.

        Each index is a build of its own, whose failure is noted in `known`. An explicit call does not pause after an
        earlier failure, and builds for any time. `current` saves the first read.
        """
        failed: set[bytes] = set()
        checked: set[bytes] = set()
        first: Collection | None = None
        state = self._state if is_explicit or self._state.transaction is not None else within_call(self._state)
        for _ in attempts():
            collection, current = current or (yield from state.catalogue.current(self._namespace)), None
            if collection is None:
                yield from self._create_empty(state)
                continue
            first = first or collection
            # The records are read after the state that a build requires. So no build undoes a later migration.
            yield from self._read_records(collection)
            if not (yield from self._record(collection, checked)):
                continue
            known = self.known(collection)
            paused = {key for key, one in known.failures.items() if state.environment().now_ms < one.until_ms}
            skipped = failed if is_explicit else failed | paused
            wanted = [one for one in self.compare(collection) if one.status in (Status.MISSING, Status.UNRECORDED)]
            wanted = [one for one in wanted if with_ttl or not one.expires]
            chosen = next((one for one in wanted if one.fingerprint not in skipped), None)
            if chosen is None:
                return collection
            steps = self._advance(state, collection, chosen, first, None if chosen.fingerprint in checked else escapes)
            (checked if (yield from self._succeeds(collection, chosen, steps)) else failed).add(chosen.fingerprint)
        raise AssertionError("`attempts` ends with an error")

    def _create_empty(self, state: StoreState) -> Steps[bool]:
        """In a tenant, the collection begins with the indexes that the last migration had beside these ones."""

        def of_others(template: Template) -> Template:
            names = {spec["name"] for spec in self._specs}
            others = [one for one in template.indexes if one.is_migrated and one.definition.name not in names]
            own = definitions(BLANK, self._specs) if others else []
            return Template(tuple(one for one in others if not is_related(one.definition, own)))

        return state.catalogue.create(self._namespace, has_text=first_marks(self._form), adapt=of_others)

    def _succeeds(self, collection: Collection, declared: Declared, steps: Steps[None]) -> Steps[bool]:
        """Run the steps towards an index, and note their failure."""
        known = self.known(collection)
        known.failures.pop(declared.fingerprint, None)
        try:
            yield from steps
        except WriteConflict:
            raise
        except DocumentError as error:
            advice = "; change or delete the duplicates, and call ensure_indexes" * (error.code == Code.DuplicateKey)
            until_ms = self._state.environment().now_ms + _BUILD_PAUSE_MS
            known.failures[declared.fingerprint] = FailedBuild(error.what + advice, until_ms)
            if isinstance(error, LongBuild):
                known.too_large.add(declared.fingerprint)
                known.compared.clear()
            return False
        return True

    def _advance(
        self, state: StoreState, collection: Collection, declared: Declared, first: Collection, escapes: Escapes | None
    ) -> Steps[None]:
        """Compare the documents with the model's readings, and build a missing index. Raises DocumentError."""
        index, is_missing = declared.definition, declared.status is Status.MISSING
        readings = reading_fingerprints(index, self._specs)
        recorded = self.known(collection).recorded
        has_earlier_model = not recorded.isdisjoint(readings[:1])
        if has_earlier_model and not recorded.issuperset(validator_fingerprints(index, self._specs, VALIDATOR)):
            what = f"a model without the validator of this one could store duplicates in the unique index {index.name}"
            advice = "stop the old release, and run `zkv migrate --old-release-stopped`"
            raise DocumentError(f"{what}; {advice}", Code.CannotCreateIndex)
        count = yield from OpenCollection(collection).documents()
        if count >= LARGE_DOCUMENTS and state.builds_within_call:
            if is_missing or has_earlier_model:
                raise LongBuild(self._namespace)
            return  # no model has recorded its readings for this index, so nothing shows that they have changed
        matches = Matches(state._replace(hides_expired=False), self._namespace, Query())
        while count and readings and escapes is not None and not matches.is_finished:
            for stored in each((yield from matches.next_page(LARGE_DOCUMENTS))):
                if escapes(index, stored.document):
                    what = f"the unique index {index.name} would miss duplicates of the document with the _id"
                    reason = "which the model reads with another value than is stored; run `zkv migrate`"
                    raise DocumentError(f"{what} {shown(stored.document['_id'])}, {reason}", Code.CannotCreateIndex)
        if is_missing:
            yield from self._build_one(state, collection, index, first)

    def _build_one(self, state: StoreState, collection: Collection, index: Index, first: Collection) -> Steps[None]:
        """Build the index with its nulls, unless they are known to be duplicates: see `optional_fields`."""
        if not index.allows_many_nulls or (yield from self._has_two_nulls(collection, index)):
            yield from try_build(state, collection, [numbered(collection, index)], first)
            return
        try:
            yield from try_build(state, collection, [numbered(collection, index.with_nulls())], first)
        except DocumentError as error:
            if null_paths(error).isdisjoint(optional_paths(index)):
                raise
            self._failed_by_nulls.add(index.name)

    def _has_two_nulls(self, collection: Collection, index: Index) -> Steps[bool]:
        """Whether two documents lack the value. Asking first avoids a build that must fail."""
        if index.name in self._failed_by_nulls:
            return True
        filter = {**(index.partial_filter or {}), **dict.fromkeys(optional_paths(index))}
        return not index.is_sparse and (yield from has_documents(self._state, collection, filter, 2))

    def _read_records(self, collection: Collection) -> Steps[None]:
        """Learn which of the indexes are retired, and which records they have."""
        prefix, known = collection.prefixes[0] + DECLARED, self.known(collection)
        indexes = {fingerprint(one): one for one in definitions(collection, self._specs)}
        keys = [*indexes, *(key for index in indexes.values() for key in self._records(index))]
        keys += [
            key for index in indexes.values() for one in self._defaults_of_successors(index, collection) for key in one
        ]
        rows = (yield from read_rows([prefix + key for key in keys])) if keys else {}
        for key in keys:
            if (row := rows[prefix + key]) is not None and key not in indexes:
                known.recorded.add(key)
            elif row is not None and row.value == RETIRED:
                known.retired[key] = collection.versions
                known.compared.clear()

    def _records(self, index: Index, *, with_readings: bool = True) -> list[bytes]:
        """Return the fingerprints of the records of the index's optional fields, and of its readings."""
        readings = reading_fingerprints(index, self._specs) if with_readings else []
        return [*(optional_fingerprint(index, path) for path in optional_paths(index)), *readings]

    def _record(self, collection: Collection, checked: set[bytes]) -> Steps[bool]:
        """Write the missing records, with the readings of `checked` indexes. False: the collection has changed."""
        recorded, records = self.known(collection).recorded, set[bytes]()
        for one in self.compare(collection):
            is_checked = one.status is Status.UNRECORDED and one.fingerprint in checked
            records.update(self._records(one.definition, with_readings=is_checked))
        puts = [Put(collection.prefixes[0] + DECLARED + key, b"") for key in sorted(records - recorded)]
        if puts and (yield from requests.written([check(collection, 0), *puts])).failed is not None:
            return False
        recorded.update(records)
        return True

    def _compared(self, index: Index, collection: Collection, known: KnownDeclarations) -> Declared:
        key, ready = fingerprint(index), collection.ready_indexes
        if any(is_same_declaration(index, other) for other in ready):
            status = Status.PRESENT if known.recorded.issuperset(self._records(index)) else Status.UNRECORDED
            is_exact = any(is_same(index, other) or is_same(index.with_nulls(), other) for other in ready)
            blocks = not known.recorded.issuperset(reading_fingerprints(index, self._specs))
            return Declared(index, key, status, blocks, is_exact)
        if known.retired.get(key) == collection.versions:
            escaped = [not known.recorded.isdisjoint(one) for one in self._defaults_of_successors(index, collection)]
            return Declared(index, key, Status.REMOVED, blocks=bool(escaped) and all(escaped))
        if is_related(index, ready):
            expires = any(is_ttl(one) and is_related(index, [one]) for one in (index, *ready))
            return Declared(index, key, Status.DIFFERENT, blocks=expires or not is_enforced(index, collection))
        missing = Declared(index, key, Status.MISSING, blocks=True)
        return missing._replace(blocks=index.is_unique or missing.expires or key not in known.too_large)

    def _defaults_of_successors(self, index: Index, collection: Collection) -> list[list[bytes]]:
        """For each unique index that can continue this rule, list the records of defaults in fields the form lacks.

        With such a record, that index does not compare this model's documents with those of the newer model.
        """
        found = []
        for rule in collection.ready_indexes if index.is_unique else ():
            paths = {path for path, _ in rule.fields}
            if self._form is not None and rule.is_unique and paths.issuperset(path for path, _ in index.fields):
                paths |= filter_paths(rule.partial_filter or {}) or set()
                unknown = [path for path in paths if path.partition(".")[0] not in self._form.names]
                found.append([reading_fingerprint(rule, f"{path} {Cause.DEFAULT.name}") for path in unknown])
        return found


def _counting_nulls(declared: Declared, collection: Collection) -> Declared:
    """Return the status of an index with `nulls_distinct=False`. It blocks if the index in its place is weaker."""
    if declared.status in (Status.MISSING, Status.REMOVED):
        return declared
    if any(can_become(one, declared.definition) for one in collection.ready_indexes):
        return declared
    return declared._replace(status=Status.DIFFERENT, blocks=True)


def _strictly(declared: Declared, collection: Collection) -> Declared:
    """Return the status of an index for a strict declaration."""
    index = declared.definition
    if index.is_unique and not declared.is_exact and declared.status in (Status.PRESENT, Status.UNRECORDED):
        lenient = [one for one in collection.ready_indexes if is_same_declaration(index, one) and one.allows_many_nulls]
        return declared._replace(status=Status.DIFFERENT, blocks=True) if lenient else declared
    return declared
