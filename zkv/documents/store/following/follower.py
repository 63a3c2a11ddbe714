"""The source of a copy that serves many reports. It loads the collections once, and then applies their changes."""

from collections.abc import Sequence
from typing import Final

from zkv.core.client.changefeeds.changefeed import Change
from zkv.core.client.changefeeds.follower import Follower as Feed
from zkv.core.formats import tenants
from zkv.core.shard.key_layout import Row
from zkv.documents.store.catalogue.placements import record_key
from zkv.documents.store.changes.collection_event_notes import CREATE
from zkv.documents.store.changes.descriptions import descriptions
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.following.batches import Batch, Moment, Scope
from zkv.documents.store.following.contents import Contents
from zkv.documents.store.following.loader import Loader
from zkv.documents.store.following.refusals import require_collections, require_placements
from zkv.documents.store.layout.keys import (
    CATALOGUE,
    DOCUMENT,
    INDEXES,
    NOTES,
    collection_id_of,
    kind_of,
    name_key,
)
from zkv.documents.store.layout.piece_headers import as_bytes
from zkv.documents.store.layout.requests import Steps
from zkv.errors import HistoryGone, NoSuchTable

KEEP_S: Final = 3_600  # a copy that is unused for longer can need a new load
_LOADS_MAX: Final = 3  # of one report, if the shards drop changes before it has read them


class Follower:
    """A `Source` that follows the changes of its collections. It has no request in flight between two calls.

    Invariants: the feed has the prefix of each row before that row is read. Reads and changes take turns, so a read is
    at least as new as each change before it. A moment needs a cut of the feed that began after the last read.
    """

    def __init__(self, store: DocumentStore, scope: Scope) -> None:
        self._state = store.of_app._state
        self._contents = Contents(scope)
        self._loader = Loader(self._contents)
        self._feed = _new_feed()
        self._unchecked: dict[str, None] = {}  # the shared names whose placement can have changed
        self._cut_ms: int | None = None  # the time of day of a cut that began after the last read and `begin`
        self._is_behind = False  # changes come before the next read
        self._was_cut = False  # the last changes have ended at a cut, and the prefixes are the same
        self._loads = 0

    def need(self, name: str, *, per_tenant: bool) -> None:
        """See `Source`."""
        if name not in self._contents.names:
            self._contents.need(name, per_tenant=per_tenant)
            self._unchecked |= {} if per_tenant else {name: None}
            self.begin()

    def release(self, name: str) -> None:
        """See `Source`."""
        self._contents.release(name)
        self._unchecked.pop(name, None)

    def begin(self) -> None:
        """See `Source`."""
        self._contents.outbox.withdraw_moment()
        self._loads = 0
        self._cut_ms = None

    def next_batch(self) -> Steps[Batch]:
        """See `Source`. It raises HistoryGone only if several loads in a row have lost their changes."""
        outbox = self._contents.outbox
        while outbox.batch is None:
            try:
                yield from self._advance()
            except HistoryGone:
                self._restart()
                if self._loads >= _LOADS_MAX:
                    raise
            except NoSuchTable:
                self._restart()
                outbox.close(Moment(0))
        return outbox.batch

    def confirm(self) -> None:
        """See `Source`."""
        self._contents.outbox.batch = None

    def _advance(self) -> Steps[None]:
        contents, loader = self._contents, self._loader
        if contents.outbox.is_full:
            contents.outbox.close()
            self._is_behind = not contents.is_loaded
        elif large := loader.next_large():
            if not (yield from loader.read_large(large)):
                self._cut_ms = None
        elif contents.has_other_prefixes:
            yield from self._follow()
        elif self._is_behind or (contents.is_loaded and self._cut_ms is None):
            yield from self._refresh()
        elif not contents.is_loaded:
            self._cut_ms = None
            yield from loader.advance()
        else:
            assert self._cut_ms is not None
            require_collections(contents, loader)
            yield from require_placements(self._state, contents, self._unchecked)
            self._unchecked = {}
            contents.outbox.close(Moment(self._cut_ms, contents.tenant_id))

    def _restart(self) -> None:
        self._contents.restart()
        self._feed = _new_feed()
        self._unchecked = {name: None for name, per_tenant in self._contents.names.items() if not per_tenant}
        self._loads += 1
        self._is_behind = False
        self._cut_ms = None

    def _follow(self) -> Steps[None]:
        self._was_cut = False
        app, names = self._contents.scope.app, self._contents.names
        records = [record_key(app, name) for name, per_tenant in names.items() if not per_tenant]
        yield from self._feed.follow([*self._contents.prefixes(), *records])
        self._contents.has_other_prefixes = False

    def _refresh(self) -> Steps[None]:
        """The time comes first. Otherwise it could hide a document whose date was renewed after the cut."""
        now_ms = yield from self._state.time.read_ms()
        changes = yield from self._feed.refresh()
        if changes:
            self._apply(changes)
        self._was_cut, self._is_behind = self._feed.is_current, not self._feed.is_current
        self._cut_ms = now_ms if self._was_cut else None

    def _apply(self, changes: Sequence[Change]) -> None:
        """Apply the names, then the index rows, and then the documents.

        The feed of all tenants has the keys of their future collections too. If one was created after the last cut,
        these changes and the later ones are all that it has. It needs no scan, which would need another cut. So a
        report ends while tenants keep being created.
        """
        contents = self._contents
        rows: dict[bytes, list[Change]] = {DOCUMENT: [], INDEXES: [], NOTES: []}
        for change in changes:
            if change.key.startswith(CATALOGUE) or tenants.in_catalogue(change.key):
                self._set_catalogue_row(change)
            elif (own := rows.get(kind_of(change.key))) is not None:
                own.append(change)
        notes = rows[NOTES] if self._was_cut and contents.scope.all_tenants else ()
        created = {collection_id_of(one.key) for one in notes if _creates_in_tenant(one)}
        for change in rows[INDEXES]:
            for named in contents.by_id.get(collection_id_of(change.key), ()):
                if change.stored is not None:
                    contents.set_indexes(named, as_bytes(change.stored), followed=created)
        for change in rows[DOCUMENT]:
            for named in contents.by_id.get(collection_id_of(change.key), ()):
                contents.set_document(named, change.key, None if change.stored is None else as_bytes(change.stored))

    def _set_catalogue_row(self, change: Change) -> None:
        contents, app = self._contents, self._contents.scope.app
        contents.set_row(change.key, None if change.stored is None else Row(change.version, as_bytes(change.stored)))
        for name, per_tenant in contents.names.items() if change.key.startswith(CATALOGUE) else ():
            if not per_tenant and change.key in (record_key(app, name), name_key(app, name)):
                self._unchecked[name] = None


def _creates_in_tenant(note: Change) -> bool:
    """Whether this row of notes is that of a tenant's new collection. A restore and a rename write no such note."""
    if note.stored is None or not tenants.data_prefix_of(note.key):
        return False
    return any(one["type"] == CREATE for one, _ in descriptions(as_bytes(note.stored)))


def _new_feed() -> Feed:
    return Feed(keep_s=KEEP_S, kinds=INDEXES + DOCUMENT + NOTES)
