"""Turns rows into events when the rows of a commit do not arrive together, and some of them arrive again."""

from zkv.documents.store.change_streams.row_events import Event, RowEvents
from zkv.documents.store.changes.descriptions import DROP, DROP_DATABASE
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.keys import DESCRIPTION, INDEXES, SLASH, collection_id_of


class UnorderedEvents(RowEvents):
    """As `RowEvents`, but it makes no event that the stream has returned.

    `unreturned` has an item for each collection or database whose drop has not made its event yet: the key of a row of
    that drop which is new to the stream.
    """

    def __init__(self) -> None:
        super().__init__()
        self.unreturned: dict[bytes | str, bytes] = {}
        self._is_new = True  # the present row

    @property
    def is_settled(self) -> bool:
        """Whether no event is half read, so that a stream could begin at the next row."""
        return not (self._described or self._noted or self._dropped or self._databases or self._moved)

    def beside(self) -> "UnorderedEvents":
        """Create a second reader of the same rows, for a detour.

        Both share `unreturned`, so only the reader that first has all rows of a drop makes its event.
        """
        other = UnorderedEvents()
        other.unreturned = self.unreturned
        return other

    def half_read(self) -> set[bytes]:
        """The ids of the collections with an event that lacks rows."""
        return {collection_id_of(key) for key in (*self._described, *self._noted, *self._dropped)}

    def forget(self, collection: bytes) -> None:
        """Give up the half-read events of a collection."""
        self._described = {key: some for key, some in self._described.items() if not key.startswith(collection)}
        self._noted.pop(collection, None)
        self._dropped.pop(collection, None)
        self.unreturned.pop(collection, None)

    def add(self, key: bytes, value: bytes | None, *, is_new: bool = True) -> list[Event]:
        """Take a changed row, and return the events that it completes.

        If `is_new` is False, the stream has passed the row before, so it makes no event. The exception is a drop. Its
        rows are in several shards, which a resumed stream reads in another order, so it is new if any of its rows is.
        """
        self._is_new = is_new
        events = super().add(key, value)
        return [event for event in events if is_new or (event.type in (DROP, DROP_DATABASE) and not event.is_note)]

    def _database_dropped(self, key_group: bytes, description: Document) -> list[Event]:
        events = super()._database_dropped(key_group, description)
        return self._if_new(repr(description), key_group + SLASH + DESCRIPTION, events)

    def _bucket_dropped(self, key_group: bytes) -> list[Event]:
        collection = collection_id_of(key_group)
        if collection in self._moved:
            return super()._bucket_dropped(key_group)
        return self._if_new(collection, key_group + SLASH + INDEXES, super()._bucket_dropped(key_group))

    def _if_new(self, dropped: bytes | str, key: bytes, events: list[Event]) -> list[Event]:
        if self._is_new:
            self.unreturned[dropped] = key
        if not events or self.unreturned.pop(dropped, None) is None:
            return []
        return events
