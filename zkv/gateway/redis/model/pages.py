"""The pages of a paged list: leaves hold the items, and branches count the items and separate the keys of children.

A child's separator is at most its lowest key, and above all keys of the child before it. The separator of a first child
has no meaning. The text of a separator is cut off at a fixed length, so both neighbours can have keys that begin with
it. Then the first key of the later child decides.
"""

from collections.abc import Sequence
from typing import Any, Final

from zkv.gateway.redis.model.large_elements import unloaded_bytes
from zkv.gateway.redis.model.large_strings import LargeElement
from zkv.gateway.redis.protocol import limits

_CHILD_BYTES: Final = 10  # of the number, the count and the size in a row


class Leaf:
    """A page with neighbouring items. `size` is about their bytes, and `is_stored` says that the page has a row."""

    __slots__ = ("is_changed", "is_stored", "items", "number", "size")
    level: Final = 0

    def __init__(self, number: int, items: list[Any], size: int, *, is_stored: bool = False) -> None:
        self.number = number
        self.items = items
        self.size = size
        self.is_stored = is_stored
        self.is_changed = not is_stored

    @property
    def count(self) -> int:
        """The number of items."""
        return len(self.items)

    @property
    def unloaded_bytes(self) -> int:
        """The bytes of the leaf's large elements, whose content is not in memory."""
        return unloaded_bytes(self.items) if self.size > limits.PIECE_BYTES else 0


class Branch:
    """A page that names neighbouring pages of the level below. Leaves have the level 0.

    The four `columns` have, for each child, its number, its count of items, its size and its separator. `children` has
    only the children that are in memory.
    """

    __slots__ = ("children", "counts", "is_changed", "is_stored", "level", "number", "numbers", "separators", "sizes")

    def __init__(self, number: int, level: int, columns: Sequence[list[Any]], *, is_stored: bool = False) -> None:
        self.number = number
        self.level = level
        self.numbers: list[int] = columns[0]
        self.counts: list[int] = columns[1]
        self.sizes: list[int] = columns[2]
        self.separators: list[Any] = columns[3]
        self.children: dict[int, Leaf | Branch] = {}  # by number
        self.is_stored = is_stored
        self.is_changed = not is_stored

    @property
    def columns(self) -> tuple[list[Any], ...]:
        """The four lists that the row of the branch stores."""
        return self.numbers, self.counts, self.sizes, self.separators

    @property
    def count(self) -> int:
        """The number of items in all leaves below the branch."""
        return sum(self.counts)

    @property
    def size(self) -> int:
        """About the bytes of all items below the branch."""
        return sum(self.sizes)

    @property
    def row_bytes(self) -> int:
        """The approximate size of the branch's own row, without the pages below it."""
        return _CHILD_BYTES * len(self.numbers) + sum(map(item_bytes, self.separators[1:]))

    def add(self, at: int, child: "Leaf | Branch", separator: object) -> None:
        """Insert a child page with its separator at position `at`, and mark the branch as changed."""
        for column, value in zip(self.columns, (child.number, child.count, child.size, separator), strict=True):
            column.insert(at, value)
        self.children[child.number] = child
        self.is_changed = True

    def measure(self, at: int) -> None:
        """Copy the count and the size of a child in memory into the columns."""
        child = self.children[self.numbers[at]]
        self.counts[at], self.sizes[at] = child.count, child.size
        self.is_changed = True

    def take(self, start: int, stop: int, number: int = -1) -> "Branch":
        """Remove the children [start, stop), and return a new branch with them."""
        taken = Branch(number, self.level, [column[start:stop] for column in self.columns])
        taken.children = {one: self.children.pop(one) for one in taken.numbers if one in self.children}
        for column in self.columns:
            del column[start:stop]
        self.is_changed = True
        return taken


def no_children(number: int, level: int = 1) -> Branch:
    """An empty branch."""
    return Branch(number, level, ([], [], [], []))


def text_of(key: Any) -> bytes | None:
    """Return the bytes that a sort key is or ends with, or None if it has no such text."""
    last = key[-1] if isinstance(key, tuple) else key
    return last if isinstance(last, bytes) else None


def cut(key: Any, length: int) -> Any:
    """Shorten the text of a sort key to at most `length` bytes."""
    text = text_of(key)
    if text is None or len(text) <= length:
        return key
    return (*key[:-1], text[:length]) if isinstance(key, tuple) else text[:length]


def separator_of(lower: Any, upper: Any, length: int) -> Any:
    """Return the shortest prefix of the sort key `upper` that is above `lower`, cut to `length` bytes of text.

    After that cut, the result need not be above `lower`. A key without a text is returned whole.
    """
    below, above = text_of(lower), text_of(upper)
    if below is None or above is None:
        return upper
    if isinstance(upper, tuple) and lower[:-1] != upper[:-1]:
        return cut(upper, 0)
    for at in range(length):
        if below[at : at + 1] != above[at : at + 1]:
            return cut(upper, at + 1)
    return cut(upper, length)


def item_bytes(item: object) -> int:
    """The approximate size of an item in a row."""
    if isinstance(item, bytes):
        return len(item) + 3
    if isinstance(item, (tuple, list)):
        return sum(map(item_bytes, item)) + 1
    return len(item) + 3 if type(item) is LargeElement else 9
