"""A column of a copy: keys that a function derives from each document, in the order of their bytes."""

from array import array
from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Callable, Hashable, Sequence
from copy import copy
from itertools import filterfalse, repeat
from typing import Any, Final, NamedTuple, cast

from zkv.documents.query.used_paths import Paths
from zkv.documents.store.layout.pages import Page

Keys = bytes | tuple[bytes, ...]  # of one document; a single key needs no tuple
UNUSUAL: Final = b""  # the key of a document that the column cannot describe, so that each query must look at it

_ENTRY_BYTES: Final = 14
_OBJECT_BYTES: Final = 48  # of a key or a tuple, without its contents
_POINTER_BYTES: Final = 9  # in a list that can grow


class Definition(NamedTuple):
    """What a column has. `derive` gives the keys of each document of a page, at about `cost` for each.

    The page has its documents decoded, at least at the `paths`, where None stands for all. The function must depend on
    nothing but them and the `name`, so it runs no code of a program. A `kind` of column other than Column
    has its own results of `derive`, and a further cost by its size.
    """

    name: Hashable
    derive: Callable[[Page], Sequence[Any]]
    paths: Paths
    cost: int
    kind: "type[Column] | None" = None


class Column:
    """Has an entry for each key of each document: the key in `keys`, and the document's slot in `slots`.

    Invariants: the entries are in the order of (key, slot). `of_slot` has the keys of the first slots of the table, and
    the entries are exactly these. Equal keys are one object. `size` is about the memory in bytes.
    """

    def __init__(self, definition: Definition) -> None:
        self.definition = definition
        self.keys: list[bytes] = []
        self.slots = array("I")
        self.of_slot: list[Keys] = []
        self.size = 0

    def clone(self) -> "Column":
        """Return an equal column that shares nothing that can change."""
        new = type(self)(self.definition)
        vars(new).update({name: copy(value) for name, value in vars(self).items() if name != "definition"})
        return new

    def places(self, bounds: Sequence[bytes]) -> list[slice]:
        """Find the entries in ranges of keys. `bounds` has the start and the exclusive end of each range, in order."""
        found = list(map(bisect_left, repeat(self.keys), bounds))
        return list(map(slice, found[::2], found[1::2]))

    def unusual(self) -> Sequence[int]:
        """Return the slots whose key is UNUSUAL."""
        return self.slots[: bisect_right(self.keys, UNUSUAL)]

    def extend(self, found: Sequence[Keys]) -> None:
        """Add the keys of the next slots. The entries are merged in one pass."""
        groups: defaultdict[bytes, list[int]] = defaultdict(list)
        for slot, own in enumerate(found, len(self.of_slot)):
            if isinstance(own, bytes):
                groups[own].append(slot)
            else:
                for key in own:
                    groups[key].append(slot)
        old, keys, slots, done = self.keys, list[bytes](), array("I"), 0
        shared: dict[Keys, Keys] = {}
        for key in sorted(groups):
            if done < len(old) and (end := bisect_right(old, key, done)) > done:
                keys += old[done:end]
                slots += self.slots[done:end]
                done = end
            group, shared[key] = groups[key], (own_key := self._shared(key, done - 1))
            keys += [own_key] * len(group)
            slots.extend(group)
        several = list(filter(None, filterfalse(shared.__contains__, found)))
        shared |= {own: tuple([cast(bytes, shared[key]) for key in each_key(own)]) for own in ((), *several)}
        self.size += _ENTRY_BYTES * (len(keys) - done) + _POINTER_BYTES * len(found) + sum(map(_tuple_bytes, several))
        self.keys, self.slots = keys + old[done:], slots + self.slots[done:]
        self.of_slot += list(map(shared.__getitem__, found))

    def replace(self, slot: int, found: Keys) -> None:
        """Give other keys to a slot of the column, or the first ones to the slot after the last."""
        if slot == len(self.of_slot):
            self.of_slot.append(())
            self.size += _POINTER_BYTES
        old = self.of_slot[slot]
        if old != found:
            for key in each_key(old):
                self._remove(key, slot)
            shared = tuple([self._insert(key, slot) for key in each_key(found)])
            self.of_slot[slot] = shared[0] if isinstance(found, bytes) else shared
            self.size += _ENTRY_BYTES * (len(shared) - len(each_key(old))) + _tuple_bytes(found) - _tuple_bytes(old)

    def _insert(self, key: bytes, slot: int) -> bytes:
        start, end = bisect_left(self.keys, key), bisect_right(self.keys, key)
        key, place = self._shared(key, end - 1), bisect_left(self.slots, slot, start, end)
        self.keys.insert(place, key)
        self.slots.insert(place, slot)
        return key

    def _remove(self, key: bytes, slot: int) -> None:
        start, end = bisect_left(self.keys, key), bisect_right(self.keys, key)
        place = bisect_left(self.slots, slot, start, end)
        assert self.slots[place] == slot
        del self.keys[place], self.slots[place]
        if end - start == 1:
            self.size -= _OBJECT_BYTES + len(key)

    def _shared(self, key: bytes, place: int) -> bytes:
        """Return the key of the entry at this place if it is equal. Otherwise count the memory of the new key."""
        if place >= 0 and self.keys[place] == key:
            return self.keys[place]
        self.size += _OBJECT_BYTES + len(key)
        return key


def each_key(keys: Keys) -> tuple[bytes, ...]:
    """Return the keys of a document as a tuple."""
    return (keys,) if isinstance(keys, bytes) else keys


def _tuple_bytes(keys: Keys) -> int:
    return _OBJECT_BYTES + _POINTER_BYTES * len(keys) if keys and isinstance(keys, tuple) else 0
