"""Builds an index that a program declares, unless the collection has had it before.

Two releases of an application can declare different indexes. So a collection has a record of each declared index that
was once ready. If an index has a record and is absent, it was dropped or replaced on purpose. A drop of all indexes,
as before a bulk load, deletes their records, so the next write builds them again. For the same reason, a client ignores
the record of an index that it has dropped itself.

Each record is a row in the first bucket, which backups, renames and drops treat like the collection's other rows.
"""

from collections.abc import Mapping, Sequence
from typing import Any, Final

from zkv.core.shard.commands import Put
from zkv.documents.errors import Code, DocumentError, WriteConflict
from zkv.documents.store.catalogue.catalogue import check, read_rows, rows_with_prefix
from zkv.documents.store.catalogue.forms import Form, first_marks
from zkv.documents.store.catalogue.known_declarations import Declared, FailedBuild, KnownDeclarations, Status
from zkv.documents.store.catalogue.state import StoreState, attempts
from zkv.documents.store.index_builds.absent_indexes import mark_absent
from zkv.documents.store.index_builds.builds import add_to_empty, try_build
from zkv.documents.store.indexes.declared import (
    NULLS_DISTINCT,
    RETIRED,
    can_become,
    counts_nulls,
    fingerprint,
    is_enforced,
    is_same,
    is_same_declaration,
    optional_fingerprint,
    optional_key,
    optional_paths,
    record_key,
)
from zkv.documents.store.indexes.specs import is_related, new_indexes, numbered
from zkv.documents.store.layout import requests
from zkv.documents.store.layout.bson_codec import encode
from zkv.documents.store.layout.collection import Collection, Index, Namespace
from zkv.documents.store.layout.keys import DECLARED
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.reading.query_execution import Matches, Query
from zkv.documents.store.writing.second_nulls import null_paths

Specs = Sequence[Mapping[str, Any]]
_BUILD_PAUSE_MS: Final = 10_000


def definitions(collection: Collection, specs: Specs) -> list[Index]:
    """Return the indexes that the specifications mean in this collection, existing or not. Raises DocumentError."""
    named = collection.ready_indexes
    stored = [{name: value for name, value in spec.items() if name != NULLS_DISTINCT} for spec in specs]
    others = tuple(one for one in collection.indexes if one not in named)
    return new_indexes(collection._replace(indexes=others), stored)


def records_of(collection: Collection) -> Steps[dict[bytes, bytes]]:
    """Read all records, by their keys within the bucket. A collection that takes over the indexes must get them too."""
    prefix = collection.prefixes[0]
    return {key.removeprefix(prefix): value for key, _, value in (yield from rows_with_prefix(prefix + DECLARED))}


def has_documents(state: StoreState, collection: Collection, filter: Mapping[str, Any], count: int) -> Steps[bool]:
    """Whether at least `count` stored documents match."""
    matches = Matches(state, collection.namespace, Query(filter, limit=count))
    while count > 0 and not matches.is_finished:
        count -= len((yield from matches.next_page(count)))
    return count <= 0


class Declarations:
    """The indexes that one model declares for a collection. The state is that of a client, except for `create`.

    `form` is that of the model. With `is_strict`, an absent index is built again unless a migration has retired it,
    and a unique one must count each null.
    """

    def __init__(
        self, state: StoreState, namespace: Namespace, specs: Specs, form: Form | None, *, is_strict: bool
    ) -> None:
        self._form, self._is_strict = form, is_strict
        self._state = state
        self._namespace = namespace
        self._specs = specs
        self._key = encode({"specs": specs, "is_strict": self._is_strict})
        self._failed_by_nulls: set[str] = set()  # the names of indexes

    def find(self) -> Steps[Collection | None]:
        """Return the cached or else the current collection."""
        return self._state.catalogue.find(self._namespace)

    def known(self, collection: Collection) -> KnownDeclarations:
        """Return what this client knows."""
        return self._state.known_declarations(collection)

    def compare(self, collection: Collection) -> list[Declared]:
        """Return the status of each index, by the records that this client knows. This needs no request."""
        known = self.known(collection)
        state, records, found = known.compared.get(self._key, (None, 0, []))
        if state is not collection or records != len(known.recorded):
            records = len(known.recorded)
            found = [_compared(index, collection, known.recorded) for index in definitions(collection, self._specs)]
            if self._is_strict:
                found = [_strictly(one, collection, known.retired) for one in found]
            counting = {spec["name"] for spec in self._specs if counts_nulls(spec)}
            found = [_counting_nulls(one, collection) if one.definition.name in counting else one for one in found]
            known.compared[self._key] = collection, records, found
        return found

    def new_differences(self, collection: Collection, *, with_ttl: bool = True) -> Steps[list[Declared]]:
        """Return the indexes that are not exactly as declared. A client gets and marks each of them once.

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
        yield from mark_absent(current, [one.definition for one in found if not is_enforced(one.definition, current)])
        return found

    def create(self, *, with_ttl: bool = True) -> Steps[bool]:
        """In a transaction, create the collection with its indexes and their records. False: the name is taken."""
        catalogue = self._state.catalogue
        if not (yield from catalogue.create(self._namespace, has_text=first_marks(self._form))):
            return False
        collection = yield from catalogue.find_or_create(self._namespace)
        for one in self.compare(collection):
            if with_ttl or not one.expires:  # each index has an event of its own in change streams
                index = one.definition
                yield from add_to_empty(
                    self._state, collection, [index.with_nulls() if index.allows_many_nulls else index]
                )
                collection = yield from catalogue.find_or_create(self._namespace)
        return (yield from self._record(collection))

    def build(
        self, current: Collection | None = None, *, is_explicit: bool = False, with_ttl: bool = True
    ) -> Steps[Collection]:
        """Create the collection and its new indexes, record them, and return the resulting state.

        Each index is a build of its own, whose failure is noted in `known`. An explicit call does not pause after an
        earlier failure, and also builds the indexes that were dropped by hand. `current` saves the first read.
        """
        failed: set[bytes] = set()
        first: Collection | None = None
        for _ in attempts():
            collection, current = current or (yield from self._state.catalogue.current(self._namespace)), None
            if collection is None:
                yield from self._state.catalogue.create(self._namespace, has_text=first_marks(self._form))
                continue
            first = first or collection
            # The records are read after the state that a build requires. So no build undoes a later drop.
            retired = yield from self._read_records(collection)
            if not (yield from self._record(collection)):
                continue
            skipped = failed | (retired if is_explicit else self._paused_or_recorded(collection))
            wanted = [
                one for one in self.compare(collection) if not is_related(one.definition, collection.ready_indexes)
            ]
            wanted = [one for one in wanted if with_ttl or not one.expires]
            chosen = next((one for one in wanted if one.fingerprint not in skipped), None)
            if chosen is None:
                return collection
            if not (yield from self._try_build(collection, chosen, first)):
                failed.add(chosen.fingerprint)
        raise AssertionError("`attempts` ends with an error")

    def _paused_or_recorded(self, collection: Collection) -> set[bytes]:
        known, now_ms = self.known(collection), self._state.environment().now_ms
        absent = known.retired if self._is_strict else known.recorded
        return absent | {key for key, failure in known.failures.items() if now_ms < failure.until_ms}

    def _try_build(self, collection: Collection, declared: Declared, first: Collection) -> Steps[bool]:
        """Take one step towards the index. Returns False if it cannot be built."""
        failures = self.known(collection).failures
        failures.pop(declared.fingerprint, None)
        try:
            yield from self._build_one(collection, declared.definition, first)
        except WriteConflict:
            raise
        except DocumentError as error:
            advice = "; change or delete the duplicates" if error.code == Code.DuplicateKey else ""
            until_ms = self._state.environment().now_ms + _BUILD_PAUSE_MS
            failures[declared.fingerprint] = FailedBuild(error.what + advice, until_ms)
            return False
        return True

    def _build_one(self, collection: Collection, index: Index, first: Collection) -> Steps[None]:
        """Build the index with its nulls, unless they are known to be duplicates: see `optional_fields`."""
        if not index.allows_many_nulls or (yield from self._has_two_nulls(collection, index)):
            yield from try_build(self._state, collection, [numbered(collection, index)], first)
            return
        try:
            yield from try_build(self._state, collection, [numbered(collection, index.with_nulls())], first)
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

    def _read_records(self, collection: Collection) -> Steps[set[bytes]]:
        """Learn which of the indexes have records, and return the retired ones."""
        keys = {record_key(collection, one): fingerprint(one) for one in definitions(collection, self._specs)}
        keys |= self._optional_records(collection)
        rows = (yield from read_rows(list(keys))) if keys else {}
        values = {keys[key]: row.value for key, row in rows.items() if row is not None}
        retired = {key for key, value in values.items() if value == RETIRED}
        known = self.known(collection)
        if known.retired.intersection(keys.values()) != retired:
            known.retired = known.retired.difference(keys.values()) | retired
            known.compared.clear()
        known.dropped -= retired | {fingerprint(index) for index in collection.ready_indexes}
        known.recorded.update(values.keys() - known.dropped)
        return retired

    def _optional_records(self, collection: Collection) -> dict[bytes, bytes]:
        """Return the key and the fingerprint of the record of each optional field."""
        fields = [(index, path) for index in definitions(collection, self._specs) for path in optional_paths(index)]
        return {optional_key(collection, *field): optional_fingerprint(*field) for field in fields}

    def _record(self, collection: Collection) -> Steps[bool]:
        """Write the missing records of ready indexes and optional fields. Returns False after a concurrent change."""
        ready = [one for one in self.compare(collection) if one.status is Status.UNRECORDED]
        records = {record_key(collection, one.definition): one.fingerprint for one in ready}
        records |= self._optional_records(collection)
        recorded = self.known(collection).recorded
        puts = [Put(key, b"") for key, one in records.items() if one not in recorded]
        if puts and (yield from requests.written([check(collection, 0), *puts])).failed is not None:
            return False
        recorded.update(records.values())
        return True


def _compared(index: Index, collection: Collection, recorded: set[bytes]) -> Declared:
    key = fingerprint(index)
    if any(is_same_declaration(index, other) for other in collection.ready_indexes):
        records = {key, *[optional_fingerprint(index, path) for path in optional_paths(index)]}
        status = Status.PRESENT if records <= recorded else Status.UNRECORDED
        is_exact = any(
            is_same(index, other) or is_same(index.with_nulls(), other) for other in collection.ready_indexes
        )
        return Declared(index, key, status, blocks=False, is_exact=is_exact)
    if key in recorded:
        return Declared(index, key, Status.REMOVED, blocks=False)
    if is_related(index, collection.ready_indexes):
        return Declared(index, key, Status.DIFFERENT, blocks=not is_enforced(index, collection))
    return Declared(index, key, Status.MISSING, blocks=True)


def _counting_nulls(declared: Declared, collection: Collection) -> Declared:
    """Return the status of an index with `nulls_distinct=False`. It blocks if the index in its place is weaker."""
    if declared.status in (Status.MISSING, Status.REMOVED):
        return declared
    if any(can_become(one, declared.definition) for one in collection.ready_indexes):
        return declared
    return declared._replace(status=Status.DIFFERENT, blocks=True)


def _strictly(declared: Declared, collection: Collection, retired: set[bytes]) -> Declared:
    """Return the status of an index for a strict declaration."""
    index = declared.definition
    if declared.status is Status.REMOVED:
        return declared if declared.fingerprint in retired else _compared(index, collection, set())
    if index.is_unique and not declared.is_exact and declared.status in (Status.PRESENT, Status.UNRECORDED):
        lenient = [one for one in collection.ready_indexes if is_same_declaration(index, one) and one.allows_many_nulls]
        return declared._replace(status=Status.DIFFERENT, blocks=True) if lenient else declared
    return declared
