"""The values of keys that are not strings: lists, hashes, sets, sorted sets and streams, each of paged lists."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, ClassVar, Final

from zkv.gateway.redis.data.large_strings import LargeString
from zkv.gateway.redis.data.paged_list import PagedList

Fetch = Callable[[int, int], list[Any]]  # number of the paged list, number of the page -> items


class Collection:
    """A value of several items. `keys`: for each of its paged lists, the sort key of an item, or None.

    `extra` is stored with the head row.
    """

    name: ClassVar[str]
    keys: ClassVar[Sequence[Callable[[Any], Any] | None]]

    def __init__(self, lists: Sequence[PagedList[Any]], extra: object = None) -> None:
        self.lists = lists
        self.extra = extra
        self.has_new_extra = False

    @property
    def is_changed(self) -> bool:
        """Whether the value differs from the stored one."""
        return self.has_new_extra or any(one.is_changed for one in self.lists)

    @property
    def is_empty(self) -> bool:
        """Whether the key does not exist any more. Only an empty stream exists."""
        return not self.lists[0].pages

    @property
    def size(self) -> int:
        """About the bytes of all pages."""
        return sum([page.size for one in self.lists for page in one.pages])

    def __len__(self) -> int:
        return len(self.lists[0])


class ListValue(Collection):
    """A list of elements."""

    name = "list"
    keys = (None,)

    @property
    def elements(self) -> PagedList[bytes]:
        """The elements in order."""
        return self.lists[0]


class HashValue(Collection):
    """Fields with values, in the order of the fields."""

    name = "hash"
    keys = (lambda item: item[0],)

    def get(self, field: bytes) -> bytes | None:
        """The value of a field, or None."""
        found = self.lists[0].get(field)
        return None if found is None else found[1]

    def put(self, field: bytes, value: bytes) -> bool:
        """Set a field. Returns whether it is new."""
        return self.lists[0].put((field, value)) is None

    def remove(self, field: bytes) -> bool:
        """Remove a field. Returns whether it was there."""
        return self.lists[0].remove(field) is not None

    def items(self) -> Iterator[tuple[bytes, bytes]]:
        """All fields with their values."""
        for item in self.lists[0]:
            yield item[0], item[1]


class SetValue(Collection):
    """Members in their order as bytes."""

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
    keys = (lambda item: (item[0], item[1]), lambda item: item[0])

    @property
    def by_score(self) -> PagedList[tuple[float, bytes]]:
        """(score, member) in the order of scores."""
        return self.lists[0]

    def score(self, member: bytes) -> float | None:
        """The score of a member, or None."""
        found = self.lists[1].get(member)
        return None if found is None else found[1]

    def put(self, member: bytes, score: float) -> bool:
        """Set the score of a member. Returns whether it is new."""
        old = self.lists[1].put((member, score))
        if old is not None:
            if old[1] == score:
                return False
            self.lists[0].remove((old[1], member))
        self.lists[0].put((score, member))
        return old is None

    def remove(self, member: bytes) -> bool:
        """Remove a member. Returns whether it was there."""
        old = self.lists[1].remove(member)
        if old is not None:
            self.lists[0].remove((old[1], member))
        return old is not None

    def rank(self, member: bytes) -> tuple[int, float] | None:
        """(rank from the lowest score, score) of a member, or None."""
        score = self.score(member)
        return None if score is None else (self.lists[0].find((score, member))[0], score)


class StreamValue(Collection):
    """Entries in the order of their ids, and the pending entries of consumer groups. `extra`: see `streams`."""

    name = "stream"
    keys = (lambda item: (item[0], item[1]), lambda item: (item[0], item[1], item[2]))

    @property
    def is_empty(self) -> bool:
        """A stream without entries keeps its last id and its groups."""
        return False


Value = bytes | LargeString | Collection
KINDS: Final[Sequence[type[Collection]]] = (ListValue, HashValue, SetValue, SortedSet, StreamValue)


def new(kind: type[Collection], items: Iterable[Any] = ()) -> Any:
    """Return a new collection with these items: members of a set, pairs of a hash or of a sorted set, elements."""
    value: Any = kind([PagedList([], 0, _no_page, key) for key in kind.keys])
    for item in items:
        if isinstance(value, ListValue):
            value.lists[0].insert(len(value), item)
        elif isinstance(value, SetValue):
            value.lists[0].put(item)
        else:
            value.put(*item)
    return value


def _no_page(number: int) -> list[Any]:
    raise AssertionError(f"a new collection has no stored page {number}")
