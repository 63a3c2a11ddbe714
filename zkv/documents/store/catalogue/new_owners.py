"""Ends the rights of a collection's former database, after a rename into another one (rule 79)."""

from zkv.core.client.steps import Pause
from zkv.core.protocol.owners import OWNER_LEASE_END_MS
from zkv.core.shard.atomic_batch import CheckVersion
from zkv.core.shard.commands import Delete
from zkv.documents.store.catalogue.catalogue import Catalogue, read_rows, rows_with_prefix
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.collection import Namespace, decode_name_row
from zkv.documents.store.layout.keys import CATALOGUE_DROPPED, CATALOGUE_GARBAGE, CATALOGUE_NAMES, name_key
from zkv.documents.store.layout.requests import Steps


def end_former_rights(catalogue: Catalogue, target: Namespace) -> Steps[None]:
    """Wait until no node knows the old database, and delete the rows by which its users could keep the collection.

    These are further names, and marks of a drop. Only a user that writes raw rows can have left any.
    """
    key = name_key(*target)
    yield from read_rows([key])  # it waits until the catalogue's shard has applied the rename
    yield Pause(OWNER_LEASE_END_MS / 1_000)
    while (row := (yield from read_rows([key]))[key]) is not None:
        collection = decode_name_row(target, row.value, row.version).id
        marks = yield from read_rows([CATALOGUE_DROPPED + collection, CATALOGUE_GARBAGE + collection])
        stray = [Delete(mark) for mark, found in marks.items() if found is not None]
        for name, version, value in (yield from rows_with_prefix(CATALOGUE_NAMES)):
            if collection and name != key and decode_name_row(target, value, version).id == collection:
                stray.append(Delete(name, version))
        if not stray:
            return
        yield from catalogue.write([CheckVersion(key, row.version), *stray[: limits.READ_ROWS]])
