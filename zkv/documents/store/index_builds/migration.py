"""Makes the indexes of a collection match those that its models declare, while other clients write.

A replacement is first built beside the old index, as an ordinary index with a temporary name. When all are ready, one
commit gives them their names and drops the old ones. So a unique rule ends only when its successor is in force.

Each step follows from the present indexes, and requires the version of the index row. So a migration can be killed and
repeated, or run twice at once.

A changed name or expiry needs only the last commit.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

from zkv.core.protocol.versions import PROTOCOL_VERSION
from zkv.core.shard.commands import Delete, Put
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.catalogue.catalogue import check, read_rows
from zkv.documents.store.catalogue.index_library_versions import awaits_form, in_best_form, is_readable, own_library
from zkv.documents.store.catalogue.state import StoreState, attempts
from zkv.documents.store.index_builds import rebuilds
from zkv.documents.store.index_builds.builds import await_build, remove, try_build
from zkv.documents.store.index_builds.declarations import Specs, definitions
from zkv.documents.store.index_builds.duplicates import DuplicateFinder
from zkv.documents.store.indexes.declared import (
    HOOK,
    REPLACEMENT,
    RETIRED,
    VALIDATOR,
    can_become,
    counts_nulls,
    is_same,
    is_same_declaration,
    optional_key,
    reading_fingerprint,
    reading_fingerprints,
    record_key,
    required_paths,
    validator_fingerprints,
)
from zkv.documents.store.indexes.second_nulls import without_optional_nulls
from zkv.documents.store.indexes.specs import is_related, numbered
from zkv.documents.store.layout import requests
from zkv.documents.store.layout.collection import Collection, Index, Namespace
from zkv.documents.store.layout.keys import DECLARED
from zkv.documents.store.layout.requests import Steps

_MIGRATED: Final = b"migrated"  # the value of a record after a migration has found its index in the code


class IndexDifferences(NamedTuple):
    """The names of the indexes that a migration would build, would replace, and would drop if it prunes."""

    missing: list[str]
    changed: list[str]
    undeclared: list[str]


class IndexMigration:
    """The steps for one collection. `specs` has the indexes of all its models. The steps raise DocumentError."""

    def __init__(self, state: StoreState, namespace: Namespace, specs: Specs) -> None:
        self._state = state
        self._namespace = namespace
        self._specs = specs

    def differences(self) -> Steps[IndexDifferences]:
        """Compare the declared indexes with the existing ones. This writes nothing."""
        collection, wanted = yield from self._read()
        found = IndexDifferences([], [], [index.name for index in _undeclared(collection, wanted)])
        counting = {spec["name"] for spec in self._specs if counts_nulls(spec)}
        for index in wanted:
            rivals = [one for one in collection.ready_indexes if _competes(one, [index])]
            if not rivals:
                found.missing.append(index.name)
            elif not all(is_same(index, one) for one in rivals):
                found.changed.append(index.name)
            elif index.name in counting and (yield from without_optional_nulls(collection, index)) != index:
                found.changed.append(index.name)  # its entries stay, but it stops allowing a second null
        return found

    def with_new_validators(self) -> Steps[list[str]]:
        """Name the unique indexes with a validator that all earlier models with that index have lacked."""
        collection, wanted = yield from self._read()
        found = []
        for index in wanted if collection.id else ():
            if validators := validator_fingerprints(index, self._specs, VALIDATOR, HOOK):
                prefix = collection.prefixes[0] + DECLARED
                keys = [prefix + one for one in (reading_fingerprint(index, ""), *validators)]
                rows = yield from read_rows(keys)
                if rows[keys[0]] is not None and None in rows.values():
                    found.append(index.name)
        return found

    def duplicate_finders(self) -> Steps[list[DuplicateFinder]]:
        """Return a finder for each unique index that must be built. The caller gives it the documents."""
        collection, wanted = yield from self._read()
        new = [index for index in wanted if index.is_unique and _source(collection, index) is None]
        return [DuplicateFinder(index, self._state.required_disk) for index in new]

    def rebuilt_text_indexes(self) -> Steps[list[Index]]:
        """Return each text index with an older form that stays, as its rebuild after `zkv upgrade finish` makes it."""
        collection, wanted = yield from self._read()
        sources = [_source(collection, index) for index in wanted]
        staying = [one for one in collection.ready_indexes if one in sources or not _competes(one, wanted)]
        return [in_best_form(one, PROTOCOL_VERSION) for one in staying if awaits_form(one, PROTOCOL_VERSION)]

    def before_and_after(self, *, prune: bool) -> Steps[tuple[list[Index], list[Index]]]:
        """Return the present indexes, with the rules that writes obey, and those after a migration that succeeds."""
        collection, wanted = yield from self._read()
        pruned = _undeclared(collection, wanted) if prune else []
        if pruned:
            kept = [one for one in (yield from self.unknown()) if one.is_unique]
            pruned = [one for one in pruned if one not in kept]
        before, after = [], list(wanted)
        for index in collection.ready_indexes:
            before.append((yield from without_optional_nulls(collection, index)))
            if index not in pruned and not _competes(index, wanted):
                after.append(before[-1])
        return before, after

    def apply(self) -> Steps[None]:
        """Build the missing indexes, and replace the changed ones. If a build fails, all old indexes stay.

        The caller has made sure that the unique indexes have the values that the models read.
        """
        first: Collection | None = None
        for _ in attempts():
            collection, wanted = yield from self._read()
            if not wanted:
                return
            first = first or collection
            running = [one for one in collection.indexes if not one.is_ready and _competes(one, wanted)]
            unbuilt = [index for index in wanted if _source(collection, index) is None]
            if not collection.id:
                yield from self._state.catalogue.create(self._namespace)
            elif running:
                yield from await_build(self._state, collection, running[0])
            elif unbuilt:
                yield from try_build(self._state, collection, [_beside_others(collection, unbuilt[0])], first)
            elif (yield from self._switch(collection, wanted)):
                return

    def rebuild_indexes(self, *, writes: bool) -> Steps[list[str]]:
        """Name the approximate unique indexes, and the text indexes that may get a better form.

        With `writes`, rebuild them. Raises DocumentError.
        """
        collection = yield from self._state.catalogue.current(self._namespace)
        if collection is None:
            return []
        outdated = yield from rebuilds.outdated(collection)
        names = [one.name for one in outdated if one.kind == "text" and is_readable(one)]
        inexact = [one.name for one in collection.indexes if one.is_approximate and one.is_unique]
        if inexact and writes:
            yield from self._make_exact()
        elif names and writes:
            yield from rebuilds.renew(self._state, collection)
        return inexact + names

    def _make_exact(self) -> Steps[None]:
        """Rebuild the approximate unique indexes. They refuse writes until then, so a failed rebuild is repeated."""
        for _ in attempts():
            collection = yield from self._state.catalogue.current(self._namespace)
            indexes = collection.indexes if collection is not None else ()
            inexact = [one for one in indexes if one.is_approximate and one.is_unique]
            if collection is None or not inexact:
                return
            own_library(inexact[0])  # raises if ICU is missing
            if running := [one for one in indexes if not one.is_ready]:
                yield from await_build(self._state, collection, running[0])
            elif any(one.failed_renewal for one in inexact):
                cleared = [one._replace(failed_renewal=()) if one in inexact else one for one in indexes]
                yield from self._state.catalogue.change_indexes(collection, cleared)
            else:
                yield from rebuilds.renew(self._state, collection)

    def unknown(self) -> Steps[list[Index]]:
        """Return the undeclared indexes that no migration has found in the code. So nothing shows that they left it."""
        collection, wanted = yield from self._read()
        indexes = {record_key(collection, one): one for one in _undeclared(collection, wanted)}
        rows = (yield from read_rows(list(indexes))) if indexes else {}
        return [one for key, one in indexes.items() if (row := rows[key]) is None or row.value != _MIGRATED]

    def prune(self, kept: Sequence[str] = ()) -> Steps[list[str]]:
        """Drop the undeclared indexes but the `kept` ones, after the declared ones are built. Returns names."""
        dropped = []
        for _ in attempts():
            collection, wanted = yield from self._read()
            # One at a time keeps each commit small.
            undeclared = [one for one in _undeclared(collection, wanted) if one.name not in kept][:1]
            if not undeclared:
                break
            if any(_source(collection, index) is None for index in wanted):
                yield from self.apply()
            elif (yield from remove(self._state, collection, undeclared, _records(collection, undeclared, []))):
                dropped.append(undeclared[0].name)
        return dropped

    def _read(self) -> Steps[tuple[Collection, list[Index]]]:
        """Return the current collection, which has no id if it is absent, and the indexes that it should have."""
        found = yield from self._state.catalogue.current(self._namespace)
        collection = found or Collection(self._namespace, b"", b"", {}, ())
        return collection, self._wanted_in(collection)

    def _wanted_in(self, collection: Collection) -> list[Index]:
        return wanted_indexes(collection, self._specs)

    def _switch(self, collection: Collection, wanted: Sequence[Index]) -> Steps[bool]:
        """Put the built indexes in their places by one commit. Returns False if the collection has changed."""
        final: dict[int, Index] = {}
        for index in wanted:
            source = _source(collection, index)
            assert source is not None
            final[source.number] = source._replace(name=index.name, options=index.options)
        outdated = [one for one in collection.ready_indexes if _competes(one, wanted)]
        outdated = [one for one in outdated if not any(is_same(one, index) for index in wanted)]
        readings = {one for index in wanted for one in reading_fingerprints(index, self._specs)}
        records = _records(collection, outdated, wanted)
        records += [Put(collection.prefixes[0] + DECLARED + one, b"") for one in sorted(readings)]
        if not outdated:
            return (yield from requests.written([check(collection, 0), *records])).failed is None
        dropped = [one for one in outdated if one.number not in final]
        renamed = collection._replace(indexes=tuple(final.get(one.number, one) for one in collection.indexes))
        return (yield from remove(self._state, renamed, dropped, records))


def wanted_indexes(collection: Collection, specs: Specs) -> list[Index]:
    """Return one index for all declarations that compete. Raises DocumentError if none of them serves the others."""
    declared = [index for spec in specs for index in definitions(collection, [spec])]
    counting = [index for spec in specs if counts_nulls(spec) for index in definitions(collection, [spec])]
    wanted: dict[str, Index] = {}
    for index in declared:
        rivals = [one for one in declared if is_related(one, [index])]
        chosen = next((one for one in rivals if all(_serves(one, other) for other in rivals)), None)
        if chosen is None or (index in counting and not can_become(chosen, index)):
            what = f"the models of {collection.namespace} declare the index {index.name} in different ways"
            raise DocumentError(f"{what}; give it the same name and options in all", Code.IndexOptionsConflict)
        wanted[chosen.name] = chosen
    return list(wanted.values())


def _serves(index: Index, other: Index) -> bool:
    """Whether the index is the other one, except that it may add a unique rule or allow many nulls."""
    if index.is_unique:
        other = other._replace(options={**other.options, "unique": True})
    if index.options.get("language_override") != other.options.get("language_override"):
        return False
    return is_same_declaration(index, other) and set(index.partial_filter or ()) >= set(other.partial_filter or ())


def _competes(existing: Index, wanted: Sequence[Index]) -> bool:
    """Whether an index is one of the wanted ones, is in the place of one, or was built as a replacement for it."""
    return is_related(existing, wanted) or any(existing.name.startswith(one.name + REPLACEMENT) for one in wanted)


def _source(collection: Collection, wanted: Index) -> Index | None:
    """Return the ready index that has the entries of the wanted one, or None if these must be built."""
    return next((one for one in collection.ready_indexes if can_become(one, wanted)), None)


def _beside_others(collection: Collection, wanted: Index) -> Index:
    new = numbered(collection, wanted)
    return new._replace(name=f"{new.name}{REPLACEMENT}{new.number}") if is_related(new, collection.indexes) else new


def _undeclared(collection: Collection, wanted: Sequence[Index]) -> list[Index]:
    """The indexes that no model declares, except the one that `shardCollection` has created."""
    others = [one for one in collection.ready_indexes if not _competes(one, wanted)]
    return [one for one in others if one.key_pattern != collection.declared_key]


def _records(collection: Collection, retired: Sequence[Index], declared: Sequence[Index]) -> list[Put | Delete]:
    values = {record_key(collection, index): RETIRED for index in retired if REPLACEMENT not in index.name}
    values |= {record_key(collection, index): _MIGRATED for index in declared}
    required = {optional_key(collection, index, path) for index in declared for path in required_paths(index)}
    return [*[Put(key, value) for key, value in values.items()], *map(Delete, sorted(required))]
