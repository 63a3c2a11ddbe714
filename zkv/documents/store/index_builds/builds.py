"""Creates and drops indexes while other clients write.

The new indexes of one command are one build, which has three steps:

- The indexes are added to the index rows as not ready. From then on every write maintains them, because a write
  requires the present version of the index row.
- `backfill` adds the entries of the older documents.
- One commit makes all indexes of the build ready. If a document cannot be indexed, one commit drops them all.

One client at a time fills the indexes. Other commands for them wait, and continue the build if that client stops.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from itertools import product
from typing import Any, Final

from zkv.core.shard.atomic_batch import AtomicOperation, PutWithTtl
from zkv.core.shard.commands import Delete, Put
from zkv.documents.errors import Code, DocumentError
from zkv.documents.meter import tick
from zkv.documents.store.catalogue.catalogue import read_rows
from zkv.documents.store.catalogue.garbage import delete_some
from zkv.documents.store.catalogue.index_library_versions import OtherLibrary, is_readable
from zkv.documents.store.catalogue.state import StoreState, attempts
from zkv.documents.store.index_builds.backfill import Backfill, CannotBuild, progress_key
from zkv.documents.store.index_builds.build_leases import BuildLease, OtherBuilder
from zkv.documents.store.index_builds.text_forms import in_best_forms
from zkv.documents.store.indexes.companions import unneeded_companions, with_companions
from zkv.documents.store.indexes.declared import can_become, fingerprint, record_key
from zkv.documents.store.indexes.specs import is_related, new_indexes, numbered
from zkv.documents.store.layout import limits, requests
from zkv.documents.store.layout.bson_codec import Document, decode, encode
from zkv.documents.store.layout.collection import ID_INDEX, Collection, Index, Namespace
from zkv.documents.store.layout.keys import CATALOGUE_FAILURES, CATALOGUE_GARBAGE, index_number_bytes
from zkv.documents.store.layout.requests import Steps, unfinished
from zkv.documents.store.sources.dropped_collection_checks import ChangedCollection
from zkv.errors import NoSuchTable

_FAILURE_BYTES_MAX: Final = 16 * 1024
_RENEWAL_ERROR_CHARACTERS: Final = 300


def create_indexes(state: StoreState, namespace: Namespace, specs: Sequence[Mapping[str, Any]]) -> Steps[Document]:
    """Create the missing indexes, wait until they are ready, and return the fields of MongoDB's reply.

    A collection that does not exist is created. If one of the new indexes fails, none of them stays.
    """
    is_new = False
    first: Collection | None = None
    for _ in attempts():
        collection = yield from state.catalogue.current(namespace)
        if collection is None:
            is_new = yield from state.catalogue.create(namespace)
            continue
        first = first or collection
        added = new_indexes(collection, specs)
        before = len(collection.ready_indexes) + 1
        after = len({index.name for index in (*collection.ready_indexes, *added)}) + 1
        reply: Document = {"numIndexesBefore": before, "numIndexesAfter": after}
        if not added:
            return reply | {"note": "all indexes already exist"}
        if (yield from try_build(state, collection, added, first)):
            break
    return reply | ({"createdCollectionAutomatically": True} if is_new else {})


def try_build(state: StoreState, collection: Collection, added: Sequence[Index], first: Collection) -> Steps[bool]:
    """Build the indexes, or do what must come before and return False. The caller then reads the collection again.

    `first` is the state that the caller's command has read first. Raises DocumentError if the build fails.
    """
    other = next((index for index in collection.indexes if not index.is_ready and is_related(index, added)), None)
    if other is not None:  # the outcome of that build decides what this command has to do
        error = yield from _Build(state, collection, other.build).join(added)
        # A build from before this command can fail on a document that the caller has corrected since.
        if error is not None and collection.id == first.id and other.build >= first.next_index:
            raise error
        return False
    added = with_companions(collection, added)
    if collection.is_sharded and len(added) > limits.SHARDED_INDEXES_MAX:  # their rollback is one transaction
        what = f"one command creates at most {limits.SHARDED_INDEXES_MAX} indexes of a sharded collection"
        raise DocumentError(what, Code.CannotCreateIndex)
    if collection.is_sharded and not collection.has_roots and any(map(collection.is_global, added)):
        yield from state.catalogue.add_roots(collection)  # each write will span buckets
        return False
    return (yield from begin_build(state, collection, added))


def await_build(state: StoreState, collection: Collection, unready: Index) -> Steps[None]:
    """Wait until the index is ready or dropped, and continue its build if no other client does."""
    yield from _Build(state, collection, unready.build).join(())


def begin_build(state: StoreState, collection: Collection, added: Sequence[Index]) -> Steps[bool]:
    """Add the indexes as one build, and wait until they are ready. Returns False if the collection changed before.

    Raises DocumentError if the build fails, or if another client drops its indexes.
    """
    added = yield from in_best_forms(added)
    added = [index._replace(has_progress_rows=True, array_places=None if index.kind else ()) for index in added]
    indexes = (*collection.indexes, *added)
    rows = [Put(progress_key(prefix, added[0].build), b"") for prefix in collection.prefixes]
    next_index = collection.next_index + len(added)
    if not (yield from state.catalogue.change_indexes(collection, indexes, next_index, also=rows)):
        return False
    build = _Build(state, collection._replace(indexes=indexes), added[0].build)
    yield from unfinished(build.complete(), "a worker or gateway finishes the build; repeat the command to wait for it")
    return True


def add_to_empty(state: StoreState, collection: Collection, added: Sequence[Index]) -> Steps[None]:
    """Add ready indexes to a collection that this transaction has just created. Raises DocumentError."""
    indexes, number = list(collection.indexes), collection.next_index
    for place, index in enumerate((yield from in_best_forms(added)), number):
        new = numbered(collection._replace(next_index=place), index)
        indexes.append(new._replace(is_ready=True, build=0, array_places=None if index.kind else ()))
    yield from state.catalogue.change_indexes(collection, indexes, number + len(added))


def finish_builds(state: StoreState, collection: Collection) -> Steps[None]:
    """Finish or roll back the builds of the collection that no client works on.

    A build is left alone if it needs a version of a library that this process does not have.
    """
    unready = [index for index in collection.indexes if not index.is_ready]
    for number in dict.fromkeys(index.build for index in unready):
        build = _Build(state, collection, number)
        if all(is_readable(index) for index in unready if index.build == number) and not (
            yield from build.lease.is_held()
        ):
            with suppress(OtherBuilder):
                yield from build.work()


def drop_indexes(state: StoreState, namespace: Namespace, wanted: object) -> Steps[int]:
    """Drop indexes by name or by key pattern, or with `*` all except that of `_id`.

    Returns the number of ready indexes before, including that of `_id`. An unready index is dropped with the others of
    its build. Raises DocumentError if the collection or a named index does not exist.
    """
    for _ in attempts():
        collection = yield from state.catalogue.current(namespace)
        if collection is None:
            raise DocumentError(f"ns not found {namespace}", Code.NamespaceNotFound)
        dropped = _chosen(collection, wanted)
        records: list[Put | Delete] = []
        if wanted == "*":  # afterwards, the collection has no trace of these indexes
            records += [Delete(record_key(collection, index)) for index in collection.ready_indexes]
            collection = collection._replace(cleared_at=collection.next_index)
        if not dropped or (yield from remove(state, collection, dropped, records)):
            state.known_declarations(collection).note_drop(set(map(fingerprint, dropped)))
            return len(collection.ready_indexes) + 1
    return 0


class _Build:
    """One index build, which is the unready indexes of one command. It holds a `lease` while it works."""

    def __init__(self, state: StoreState, collection: Collection, number: int) -> None:
        self.lease = BuildLease(state, collection, number)
        self._state = state
        self._collection = collection
        self._number = number
        self._failure_key = CATALOGUE_FAILURES + collection.id + index_number_bytes(number)

    def complete(self) -> Steps[None]:
        """Finish the build for the command that began it. Raises DocumentError if its indexes were dropped instead."""
        wanted = self._unready(self._collection)
        error = yield from self._until_ended()
        if error is not None:
            raise error
        collection = yield from self._state.catalogue.follow(self._collection)
        # An index that is stored without the number of its build is a build of its own.
        numbers = [index.number for index in wanted]
        while collection and (
            left := [one for one in collection.indexes if not one.is_ready and one.number in numbers]
        ):
            yield from _Build(self._state, collection, left[0].build).complete()
            collection = yield from self._state.catalogue.follow(collection)
        ready = [index for index in collection.indexes if index.is_ready] if collection is not None else []
        # The names are not compared, because another migration can have renamed a ready index already.
        if all(any(one.number == index.number and can_become(one, index) for one in ready) for index in wanted):
            return
        what = f"Index build aborted: {wanted[0].name} or the collection {self._collection.namespace} was dropped"
        raise (yield from self._reported()) or DocumentError(what, Code.IndexBuildAborted)

    def join(self, wanted: Sequence[Index]) -> Steps[DocumentError | None]:
        """Wait for the end of another command's build. Returns its error if all of its indexes are among `wanted`."""
        listed = [index.listed for index in wanted]
        built = self._unready(self._collection)
        error = yield from self._until_ended()
        is_dropped = self._collection.index_numbered(built[0].number) is None
        if error is None and is_dropped:
            error = yield from self._reported()
        return error if all(index.listed in listed for index in built) else None

    def _until_ended(self) -> Steps[DocumentError | None]:
        """Return the result of `work`, and wait while another client has the lease."""
        while True:
            with suppress(OtherBuilder):
                return (yield from self.work())
            yield from self.lease.wait()

    def work(self) -> Steps[DocumentError | None]:
        """Work until the build has ended. If this client has rolled it back, return the error that caused that.

        Raises OtherBuilder.
        """
        catalogue = self._state.catalogue
        error: DocumentError | None = None
        while error is None and (collection := (yield from catalogue.follow(self._collection))) is not None:
            self._collection = collection
            if not self._unready(collection):
                break
            with suppress(ChangedCollection, NoSuchTable):
                error = yield from self._attempt()
        yield from self.lease.release()
        return error

    def _attempt(self) -> Steps[DocumentError | None]:
        """Fill the build's indexes and try to make them ready, with the collection as it was read last.

        If a document cannot be indexed, the indexes are dropped, and its error is returned. After None, the caller must
        read the collection to see whether the build has ended.
        """
        unready = self._unready(self._collection)
        try:
            for bucket, index in product(range(len(self._collection.prefixes)), unready):
                backfill = Backfill(self._state, self._collection, bucket, index, self.lease)
                yield from backfill.run()
                self._collection = backfill.collection
        except CannotBuild as failure:
            marked = _with_failed_renewal(backfill.collection, index, failure.error)
            yield from self._report(failure.error)
            return failure.error if (yield from remove(self._state, marked, unready)) else None
        names = {index.name for index in unready}
        renewed = [index for index in self._collection.indexes if index.is_ready and index.name in names]
        indexes = _with_ready(self._collection.indexes, unready)
        garbage = [CATALOGUE_GARBAGE + prefix + one.prefix for one in renewed for prefix in self._collection.prefixes]
        deletes = [*_progress_deletes(self._collection, [self._number]), *[Put(key, b"") for key in garbage]]
        yield from self._state.catalogue.change_indexes(self._collection, indexes, also=deletes)
        return None

    def _unready(self, collection: Collection) -> list[Index]:
        return [index for index in collection.indexes if not index.is_ready and index.build == self._number]

    def _report(self, error: DocumentError) -> Steps[None]:
        """Outside a transaction, store the build's error for a short time, for the commands that wait for it."""
        failure = {"what": error.what[:1_000], "code": error.code}
        value = encode({**failure, "details": dict(error.details)})
        if len(value) > _FAILURE_BYTES_MAX:
            value = encode({**failure, "details": {}})
        if self._state.transaction is None:
            yield requests.write([PutWithTtl(self._failure_key, value, limits.LEASE_MS)])

    def _reported(self) -> Steps[DocumentError | None]:
        row = (yield from read_rows([self._failure_key]))[self._failure_key]
        if row is None:
            return None
        failure = decode(row.value)
        return DocumentError(failure["what"], failure["code"], details=failure["details"])


def _with_ready(indexes: Sequence[Index], built: Sequence[Index]) -> list[Index]:
    """The collection's indexes after a build has made `built` ready. A rebuilt index takes the old one's position."""
    new = {index.name: index._replace(is_ready=True, build=0, has_progress_rows=False) for index in built}
    replaced = {index.name for index in indexes if index.is_ready and index.name in new}
    kept = [index for index in indexes if not (index in built and index.name in replaced)]
    return [
        _with_options_of(index, new[index.name]) if index in built or index.name in replaced else index
        for index in kept
    ]


def _with_options_of(old: Index, new: Index) -> Index:
    """Give a rebuilt index the old one's options, which `collMod` may have changed, but keep its own collation."""
    collation = {"collation": new.options["collation"]} if "collation" in new.options else {}
    return new._replace(options={**old.options, **collation})


def _with_failed_renewal(collection: Collection, failed: Index, error: DocumentError) -> Collection:
    """If the failed index was to replace an old one, return the collection with the error noted in the old index.

    If the cause lies in this process, such as a lack of memory, this raises the error. The build then stays, and is
    continued later.
    """
    old = next((index for index in collection.indexes if index.is_ready and index.name == failed.name), None)
    if old is None or old.declared_collation != failed.declared_collation:
        return collection
    if error.code == Code.ExceededMemoryLimit or isinstance(error, OtherLibrary):
        raise error
    marked = old._replace(failed_renewal=(failed.library, error.what[:_RENEWAL_ERROR_CHARACTERS]))
    return collection._replace(indexes=tuple(marked if index is old else index for index in collection.indexes))


def _chosen(collection: Collection, wanted: object) -> list[Index]:
    """Return the indexes that `wanted` names, with the other indexes of their unfinished builds.

    Raises DocumentError if a named index does not exist or is that of `_id`.
    """
    if wanted == "*":
        return [index for index in collection.indexes if index.name != ID_INDEX]
    chosen: dict[int, Index] = {}
    for one in wanted if isinstance(wanted, list) else [wanted]:
        tick()
        if one == ID_INDEX or one == {"_id": 1}:
            raise DocumentError("cannot drop _id index", Code.InvalidOptions)
        found = [index for index in collection.indexes if one in (index.name, index.key_pattern)]
        if not found:
            raise DocumentError(f"index not found with name [{one}]", Code.IndexNotFound)
        chosen |= {index.number: index for index in found}
    builds = {index.build for index in chosen.values() if not index.is_ready}
    return [index for index in collection.indexes if index.number in chosen or index.build in builds]


def remove(
    state: StoreState, collection: Collection, dropped: Sequence[Index], records: Sequence[Put | Delete] = ()
) -> Steps[bool]:
    """Drop the indexes, mark their entries as garbage in the same commit, and delete some of these at once.

    That commit also writes `records`. Returns False if the collection has changed meanwhile.
    """
    dropped = [*dropped, *unneeded_companions([index for index in collection.indexes if index not in dropped])]
    kept = [index for index in collection.indexes if index not in dropped]
    prefixes = [prefix + index.prefix for index in dropped for prefix in collection.prefixes]
    builds = list(dict.fromkeys(index.build for index in dropped if not index.is_ready))
    also = [*[Put(CATALOGUE_GARBAGE + prefix, b"") for prefix in prefixes], *_progress_deletes(collection, builds)]
    if not (yield from state.catalogue.change_indexes(collection, kept, also=[*also, *records])):
        return False
    yield from delete_some(state, prefixes)
    return True


def _progress_deletes(collection: Collection, builds: Sequence[int]) -> list[AtomicOperation]:
    return [Delete(progress_key(prefix, build)) for build in builds for prefix in collection.prefixes]
