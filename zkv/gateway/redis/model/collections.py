"""The values of keys that are not strings: lists, hashes, sets, sorted sets and streams.

Each consists of one to four paged lists. A paged list is an ordered list of items in a tree of pages.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from copy import deepcopy
from operator import itemgetter
from typing import Any, ClassVar, Final, cast

from zkv.gateway.redis.model.hash_field_ttls import NO_TIMES, FieldTimes, earliest
from zkv.gateway.redis.model.large_strings import LargeString, String
from zkv.gateway.redis.model.missing_rows import UnrecordedExpiry, together
from zkv.gateway.redis.model.row_addresses import PagesOfKey
from zkv.gateway.redis.model.tree_writes import PagedList

Field = tuple[Any, ...]  # an item of a hash


def whole_item(item: object) -> object:
    """Return the item as its own sort key. It orders a paged list that is added later: the expiry times of a hash."""
    return item


class Collection:
    """A value that consists of items, which are kept in the paged lists of `lists`.

    Each subclass declares in `keys` the sort key of each of its lists; with None, the commands choose the position of
    each item. `extra` is further state, which is stored in the metadata row. A command that changes it sets
    `has_new_extra`. `origin` names the stored pages from which the value was read, and is None for a new value.
    """

    name: ClassVar[str]
    keys: ClassVar[Sequence[Callable[[Any], Any] | None]]

    def __init__(self, lists: Sequence[PagedList[Any]], extra: object = None) -> None:
        self.lists = lists
        self.extra = extra
        self.has_new_extra = False
        self.origin: PagesOfKey | None = None

    @property
    def is_changed(self) -> bool:
        """Whether a command has edited the items or `extra`, even if a later edit has undone that."""
        return self.has_new_extra or any(one.is_changed for one in self.lists)

    @property
    def is_empty(self) -> bool:
        """Whether the value has no items left, so that its key ceases to exist. Streams override this."""
        return not self.lists[0]

    @property
    def size(self) -> int:
        """The approximate size in bytes of all items, including those of pages that are not loaded."""
        return sum([one.root.size for one in self.lists])

    @property
    def unloaded_bytes(self) -> int:
        """The bytes of the large elements, whose content is not in memory, in the first list's leaves in memory."""
        return sum([leaf.unloaded_bytes for leaf in self.lists[0].leaves.values()])

    @property
    def has_stored_pages(self) -> bool:
        """Whether there are rows besides the metadata row."""
        return any(one.stored_pages() for one in self.lists)

    def __len__(self) -> int:
        return len(self.lists[0])

    def paged_list(self, part: int) -> PagedList[Any]:
        """Return the paged list with this index. The index after the last list adds an empty list."""
        if part == len(self.lists):
            self.lists = [*self.lists, PagedList(whole_item)]
        return self.lists[part]

    @property
    def scanned(self) -> PagedList[Any]:
        """The paged list that is ordered by member, which HSCAN, SSCAN and ZSCAN go through."""
        return self.lists[-1]

    def scanned_whole(self) -> list[Any]:
        """Return all items of `scanned`, in the order in which Redis scans a small value."""
        return [*self.scanned]

    def live(self, items: Iterable[Any]) -> list[Any]:
        """Return the given items of `scanned` without those that have expired."""
        return [*items]

    def copy(self) -> "Collection":
        """Read all items into a new collection that shares no page with this one. Can raise Missing."""
        result: Collection = new(type(self))
        for part, items in enumerate(together(lambda one: [*one], self.lists)):
            result.paged_list(part).extend(items)
        result.extra, result.has_new_extra = deepcopy(self.extra), True
        return result


class ListValue(Collection):
    """A list of elements."""

    name = "list"
    keys = (None,)

    @property
    def elements(self) -> PagedList[String]:
        """The elements in order."""
        return self.lists[0]


class HashValue(Collection):
    """A hash. Its items are (field, value) or (field, value, expiry time), in the order of the fields.

    Once a field has got a TTL, a second list has the items (expiry time, field), and `extra` stores the `times`. A
    field counts as expired only when the metadata row says so (rule 72). Using a field whose time has passed before
    that raises UnrecordedExpiry.

    `now_ms` is the time of the execution; with 0, no further field expires. `to_delete` is the number of expired fields
    that the next write deletes at least.
    """

    name = "hash"
    keys = (itemgetter(0),)
    times = NO_TIMES
    now_ms = 0
    to_delete = 1
    header_ms = 0  # after `expire`: when the key ceases to exist; 0: never

    @property
    def scanned(self) -> PagedList[Any]:
        """The paged list of the fields, which HSCAN goes through."""
        return self.lists[0]

    @property
    def is_empty(self) -> bool:
        """Whether no field is left, or a change has left only fields that have expired. Can raise Missing."""
        if len(self.lists) == 1 or not self.lists[0]:
            return not self.lists[0]
        return self.is_changed and 0 < self._last_ms() <= max(self.now_ms, self.times.expired_ms)

    def _last_ms(self) -> int:
        """Return the time at which the last field expires, or 0 if some field has no TTL."""
        fields, expiries = self.lists
        return expiries[len(fields) - 1][0] if len(expiries) == len(fields) else 0

    def __len__(self) -> int:
        self._require_recorded()
        return len(self.lists[0]) - self.times.expired

    def _require_recorded(self) -> None:
        if self.times.is_due(self.now_ms):
            raise UnrecordedExpiry(())

    def is_live(self, item: Field) -> bool:
        """Whether a field has not expired. Raises UnrecordedExpiry if it has, but `times` does not record that yet."""
        if len(item) == 2:
            return True
        if self.times.expired_ms < item[2] <= self.now_ms:
            raise UnrecordedExpiry(())
        return bool(item[2] > self.times.expired_ms)

    def live(self, items: Iterable[Any]) -> list[Any]:
        """Return the given fields without those that have expired. Can raise UnrecordedExpiry."""
        return [*items] if len(self.lists) == 1 else [*filter(self.is_live, items)]

    def get(self, field: bytes) -> String | None:
        """Return the value of a field, or None if the field does not exist or has expired."""
        found = self.lists[0].get(field)
        return found[1] if found is not None and (len(found) == 2 or self.is_live(found)) else None

    def expires_ms(self, field: bytes) -> int:
        """The expiry time of a field; 0: it has none, or does not exist."""
        found = self.lists[0].get(field) if len(self.lists) > 1 else None
        return found[2] if found is not None and len(found) > 2 and self.is_live(found) else 0

    def put(self, field: bytes, value: String, expires_ms: int = 0) -> bool:
        """Set a field and its expiry time, which is 0 for none, or else must be after `times.expired_ms`.

        Returns whether the field is new. A field that had expired counts as new.
        """
        old = self.lists[0].put((field, value, expires_ms) if expires_ms else (field, value))
        is_new = old is None or (len(old) > 2 and not self._forget_expiry(old))
        if expires_ms:
            self.paged_list(1).put((expires_ms, field))
        return is_new

    def update(self, field: bytes, value: String) -> bool:
        """Set the value of a field, which keeps its expiry time. Returns whether the field is new."""
        if expires_ms := self.expires_ms(field):
            return self.lists[0].put((field, value, expires_ms)) is None
        return self.put(field, value)

    def remove(self, field: bytes) -> bool:
        """Remove a field, also an expired one. Returns whether it existed and had not expired."""
        old = self.lists[0].remove(field)
        return old is not None and (len(old) == 2 or self._forget_expiry(old))

    def _forget_expiry(self, old: Field) -> bool:
        """Drop the expiry time of a field that was removed or replaced. Returns whether the field had not expired."""
        is_live = self.is_live(old)
        self.lists[1].remove((old[2], old[0]))
        if not is_live:
            self.times = self.times._replace(expired=self.times.expired - 1)
        return is_live

    def items(self) -> Iterator[tuple[bytes, String]]:
        """Yield (field, value) for each field that has not expired, in the order of the fields."""
        self._require_recorded()
        for item in self.lists[0] if len(self.lists) == 1 else filter(self.is_live, self.lists[0]):
            yield item[0], item[1]

    def copy(self) -> "Collection":
        """Return a copy with the same fields and TTLs that shares no page with this hash. Can raise Missing."""
        self._require_recorded()
        result = cast(HashValue, super().copy())
        result.times = self.times
        return result

    def count_expired(self) -> None:
        """Update `times` with the fields that have expired by `now_ms`. That alone causes no write."""
        if self.times.is_due(self.now_ms):
            expiries = self.lists[1]
            expired = expiries.find((self.now_ms + 1, b""))[0]
            self.times = FieldTimes(self.times.key_ms, expired, expiries[expired - 1][0], self._time_at(expired))

    def _time_at(self, index: int) -> int:
        return self.lists[1][index][0] if index < len(self.lists[1]) else 0

    def expire(self, key_ms: int) -> None:
        """Prepare the write of a hash with TTLs: record which fields have expired, and delete some of them.

        It deletes `to_delete` fields and one more for each change of a TTL, so that expired fields cannot pile up in a
        busy hash. A hash that fits into its metadata row loses all of them. `key_ms` is the expiry time of the key
        itself. It also sets `extra` and `header_ms`.
        """
        self.count_expired()
        (fields, expiries), (_, expired, expired_ms, _) = self.lists, self.times
        count = expired if fields.is_inline else min(expired, self.to_delete + expiries.edits)
        together(fields.remove, [field for _, field in expiries.slice(0, count)])
        expiries.delete(0, count)
        expired -= count
        self.times = FieldTimes(key_ms, expired, expired and expired_ms, self._time_at(expired))
        self.extra, self.header_ms = self.times.encode(), earliest(key_ms, self._last_ms())


class SetValue(Collection):
    """A set. Its items are the members, in the order of their bytes."""

    name = "set"
    keys = (lambda item: item,)

    def __contains__(self, member: bytes) -> bool:
        return self.lists[0].get(member) is not None

    def __iter__(self) -> Iterator[bytes]:
        return iter(self.lists[0])

    def add(self, member: bytes) -> bool:
        """Add a member. Returns whether it is new."""
        return self.lists[0].put(member) is None

    def remove(self, member: bytes) -> bool:
        """Remove a member. Returns whether it was there."""
        return self.lists[0].remove(member) is not None


class SortedSet(Collection):
    """Members with scores. The first paged list is in the order of scores, the second finds the score of a member."""

    name = "zset"
    keys = (lambda item: item, itemgetter(0))

    @property
    def by_score(self) -> PagedList[tuple[float, bytes]]:
        """The paged list of (score, member), in the order of scores."""
        return self.lists[0]

    def scanned_whole(self) -> list[Any]:
        """Return all (member, score) pairs in the order of scores, as Redis scans a small sorted set."""
        return [(member, score) for score, member in self.lists[0]]

    def score(self, member: bytes) -> float | None:
        """The score of a member, or None."""
        found = self.lists[1].get(member)
        return None if found is None else found[1]

    def put(self, member: bytes, score: float) -> bool:
        """Set the score of a member. Returns whether it is new."""
        old = self.lists[1].put((member, score))
        if old is None:
            self.lists[0].put((score, member))
        elif old[1] != score:
            together(self.lists[0].get, ((old[1], member), (score, member)))
            self.lists[0].remove((old[1], member))
            self.lists[0].put((score, member))
        return old is None

    def remove(self, member: bytes) -> bool:
        """Remove a member. Returns whether it was there."""
        old = self.lists[1].remove(member)
        if old is not None:
            self.lists[0].remove((old[1], member))
        return old is not None

    def remove_range(self, start: int, stop: int) -> list[tuple[float, bytes]]:
        """Remove and return the (score, member) pairs of the ranks [start, stop)."""
        items = self.lists[0].slice(start, stop)
        together(self.lists[1].remove, [member for _, member in items])
        self.lists[0].delete(start, stop)
        return items

    def rank(self, member: bytes) -> tuple[int, float] | None:
        """Return the rank of a member, counted from the lowest score, and its score; or None."""
        score = self.score(member)
        return None if score is None else (self.lists[0].find((score, member))[0], score)


class StreamValue(Collection):
    """A stream. Its first list has the entries by id, and `pending_entries` explains the next two.

    `extra` has the last id and the consumer groups; see `commands.streams.state_of`. For the fourth list, see
    `stream_consumers`.
    """

    name = "stream"
    keys = (itemgetter(0, 1), itemgetter(0, 1, 2), whole_item, itemgetter(0, 1))

    @property
    def is_empty(self) -> bool:
        """Always False: a stream without entries keeps its last id and its consumer groups."""
        return False


Value = bytes | LargeString | Collection
KINDS: Final[Sequence[type[Collection]]] = (ListValue, HashValue, SetValue, SortedSet, StreamValue)


def new(kind: type[Collection], items: Iterable[Any] = ()) -> Any:
    """Return a new collection with these items: members of a set, pairs of a hash or of a sorted set, elements."""
    value: Any = kind([PagedList(key) for key in kind.keys])
    for item in items:
        if isinstance(value, ListValue):
            value.lists[0].insert(len(value), item)
        elif isinstance(value, SetValue):
            value.lists[0].put(item)
        else:
            value.put(*item)
    return value
