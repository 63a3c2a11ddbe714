"""Copies the documents of a MongoDB server, and follows its change stream.

The import uses an event only to learn which document has changed, and then reads that document from the source. Each
read shows at least the events received before it, and is written before the next read. So any step can be repeated, and
a later event repairs an outdated copy. Documents that were read at different times can collide in a unique index. The
refused document is then read again later.
"""

from collections.abc import Iterable, Sequence
from contextlib import suppress
from itertools import islice
from typing import Final

from zkv.documents.store.layout.bson_codec import Document, decode, encode
from zkv.documents.store.layout.exact_bson import only_id
from zkv.errors import HistoryGone, NotPossible
from zkv.moving.mongo.comparison import compare
from zkv.moving.mongo.copies import Copies, Copy
from zkv.moving.mongo.source import VIEW, Changed, CollectionGone, Definition, Id, Source
from zkv.moving.mongo.target import Target, described
from zkv.moving.mongo.unsupported_features import Support
from zkv.moving.move import LISTED_MAX, Run
from zkv.moving.saved_state import SavedState

REFUSED_MAX = 1_000  # documents of a collection that wait for another attempt
_PROGRESS: Final = b"head"
_PAGES_PER_POLL: Final = 10  # the stream is also read while copying, so the oplog need not hold all of that time
_NO_STREAM: Final = "the source cannot be followed: that needs a replica set or sharded cluster of MongoDB 6.0"


class MongoMove:
    """Imports one MongoDB source, in the steps that the protocol `Move` defines.

    The position in the change stream is taken before the first document is copied, and is stored only after the changes
    up to it are written. So a run that continues after a kill misses no change.

    Fields:

    - `_position`: where the change stream continues, or None if the source has no stream.
    - `_continues`: this run continues a stored import. `_was_finished`: that import had finished.
    - `_copies`: the imported collections, with their progress.
    """

    def __init__(self, source: Source, target: Target, state: SavedState, run: Run) -> None:
        self._source = source
        self._target = target
        self._state = state
        self._run = run
        self._support = Support(target, state.name if run.options.writes else f"{state.name}.reader")
        rows = state.load()
        progress = decode(rows[_PROGRESS]) if _PROGRESS in rows else {}
        self._position: Document | None = progress.get("position")
        self._was_finished = bool(progress.get("is_finished"))
        self._continues = bool(progress)
        self._copies = Copies(target, state, rows, run)
        self._pages = 0  # since the stream was drained
        self._is_outdated = True  # whether the definitions must be read again
        run.report.unit = "documents"

    def check(self) -> None:
        """Decide whether a stored import continues, and report what is unsupported or would be replaced.

        Raises NotPossible if the options do not allow the import, as when `--follow` lacks a change stream.
        """
        run, present = self._run, self._source.present_position()
        if self._continues:
            self._continues = self._can_continue()
        if not self._continues:
            self._position = present
        if run.options.follows and self._position is None:
            what = _NO_STREAM if present is None else "the import began without a change stream"
            raise NotPossible(what, advice="stop the writes, and import without --follow")
        run.report.notes = self._source.notes()
        if self._position is None:
            run.report.notes.append(f"{_NO_STREAM}; writes during the import can be missed")
        for note in run.report.notes:
            run.display.say(f"note: {note}")
        wanted = self._wanted()
        self._copies.locate()
        run.report.total = sum(self._source.count(one) for one in wanted if one.kind != VIEW)
        run.display.say(f"the source has {len(wanted):,} collections and views, about {run.report.total:,} documents")
        earlier = [] if self._continues else [copy.namespace for copy in self._copies.by_key.values()]
        run.add_existing(list(map(str, earlier + self._copies.foreign(wanted))))

    def begin(self) -> None:
        """Make the unfinished writes of an earlier run fail, and drop the copies in zkv that cannot be continued.

        If this run continues the import, those are the partly copied capped collections. Otherwise they are all copies.
        """
        self._copies.forget_lost()
        self._copies.take_over()
        if self._continues:
            self._run.display.say("continuing the earlier import")
        else:
            self._state.save(_PROGRESS, None)
        for copy in list(self._copies.by_key.values()):
            if not self._continues or (copy.applied.is_capped and not copy.is_copied):
                self._copies.drop(copy)
        self._save(is_finished=False)

    def set_goal(self) -> None:
        """Make the source's present moment the goal that `advance` must reach."""
        self._source.set_goal()

    def advance(self) -> bool:
        """Copy one page, or apply one batch of changes. Return whether all is copied and the goal is reached.

        If the definitions in zkv are outdated, this first changes them to match the source. A capped collection is
        copied whole, in one call.
        """
        try:
            if self._is_outdated:
                self._follow_definitions()
            copy = self._uncopied()
            self._run.report.stage = "copying" if copy is not None else "following"
            if copy is not None and (self._position is None or self._pages < _PAGES_PER_POLL):
                self._pages += 1
                self._copy_some(copy)
                return False
            return self._apply_changes() and self._uncopied() is None
        except CollectionGone:
            self._is_outdated = True
            return False
        finally:
            self._run.report.copied = sum(copy.copied for copy in self._copies.by_key.values())

    def settle(self) -> bool:
        """Try the refused documents and blocked indexes again, and list those that still fail in the report.

        Returns whether the import is now complete.
        """
        self._is_outdated = True
        with suppress(CollectionGone):
            for copy in self._copies.by_key.values():
                self._retry(copy)
                copy.blocked.clear()
            self._follow_definitions()
        refused = self._run.report.refused = []
        for copy in self._copies.by_key.values():
            refused += [f"{copy.namespace}, index {name}: {reason}" for name, reason in copy.blocked.items()]
            refused += [f"{described(copy.namespace, one)}: {reason}" for one, reason in copy.refused.items()]
        del refused[LISTED_MAX:]
        return not refused and not self._is_outdated and self._uncopied() is None

    def finish(self) -> None:
        """Store that the import has finished, with the position from which a later `--follow` continues."""
        self._save(is_finished=True)

    def verify(self) -> None:
        """Compare the source with zkv, and report the differences."""
        self._source.set_goal()
        wanted = self._wanted() if self._run.options.skips_unsupported else self._source.definitions()
        compare(self._source, self._target, wanted, self._run)

    def _can_continue(self) -> bool:
        """Whether the stored import continues. False means that `--replace` starts it again from the beginning.

        Without `--replace`, this raises HistoryGone if the source has dropped the changes since the stored position,
        and NotPossible if the import has finished and this run cannot follow it.
        """
        options = self._run.options
        if self._was_finished and not options.replaces and not (options.follows and self._position is not None):
            advice = "--verify compares, --follow applies the changes since then, --replace imports everything again"
            raise NotPossible("this source is already imported", advice=advice)
        if self._was_finished and options.replaces:
            return False
        try:
            if self._position is not None:
                self._source.changes(self._position)
        except HistoryGone:
            if not options.replaces:
                raise
            return False
        return True

    def _save(self, *, is_finished: bool) -> None:
        self._state.save(_PROGRESS, encode({"position": self._position, "is_finished": is_finished}))

    def _wanted(self) -> list[Definition]:
        wanted, findings = self._support.divide(self._source.definitions())
        self._run.add_unsupported(findings)
        return wanted

    def _follow_definitions(self) -> None:
        self._copies.follow(self._wanted())
        self._is_outdated = False

    def _uncopied(self) -> Copy | None:
        return next((copy for copy in self._copies.by_key.values() if not copy.is_copied), None)

    def _copy_some(self, copy: Copy) -> None:
        """Copy the next page of a collection's documents to zkv, and store the progress.

        A capped collection is copied whole, because only a single cursor gives its insertion order.
        """
        if copy.applied.is_capped:
            copy.copied = 0
            for page in self._source.pages(copy.applied):
                self._add(copy, page)
                self._run.display.progress()
            copy.is_copied = True
        elif page := self._source.page(copy.applied, copy.last):
            self._add(copy, page)
            copy.last = only_id(page[-1])
        else:
            copy.is_copied = True
        self._limit_refused(copy)
        self._copies.save(copy)

    def _add(self, copy: Copy, page: Sequence[bytes]) -> None:
        if refused := self._target.insert(copy.namespace, page):  # mostly because they are there already
            copy.refused |= self._target.put(copy.namespace, [one for one in page if only_id(one) in refused])
        copy.copied += len(page)

    def _apply_changes(self) -> bool:
        """Apply the next batch of the change stream to zkv, and store the position after it.

        Returns whether the goal is reached, which is always true for a source without a stream.
        """
        if self._position is None:
            return True
        changes = self._source.changes(self._position)
        if changes.changes_catalogue:
            self._follow_definitions()
        changed: dict[bytes, list[Changed]] = {}
        for event in changes.documents:
            changed.setdefault(event.key, []).append(event)
        for key, events in changed.items():
            if (copy := self._copies.by_key.get(key)) is not None:
                self._apply_events(copy, events)
                self._limit_refused(copy)
        self._run.report.changes += len(changes.documents)
        if changes.position != self._position:
            self._position = changes.position
            self._save(is_finished=False)
        self._pages = 0 if changes.has_reached_goal else _PAGES_PER_POLL - 1
        if self._uncopied() is not None and changes.has_reached_goal:
            self._source.set_goal()
        return changes.has_reached_goal

    def _apply_events(self, copy: Copy, events: Sequence[Changed]) -> None:
        """Copy the present state of the documents that the events name.

        A capped collection must keep the order of inserts. So inserted documents are deleted first, and written again
        in the order of their last inserts. The events of a capped collection that is not yet copied are ignored.
        """
        ids = list(dict.fromkeys(event.identity for event in events))
        if not copy.applied.is_capped:
            self._refresh(copy, ids, self._source.pages(copy.applied, ids))
        elif copy.is_copied:
            inserted = dict.fromkeys(event.identity for event in reversed(events) if event.is_insert)
            self._delete(copy, inserted)
            self._refresh_in_order(copy, [*(one for one in ids if one not in inserted), *reversed(inserted)])

    def _refresh_in_order(self, copy: Copy, ids: Sequence[Id]) -> None:
        """Copy these documents in the order of `ids`.

        The source returns them in any order, so the list is halved until each part fits one page and can be sorted.
        """
        pages = list(islice(self._source.pages(copy.applied, ids), 2))
        if len(pages) > 1:
            self._refresh_in_order(copy, ids[: len(ids) // 2])
            self._refresh_in_order(copy, ids[len(ids) // 2 :])
        else:
            self._delete(copy, set(ids) - {only_id(one) for page in pages for one in page})  # before the inserts
            self._refresh(copy, ids, pages)

    def _delete(self, copy: Copy, ids: Iterable[Id]) -> None:
        self._target.delete(copy.namespace, list(self._target.digests(copy.namespace, sorted(ids))))

    def _refresh(self, copy: Copy, ids: Sequence[Id], pages: Iterable[list[bytes]]) -> None:
        """Write the documents in `pages` to zkv, and delete those of `ids` that the pages lack."""
        places = {identity: place for place, identity in enumerate(ids)}
        refused = {identity: reason for identity, reason in copy.refused.items() if identity not in places}
        found: set[Id] = set()
        for page in pages:
            found.update(map(only_id, page))
            refused |= self._target.put(copy.namespace, sorted(page, key=lambda one: places.get(only_id(one), 0)))
        if absent := [identity for identity in ids if identity not in found]:
            stored = self._target.digests(copy.namespace, absent)
            self._target.delete(copy.namespace, [identity for identity in stored if identity not in found])
        if refused != copy.refused:
            copy.refused = refused
            self._copies.save(copy)

    def _retry(self, copy: Copy) -> None:
        if ids := list(copy.refused):
            self._refresh(copy, ids, self._source.pages(copy.applied, ids))

    def _limit_refused(self, copy: Copy) -> None:
        """If more than REFUSED_MAX documents of a copy are refused, drop its unique indexes for now and retry them.

        Raises NotPossible if so many are still refused.
        """
        if len(copy.refused) > REFUSED_MAX:
            self._copies.suspend_unique_indexes(copy)
            self._retry(copy)
        if len(copy.refused) > REFUSED_MAX:
            identity, reason = next(iter(copy.refused.items()))
            what = f"zkv refuses more than {REFUSED_MAX:,} documents, such as {described(copy.namespace, identity)}"
            raise NotPossible(f"{what}: {reason}", advice="change them in the source, and run the command again")
