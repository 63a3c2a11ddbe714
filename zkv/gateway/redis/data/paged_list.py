"""An ordered list of items in pages, so that a change writes one page and not the whole collection.

The directory of the pages is part of the key's head row. A page that is not in memory is loaded by `fetch`, which can
raise to ask for the row. A list with a single small page is stored in the head row as a whole.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Iterator, Sequence
from operator import attrgetter
from typing import Any, Final, Generic, TypeVar

from zkv.documents.meter import tick
from zkv.gateway.redis import limits

T = TypeVar("T")
_COUNT: Final = attrgetter("count")
_FIRST: Final = attrgetter("first")


class OutdatedPage(Exception):
    """A page does not fit the directory, because one of them is from a cache. The execution must be repeated."""


class Page(Generic[T]):
    """Some neighbouring items. `items` None: not in memory. `first` is the key of the first one in a sorted list."""

    __slots__ = ("count", "first", "is_changed", "is_stored", "items", "number", "size")

    def __init__(self, number: int, items: list[T] | None, count: int, size: int, first: object = None) -> None:
        self.number = number
        self.items = items
        self.count = count
        self.size = size
        self.first = first
        self.is_changed = False
        self.is_stored = items is None


class PagedList(Generic[T]):
    """A list of items. `key`: the items are sorted by this key, and each key occurs once."""

    def __init__(
        self, pages: list[Page[T]], next_number: int, fetch: Callable[[int], list[T]], key: Callable[[T], Any] | None
    ) -> None:
        self.pages = pages
        self.next_number = next_number
        self.removed: list[int] = []  # numbers of stored pages that are no longer part of the list
        self.is_changed = False
        self.fetch = fetch
        self._key = key
        self._length = sum([page.count for page in pages])
        self._place = 0, 0  # the position of the page that was used last, and the index of its first item

    def begin_with(self, items: list[T]) -> None:
        """Give an empty list the items of its head row."""
        page = self.new_page(items)
        page.is_changed = False
        self.pages.append(page)
        self._length = page.count

    def __len__(self) -> int:
        return self._length

    def __iter__(self) -> Iterator[T]:
        for page in self.pages:
            yield from self.items(page)

    def __getitem__(self, index: int) -> T:
        at, offset = self._locate(index)
        return self.items(self.pages[at])[offset]

    def items(self, page: Page[T]) -> list[T]:
        """The items of a page, loaded if necessary. Each use of items comes here, so a long command can pause."""
        tick()
        if page.items is None:
            items = self.fetch(page.number)
            if len(items) != page.count:
                raise OutdatedPage(f"page {page.number} has {len(items)} items in place of {page.count}")
            page.items = items
        return page.items

    def slice(self, start: int, stop: int) -> list[T]:
        """The items [start, stop)."""
        found: list[T] = []
        start, stop = max(start, 0), min(stop, self._length)
        while start + len(found) < stop:
            at, offset = self._locate(start + len(found))
            found += self.items(self.pages[at])[offset : offset + stop - start - len(found)]
        return found

    def insert(self, index: int, item: T) -> None:
        """Insert an item before `index`, which can be the length."""
        if not self.pages:
            self.pages.append(self.new_page([]))
        at, offset = self._locate(index, is_insert=True)
        page = self.pages[at]
        if page.size > limits.PIECE_BYTES and offset in (0, page.count):  # a page in pieces is not written again
            at, offset, page = at + bool(offset), 0, self.new_page([])
            self.pages.insert(at, page)
        self.items(page).insert(offset, item)
        self._changed(page, 1, item_bytes(item))
        if page.size > limits.PAGE_BYTES and page.count > 1:
            self._split(at, offset)

    def extend(self, items: Iterable[T]) -> None:
        """Append all items."""
        for item in items:
            self.insert(len(self), item)

    def __setitem__(self, index: int, item: T) -> None:
        at, offset = self._locate(index)
        page = self.pages[at]
        items = self.items(page)
        old, items[offset] = items[offset], item
        self._changed(page, 0, item_bytes(item) - item_bytes(old))
        if page.size > limits.PAGE_BYTES and page.count > 1:
            self._split(at, offset)

    def pop(self, index: int) -> T:
        """Remove and return an item."""
        at, offset = self._locate(index)
        page = self.pages[at]
        item = self.items(page).pop(offset)
        self._changed(page, -1, -item_bytes(item))
        if not page.count:
            self._drop(at)
        elif (
            at and page.size + self.pages[at - 1].size < limits.PAGE_BYTES // 2 and self.pages[at - 1].items is not None
        ):
            before = self.pages[at - 1]
            self.items(before).extend(self.items(page))
            self._drop(at)
            self._changed(before, page.count, page.size)
        return item

    def clear(self) -> None:
        """Remove all items."""
        self._place = 0, 0
        while self.pages:
            self._drop(len(self.pages) - 1)
        self.is_changed = True

    # Sorted lists ----------------------------------------------------------------------------------------------------

    def find(self, key: Any) -> tuple[int, bool]:
        """The index of the first item whose key is not below `key`, and whether it has exactly this key."""
        if not self.pages:
            return 0, False
        at, offset, is_found = self._search(key)
        used, start = self._place
        between = sum(map(_COUNT, self.pages[min(at, used) : max(at, used)]))
        self._place = at, start + (between if at > used else -between)
        return self._place[1] + offset, is_found

    def _search(self, key: Any) -> tuple[int, int, bool]:
        """As `find`, with the position of the page and the offset in it. There must be a page."""
        at = max(bisect_right(self.pages, key, key=_FIRST) - 1, 0)
        items = self.items(self.pages[at])
        offset = bisect_left(items, key, key=self._key_of)
        is_found = offset < len(items) and self._key_of(items[offset]) == key
        return at, offset, is_found

    def get(self, key: object) -> T | None:
        """The item with this key, or None."""
        if not self.pages:
            return None
        at, offset, is_found = self._search(key)
        return self.items(self.pages[at])[offset] if is_found else None

    def put(self, item: T) -> T | None:
        """Insert an item, or replace the one of the same key. Returns the old one."""
        index, is_found = self.find(self._key_of(item))
        if not is_found:
            self.insert(index, item)
            return None
        old = self[index]
        if old != item:
            self[index] = item
        return old

    def remove(self, key: object) -> T | None:
        """Remove and return the item with this key, or None."""
        index, is_found = self.find(key)
        return self.pop(index) if is_found else None

    # Pages -----------------------------------------------------------------------------------------------------------

    def _key_of(self, item: T) -> Any:
        return self._key(item) if self._key is not None else None

    def _locate(self, index: int, *, is_insert: bool = False) -> tuple[int, int]:
        """(position of the page, offset in it). An insertion between two pages goes to the end of the first.

        The search begins at the page that was used last, or at an end. So many steps in one region are linear.
        """
        wanted, pages = max(index - is_insert, 0), self.pages
        if not 0 <= index < self._length + is_insert:
            raise IndexError(index)
        at, start = self._place
        if wanted < abs(wanted - start):
            at, start = 0, 0
        elif self._length - wanted < abs(wanted - start):
            at, start = len(pages) - 1, self._length - pages[-1].count
        while wanted < start:
            at -= 1
            start -= pages[at].count
        while wanted >= start + pages[at].count and at < len(pages) - 1:
            start += pages[at].count
            at += 1
        self._place = at, start
        return at, index - start

    def _changed(self, page: Page[T], count: int, size: int) -> None:
        self._length += count
        page.count += count
        page.size += size
        page.is_changed = self.is_changed = True
        if page.items and self._key is not None:
            page.first = self._key(page.items[0])

    def new_page(self, items: list[T]) -> Page[T]:
        """Return a page with a new number, which is not part of the list yet."""
        page = Page(self.next_number, items, len(items), sum(map(item_bytes, items)))
        page.first = self._key(items[0]) if items and self._key is not None else None
        page.is_changed = True
        self.next_number += 1
        return page

    def _split(self, at: int, offset: int) -> None:
        """Split a page whose item `offset` has changed. At an end of the list, only that item moves, so pages fill."""
        items = self.items(self.pages[at])
        if item_bytes(items[offset]) > limits.VALUE_BYTES_MAX:  # it gets a page of its own
            for start in [one for one in (offset + 1, offset) if 0 < one < len(items)]:
                self._cut(at, start)
        elif at == len(self.pages) - 1 and offset == len(items) - 1:
            self._cut(at, offset)
        else:
            self._cut(at, 1 if at == 0 and offset == 0 else len(items) // 2)

    def _cut(self, at: int, start: int) -> None:
        """Move the items of a page from `start` on into a new one."""
        page = self.pages[at]
        items = self.items(page)
        rest = self.new_page(items[start:])
        del items[start:]
        page.count, page.size = len(items), sum(map(item_bytes, items))
        page.is_changed = True
        self.pages.insert(at + 1, rest)

    def _drop(self, at: int) -> None:
        """Remove the page that was used last, or any when `_place` is the first page."""
        page = self.pages.pop(at)
        self._length -= page.count
        self._place = (at - 1, self._place[1] - self.pages[at - 1].count) if self._place[0] else (0, 0)
        self.is_changed = True
        if page.is_stored:
            self.removed.append(page.number)


def item_bytes(item: object) -> int:
    """The approximate size of an item in a row."""
    if isinstance(item, bytes):
        return len(item) + 3
    if isinstance(item, Sequence):
        return sum(map(item_bytes, item)) + 1
    return 9
