"""Finds the collection to which a changed row belongs, so that no row of another database can end a stream.

The user of an app can store any bytes in its collections, and under ids that no collection has (rule 79).
"""

from zkv.core.client.changefeeds.changefeed import Change
from zkv.core.formats import apps, tenants
from zkv.core.formats.documents import RESTORE_MARK
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.catalogue.catalogue import Catalogue, name_in, read_rows
from zkv.documents.store.catalogue.reads import listed_names
from zkv.documents.store.change_streams.options import FINAL, Scope, history_lost
from zkv.documents.store.change_streams.rights_after_rename import earlier_name
from zkv.documents.store.changes.collection_event_notes import dropped_name_in
from zkv.documents.store.changes.feed import RowFeed, present_position
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.keys import (
    CATALOGUE_DROPPED,
    SLASH,
    collection_id_of,
    is_in_bucket,
    key_group_of,
    name_key,
)
from zkv.documents.store.layout.requests import Steps


class LastNames:
    """The names that one stream with this `scope` has read. `listed` has the present or last name of each id."""

    def __init__(self, catalogue: Catalogue, scope: Scope) -> None:
        self.listed: dict[bytes, Namespace] = {}
        self._catalogue = catalogue
        self._scope = scope
        self._unlisted: set[bytes] = set()

    def begin_batch(self) -> None:
        """Forget which ids were unlisted, because newer changes have arrived."""
        self._unlisted.clear()

    def at(self, change: Change, cursor: str) -> Steps[Namespace | None]:
        """Return the collection's name at the change, or None for an unlisted id that does not concern the stream.

        Raises DocumentError if an unlisted id can concern it. `cursor` is any position before the change.
        """
        collection, bucket = collection_id_of(change.key), key_group_of(change.key) + SLASH
        if collection in self._unlisted:
            return None
        # In this order, a rename between the two reads has left the earlier name.
        last = self.listed.get(collection) or (yield from self._read(collection))
        earlier = yield from earlier_name(bucket, change.version)
        if last is not None:
            return earlier or last
        dropped = yield from _name_at_drop(collection, cursor)
        if dropped is not None and tenants.data_prefix_of(collection):  # the drop of a tenant leaves only its note
            self.listed[collection] = dropped
            return earlier or dropped
        if any(name is not None and self._scope.has(name) for name in (earlier, dropped)):
            what = "a collection of the change stream was dropped too long ago"
            raise DocumentError(what, Code.ChangeStreamHistoryLost, details=FINAL)
        self._unlisted.add(collection)
        return None

    def is_foreign(self, change: Change, cursor: str) -> Steps[bool]:
        """Whether the row belongs to a collection that the stream does not watch."""
        if not is_in_bucket(change.key):
            return False
        self.listed.pop(collection_id_of(change.key), None)  # it can be from before a rename
        name = yield from self.at(change, cursor)
        return name is None or not self._scope.has(name)

    def _read(self, collection: bytes) -> Steps[Namespace | None]:
        is_restoring = (yield from read_rows([RESTORE_MARK]))[RESTORE_MARK] is not None  # it outlasts unlisted ids
        self.listed |= yield from names_around(self._catalogue, collection, self._scope.database)
        if is_restoring and collection not in self.listed:
            raise history_lost("a restore is writing the collections: open a new change stream after its end")
        return self.listed.get(collection)


def names_around(catalogue: Catalogue, collection: bytes, database: str) -> Steps[dict[bytes, Namespace]]:
    """Map ids to their present or last names. That of `collection` is among them, if the catalogue has it.

    For the collection of a tenant, this reads only the names in `database`, or in its partition if that is empty.
    """
    partition = apps.partition_of(collection)
    if not partition:
        return (yield from catalogue.all_ids())
    prefix = name_key(database, "") if database else tenants.catalogue_prefix(partition) + b"n"
    found = {listed.id: listed.namespace for listed in (yield from listed_names(prefix))}
    row = (yield from read_rows([CATALOGUE_DROPPED + collection]))[CATALOGUE_DROPPED + collection]
    return found if row is None else found | {collection: name_in(row.value)}


def _name_at_drop(collection: bytes, cursor: str) -> Steps[Namespace | None]:
    """Search the changes after the cursor for the drop of a collection, which the catalogue has forgotten."""
    feed, end = RowFeed(collection, cursor), (yield from present_position(collection))
    while (batch := (yield from feed.batch_before(end))) is not None:
        for change in batch.changes:
            if name := dropped_name_in(change.key, change.stored):
                return name
    return None
