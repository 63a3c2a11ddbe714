"""Cleans up after the stopped clients of one database, with only the right on that database.

That right permits no scan of all garbage marks. But the drop of an index changes an index row, and that of a collection
writes the rows that remember a lost name. So only the collections in such changed rows are searched for marks.
"""

from contextlib import suppress
from typing import Final

from zkv.core.formats import apps
from zkv.core.formats.documents import RIGHTS_PROBE
from zkv.documents.store.caches.eviction import trim
from zkv.documents.store.catalogue.catalogue import read_rows, rows_with_prefix
from zkv.documents.store.catalogue.garbage import collect_garbage
from zkv.documents.store.catalogue.rotation import Rotation
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.layout import limits, requests
from zkv.documents.store.layout.bson_codec import decode
from zkv.documents.store.layout.collection import former_prefixes
from zkv.documents.store.layout.keys import INDEXES, collection_id_of, former_key, loss_key, name_key
from zkv.documents.store.layout.parallel import each
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.operations.out_and_merge import drop_abandoned
from zkv.errors import AccessDeniedError

_SEEN_MAX: Final = 10_000  # rows


class DatabaseGarbage:
    """What one worker remembers between its rounds."""

    def __init__(self, state: StoreState, database: str) -> None:
        self._state = state
        self._database = database
        self._rotation = Rotation(limits.TIDIED_COLLECTIONS, name_key(database, ""))
        self._seen: dict[bytes, int] = {}  # the versions of the rows whose garbage is deleted
        self._has_old_garbage = True

    def collect(self) -> Steps[None]:
        """Run one round. An error in one collection is raised only after all others were handled."""
        yield from each([self._of_collections(), self._of_lost_names(), self._of_old_drops()])

    def _of_collections(self) -> Steps[None]:
        names = yield from self._rotation.next_names()
        rows = yield from requests.read_many_rows([one.roots[0] + INDEXES for one in names], limits.READ_ROWS)
        changed = {key: row.version for key, row in rows.items() if row and self._seen.get(key) != row.version}
        outputs = [drop_abandoned(self._state, one.namespace) for one in names]
        yield from each([*outputs, *(self._collect(key, version, [key]) for key, version in changed.items())])

    def _of_lost_names(self) -> Steps[None]:
        prefix = loss_key(self._database, "")
        rows = [row for row in (yield from rows_with_prefix(prefix)) if self._seen.get(row[0]) != row[1]]
        yield from each([self._of_lost_name(key.removeprefix(prefix), version, value) for key, version, value in rows])

    def _of_lost_name(self, name: bytes, version: int, value: bytes) -> Steps[None]:
        key = former_key(self._database, name.decode())
        _, former = (yield from read_rows([key]))[key] or (0, b"")
        prefixes = [*decode(value)["heads"], *former_prefixes(former)]
        yield from self._collect(loss_key(self._database, name.decode()), version, prefixes)

    def _collect(self, key: bytes, version: int, prefixes: list[bytes]) -> Steps[None]:
        for collection_id in dict.fromkeys(map(collection_id_of, prefixes)):
            with suppress(AccessDeniedError):  # it was renamed into another database
                yield from collect_garbage(collection_id)
        self._seen[key] = version
        trim(self._seen, _SEEN_MAX)

    def _of_old_drops(self) -> Steps[None]:
        """The row of a lost name expires after a day. The right on the whole table finds the marks of older drops."""
        if self._has_old_garbage:
            with suppress(AccessDeniedError):
                yield from read_rows([RIGHTS_PROBE])
                yield from collect_garbage(apps.digits_of(self._database))
            self._has_old_garbage = False
