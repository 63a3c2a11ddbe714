"""Finishes a restore of the whole table `documents`: writes its catalogue after all other rows.

So a restored collection appears with all its documents and index entries. Clients can have created a collection with
the same name meanwhile. That collection is dropped, because they would go on writing to it if only its name were
overwritten.
"""

from collections.abc import Callable, Iterable
from typing import Final, NamedTuple

from zkv.core.formats.documents import RESTORE_MARK
from zkv.core.shard.atomic_batch import PutWithTtl
from zkv.core.shard.commands import Delete, Put, PutIf
from zkv.documents.environment import Environment
from zkv.documents.errors import DocumentError
from zkv.documents.store.catalogue.access_rights import ALL_RIGHTS
from zkv.documents.store.catalogue.catalogue import Catalogue
from zkv.documents.store.changes.feed import RESTORED
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.keys import (
    CATALOGUE_CHECKPOINTS,
    CATALOGUE_NAMES,
    CATALOGUE_NOTES,
    CATALOGUE_SUCCESSION,
    COPIES,
    DOCUMENT,
    HAS_ROOT,
    NOTES,
    SLASH,
    TABLE,
    is_in_bucket,
    key_group_of,
    kind_of,
)
from zkv.documents.store.layout.parallel import OF_MALFORMED_ROWS
from zkv.documents.store.layout.piece_headers import is_header
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.views.definitions import drop_name

_CATALOGUE: Final = key_group_of(CATALOGUE_NAMES) + SLASH
_OF_STREAMS: Final = (CATALOGUE_NOTES, CATALOGUE_CHECKPOINTS, CATALOGUE_SUCCESSION)


class SavedRow(NamedTuple):
    """A row of a backup. A `ttl_ms` of 0 means that the row does not expire."""

    key: bytes
    value: bytes
    ttl_ms: int = 0


def is_restored_last(table: str, key: bytes) -> bool:
    """Whether a restore must hold this row back and pass it to `restore_catalogue`."""
    return table == TABLE and (key.startswith(_CATALOGUE) or _kind(key) in (COPIES, HAS_ROOT, NOTES))


def follows_pieces(table: str, key: bytes, value: bytes) -> bool:
    """Whether this is the row of a large document, which a restore must write after its pieces.

    A change stream that reads the row needs the pieces to be there.
    """
    return table == TABLE and is_header(value) and _kind(key) == DOCUMENT


def rows_to_restore(rows: Iterable[SavedRow]) -> list[SavedRow]:
    """Return the rows that a restore has held back as they must be stored, with the names of the collections last.

    Rows that concern only the changefeed of the old cluster are left out.
    """
    return [
        row._replace(value=RESTORED) if _kind(row.key) == HAS_ROOT else row
        for row in sorted(rows, key=lambda row: row.key.startswith(CATALOGUE_NAMES))
        if _kind(row.key) not in (COPIES, NOTES) and not row.key.startswith((*_OF_STREAMS, RESTORE_MARK))
    ]


def restore_catalogue(rows: Iterable[SavedRow], environment: Callable[[], Environment]) -> Steps[None]:
    """Write the rows that a restore has held back. A collection or view that already has a saved name is dropped."""
    catalogue = Catalogue(environment, ALL_RIGHTS)
    for key, value, ttl_ms in rows_to_restore(rows):
        if key.startswith(CATALOGUE_NAMES):
            while not (yield from catalogue.write([PutIf(key, value, 0)])):
                yield from _free_name(catalogue, key)
        else:
            yield from catalogue.write([PutWithTtl(key, value, ttl_ms) if ttl_ms else Put(key, value)])


def _free_name(catalogue: Catalogue, key: bytes) -> Steps[None]:
    try:
        yield from drop_name(catalogue, Namespace(*key.removeprefix(CATALOGUE_NAMES).decode().split("\0")))
    except (DocumentError, *OF_MALFORMED_ROWS):  # no client can use it, and it must not stop the restore
        yield from catalogue.write([Delete(key)])


def databases_in(rows: Iterable[SavedRow]) -> set[str]:
    """The databases that have a name among the rows that a restore has held back."""
    names = [row.key.removeprefix(CATALOGUE_NAMES) for row in rows if row.key.startswith(CATALOGUE_NAMES)]
    return {name.partition(b"\0")[0].decode() for name in names}


def _kind(key: bytes) -> bytes:
    """The kind of a row of a collection; b"" for all other rows."""
    return kind_of(key) if is_in_bucket(key) else b""
