"""Follows the documents of one collection for `watch` of the Python client (rule 115).

It takes the events of `TimeOrder`, as a change stream does. But it has no event for a drop or a rename: a caller's list
is wrong after these, so it raises an error. Before the collection exists, it reads no changes. It keeps a cursor in the
shards that can get the collection, waits for the row of its name, and then reads the new id from that cursor on.
"""

from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, Final, Literal, NamedTuple

from zkv.core.access.rules import Right
from zkv.core.apps.tenants.tenant import Tenant
from zkv.core.client.changefeeds.changefeed import Change
from zkv.core.client.changefeeds.cursor import decode_cursor
from zkv.core.client.steps import TimeLimited
from zkv.core.client.transactions.change_waits import wait_for_any
from zkv.core.commit_times import EARLIEST
from zkv.core.formats import apps, tenants
from zkv.core.shard.atomic_batch import CheckVersion
from zkv.documents.store.catalogue.reads import read_row
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.change_streams.event_fields import content_after
from zkv.documents.store.change_streams.options import Scope
from zkv.documents.store.change_streams.resume_tokens import ResumeToken
from zkv.documents.store.change_streams.rights_after_rename import ProvenNames
from zkv.documents.store.change_streams.row_events import Event
from zkv.documents.store.change_streams.start import start_now, started_feed
from zkv.documents.store.change_streams.time_order import TimeOrder
from zkv.documents.store.change_streams.watch_tokens import Place, decrypted_place, place_of, read_token, write_token
from zkv.documents.store.changes.collection_event_notes import CREATE
from zkv.documents.store.changes.descriptions import DELETE, INSERT
from zkv.documents.store.changes.feed import position_at
from zkv.documents.store.changes.former_kinds import FORMER_KIND
from zkv.documents.store.layout.bson_codec import decode, encode
from zkv.documents.store.layout.collection import Collection, Namespace
from zkv.documents.store.layout.keys import TABLE, loss_key, name_key
from zkv.documents.store.layout.requests import Steps
from zkv.errors import HistoryGone, InvalidRequest, NoSuchTable, Timeout, Unavailable, ZkvError

Operation = Literal["insert", "update", "delete"]
_RENEW_MS: Final = 300_000  # of the cursor while the collection does not exist; the shards keep changes for a day
_MERGED_RANGES_MAX: Final = 64  # that a token can have beyond the present shards of its collection
_ADVICE: Final = "call `watch()` without a token, and then read the documents again"
_REPLACED: Final = "it was dropped, renamed or replaced"


@dataclass(frozen=True, slots=True)
class DocumentChange[T]:
    """An insert, update or deletion of the document with this `id`. A replacement is an update.

    `document` is its state right after the change, or None if it was deleted. `watch(after=token)` continues there.
    """

    operation: Operation
    id: Any
    document: T | None
    token: str


class Reading[T](NamedTuple):
    """How a handle converts BSON: `document` a whole document, and `id` one that can have only the `_id`.

    With `kinds`, it has only the documents that have one of these values in the field `tag`.
    """

    document: Callable[[bytes], T]
    id: Callable[[bytes], Any]
    tag: str = ""
    kinds: Sequence[Any] = ()


class _Found(NamedTuple):
    operation: Operation
    content: bytes
    token: str


class CollectionWatch[T]:
    """The changes of one collection. Run `begin` once. Then `take` each change, and `read` while there is none.

    Invariants:

    - The changes come in the order of their commits, and each comes once.
    - `_reached` is the place after the changes in `_ready`. After any error or interrupt, `read` begins there again.
    - `_reached` has a `loss` until the stream has passed the creation of the collection.
    """

    is_ended = False
    shows_notes = True

    def __init__(self, state: StoreState, namespace: Namespace, reading: Reading[T]) -> None:
        self._state = state
        self._namespace = namespace
        self._reading = reading
        self._ready: deque[_Found] = deque()
        self._taken = ""  # the token before `_ready`
        self._reached: Place
        self._site = b""  # what the id of a new collection begins with
        self._collection: Collection | None = None
        self._reader: TimeOrder | None = None
        self._has_begun_change = False
        self._renew_ms = 0
        self._absence: list[CheckVersion] = []  # these hold until the collection is created, or the tenant dropped
        self._opened = 0  # a time; no later commit can have renamed the collection unnoticed
        self._proven = ProvenNames()

    @property
    def token(self) -> str:
        """Where another watcher continues after the changes that `take` has returned."""
        return self._taken if self._ready else self._written(self._reached)

    @property
    def has_change(self) -> bool:
        """Whether `take` can be called."""
        return bool(self._ready)

    def take(self) -> DocumentChange[T]:
        """Return the next change. If its conversion raises an error, the change counts as returned."""
        operation, content, self._taken = self._ready.popleft()
        document = None if operation == DELETE else self._reading.document(content)
        return DocumentChange(operation, self._reading.id(content), document, self._taken)

    def begin(self, after: object) -> Steps["CollectionWatch[T]"]:
        """Begin after this token, or now if it is None. Raises InvalidWatchToken, HistoryGone and NoSuchTenant."""
        given = None if after is None else read_token(self._namespace, after)
        catalogue, database = self._state.catalogue, self._namespace.database
        catalogue.authority.require(Right.READ, self._namespace)
        self._site = (yield from catalogue.site_of(database)).prefix or apps.digits_of(database)
        present, collection = yield from self._present()
        if given is None:
            self._reached, self._collection = present, collection
            return self
        place = given if isinstance(given, Place) else collection and decrypted_place(given, collection.uuid)
        if place is None:
            raise self._gone(_REPLACED)
        if place.loss is not None and present.loss is None:
            present = place_of(self._token_at((yield from started_feed(self._state, self._site))[1]), 0)
        prefix = self._site if place.loss is not None or collection is None else collection.id
        if place.subject != present.subject:
            raise self._gone(_REPLACED)
        # Anyone can write a plain token, and find a border byte by byte from which ones `_can_precede` accepts.
        is_guess = place is given and not place.secret_borders <= present.secret_borders
        if is_guess or not _can_precede(place, present, prefix):
            raise self._gone("the token has positions that its shards do not have")
        self._reached = place if place.time < present.time else place._replace(time=present.time, passed=0)
        if place.loss is None:
            self._collection, self._opened = collection, present.time
        else:
            yield from self._look()
        return self

    def _written(self, place: Place) -> str:
        return write_token(self._namespace, place, b"" if self._collection is None else self._collection.uuid)

    def _present(self) -> Steps[tuple[Place, Collection | None]]:
        """Return the place after all acknowledged writes, and the collection that has the name there."""
        catalogue = self._state.catalogue
        collection = yield from catalogue.current(self._namespace)
        while True:
            if collection is None:
                place = yield from self._place_of_absence()
            else:
                token = yield from start_now(self._state, Scope(*self._namespace), collection.id)
                place = place_of(token._replace(time=token.time or EARLIEST))
            before, collection = collection, (yield from catalogue.current(self._namespace))
            if (before and before.id) == (collection and collection.id):
                return place, collection

    def _place_of_absence(self) -> Steps[Place]:
        """Return a place that is valid if the collection is absent afterwards. The shards keep changes from now on."""
        self._renew_ms = self._state.environment().now_ms + _RENEW_MS
        _, cursor = yield from started_feed(self._state, self._site)
        return place_of(self._token_at(cursor), (yield from self._loss()))

    def _token_at(self, cursor: str) -> ResumeToken:
        return ResumeToken(cursor, self._site, "", time=EARLIEST)

    def _loss(self) -> Steps[int]:
        row = yield from read_row(loss_key(*self._namespace))
        return 0 if row is None else row.version

    def read(self, wait_s: float) -> Steps[None]:
        """Read some changes, and wait up to `wait_s` if there are none. It can also end earlier without any.

        Raises HistoryGone and NoSuchTenant. The changes before an error come first, and the next call meets it again.
        """
        self._taken = self.token
        try:
            yield from self._read(wait_s)
            return
        except ZkvError as error:
            failure = error
        if self._ready:
            return
        if not isinstance(failure, HistoryGone | NoSuchTable):
            raise failure
        yield from self._require_tenant()
        if failure.advice == _ADVICE:
            raise failure
        raise self._gone(failure.what) from failure

    def _read(self, wait_s: float) -> Steps[None]:
        if self._collection is None:
            yield from self._await_name(wait_s)
            return
        place, prefix = self._reached, self._collection.id
        reader, self._reader = self._reader, None
        if reader is None:
            cursor = place.cursor(prefix if place.loss is None else self._site)
            reader = TimeOrder(self, ResumeToken(cursor, prefix, "", time=place.time, passed=place.passed))
            self._has_begun_change = False
        token = yield from reader.read(wait_s)
        if reader.lacks_times:
            raise self._gone("a change has no commit time")
        if token is not None and self._reached.loss is None:
            self._reached = place_of(token)
        elif token is not None and self._has_begun_change:  # a restore has written the collection
            raise self._gone(_REPLACED)
        self._reader = reader

    def _await_name(self, wait_s: float) -> Steps[None]:
        is_due = self._state.environment().now_ms >= self._renew_ms
        if is_due or not self._absence or (yield from self._may_have_changed(wait_s)):
            renewed = (yield from self._place_of_absence()) if is_due else self._reached
            yield from self._look()
            if self._collection is None:
                self._reached = renewed

    def _may_have_changed(self, wait_s: float) -> Steps[bool]:
        """Wait for the name. A shard that does not answer within this wait has the client's time-out for `_look`."""
        try:
            return bool((yield TimeLimited(wait_for_any(TABLE, *self._absence), wait_s)))
        except Timeout, Unavailable:
            return True

    def _look(self) -> Steps[None]:
        """Read whether the collection exists by now. Raises HistoryGone if one has come and gone."""
        checks = yield from self._require_tenant()
        found = yield from self._state.catalogue.current(self._namespace)
        loss = yield from self._loss()
        if loss not in (0, self._reached.loss) or (found is not None and not found.id.startswith(self._site)):
            raise self._gone(_REPLACED)
        self._collection = found
        self._absence = [CheckVersion(name_key(*self._namespace), 0), CheckVersion(loss_key(*self._namespace), loss)]
        self._absence += checks

    def _require_tenant(self) -> Steps[Sequence[CheckVersion]]:
        """Raise NoSuchTenant if the tenant was dropped or restored. Returns the conditions that hold until then."""
        site = yield from self._state.catalogue.site_of(self._namespace.database)
        if (named := tenants.tenant_of(self._namespace.database)) is not None and site.prefix != self._site:
            raise Tenant(*named).missing(is_replaced=True)
        return site.checks

    def _gone(self, reason: str) -> HistoryGone:
        what = f"the changes of the collection {self._namespace.collection} cannot be continued: {reason}"
        return HistoryGone(what, advice=_ADVICE, effect="none")

    # What `TimeOrder` calls -------------------------------------------------------------------------------------------

    def begin_batch(self) -> None:
        """Note that further changes have arrived."""

    def begin_change(self, change: Change) -> None:
        """Note that the reader has reached this change."""
        self._has_begun_change = True

    def is_foreign(self, change: Change) -> Steps[bool]:
        """Return False, because the watcher reads only the rows of its collection."""
        return False
        yield  # a generator, as all steps are

    def offer(self, event: Event, change: Change, token: Callable[[], ResumeToken]) -> Steps[None]:
        """Queue the change of a document. Raises HistoryGone at an event that replaces all documents."""
        if self._reached.loss is not None:
            if event.type != CREATE or Namespace(**event.record["ns"]) != self._namespace:
                raise self._gone(_REPLACED)
            self._reached = place_of(token())
        elif event.key:
            yield from self._add(event, change, token)
        elif not event.is_note:
            raise self._gone(_REPLACED)

    def _add(self, event: Event, change: Change, token: Callable[[], ResumeToken]) -> Steps[None]:
        # A token can begin before a rename, and skip its event.
        if change.time < self._opened and (yield from self._proven.at(change, self._collection)) != self._namespace:
            raise self._gone(_REPLACED)
        is_deleted = event.type == DELETE
        content = encode({"_id": event.record["_id"]}) if is_deleted else (yield from content_after(event, change))
        if content is None:
            raise self._gone("a document above 960 KiB has changed again, and its earlier content is not kept")
        was_own, is_own = event.type != INSERT, not is_deleted
        if kinds := self._reading.kinds:
            is_own = is_own and decode(content).get(self._reading.tag) in kinds
            if FORMER_KIND in event.record:
                was_own = event.record[FORMER_KIND] in kinds
            elif not is_deleted:
                was_own = was_own and is_own
        if was_own or is_own:
            operation: Operation = "update" if was_own and is_own else "delete" if was_own else "insert"
            place = place_of(token())
            self._ready.append(_Found(operation, content, self._written(place)))
            self._reached = place


def _can_precede(place: Place, present: Place, prefix: bytes) -> bool:
    """Whether a watcher can have been at this place. Any other one could make it send many requests."""
    if place.table != present.table or len(place.ranges) > len(present.ranges) + _MERGED_RANGES_MAX:
        return False
    try:
        earlier, now = decode_cursor(place.cursor(prefix))[1], decode_cursor(present.cursor(prefix))[1]
    except InvalidRequest:  # a border is longer than a key
        return False
    return all(position_at(earlier, one.start) <= position_at(now, one.start) for one in (*earlier, *now))
