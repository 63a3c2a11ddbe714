"""An ordered list of items in pages, so that a change writes one page and not the whole collection.

The directory of the pages is part of the key's head row. A page that is not in memory is loaded by `fetch`, which can
raise to ask for the row. A list with a single small page is stored in the head row as a whole.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, Generic, TypeVar

from zkv.gateway.redis import limits

T = TypeVar("T")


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

    def __len__(self) -> int:
        return sum([page.count for page in self.pages])

    def __iter__(self) -> Iterator[T]:
        for page in self.pages:
            yield from self.items(page)

    def __getitem__(self, index: int) -> T:
        at, offset = self._locate(index)
        return self.items(self.pages[at])[offset]

    def items(self, page: Page[T]) -> list[T]:
        """The items of a page, loaded if necessary."""
        if page.items is None:
            page.items = self.fetch(page.number)
        return page.items

    def slice(self, start: int, stop: int) -> list[T]:
        """The items [start, stop)."""
        found: list[T] = []
        for page in self.pages:
            if stop <= 0:
                break
            if start < page.count:
                found += self.items(page)[max(start, 0) : stop]
            start, stop = start - page.count, stop - page.count
        return found

    def insert(self, index: int, item: T) -> None:
        """Insert an item before `index`, which can be the length."""
        if not self.pages:
            self.pages.append(self.new_page([]))
        at, offset = self._locate(index, is_insert=True)
        page = self.pages[at]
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
            self._changed(before, page.count, page.size)
            self._drop(at)
        return item

    def clear(self) -> None:
        """Remove all items."""
        while self.pages:
            self._drop(len(self.pages) - 1)
        self.is_changed = True

    # Sorted lists ----------------------------------------------------------------------------------------------------

    def find(self, key: Any) -> tuple[int, bool]:
        """The index of the first item whose key is not below `key`, and whether it has exactly this key."""
        if not self.pages:
            return 0, False
        firsts: list[Any] = [page.first for page in self.pages]
        at = max(bisect_right(firsts, key) - 1, 0)
        items = self.items(self.pages[at])
        offset = bisect_left(items, key, key=self._key_of)
        is_found = offset < len(items) and self._key_of(items[offset]) == key
        return sum([page.count for page in self.pages[:at]]) + offset, is_found

    def get(self, key: object) -> T | None:
        """The item with this key, or None."""
        index, is_found = self.find(key)
        return self[index] if is_found else None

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
        """(position of the page, offset in it). An insertion between two pages goes to the end of the first."""
        for at, page in enumerate(self.pages):
            if index < page.count or (is_insert and index == page.count):
                return at, index
            index -= page.count
        raise IndexError(index)

    def _changed(self, page: Page[T], count: int, size: int) -> None:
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
        page = self.pages[at]
        items = self.items(page)
        half = len(items) // 2
        if at == len(self.pages) - 1 and offset == len(items) - 1:
            half = offset
        elif at == 0 and offset == 0:
            half = 1
        rest = self.new_page(items[half:])
        del items[half:]
        page.count, page.size = len(items), sum(map(item_bytes, items))
        page.is_changed = True
        self.pages.insert(at + 1, rest)

    def _drop(self, at: int) -> None:
        page = self.pages.pop(at)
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
