"""Values by their keys, in bounded memory: a hash table that becomes a file with a sorted index."""

from collections.abc import Collection, Iterable
from typing import Any, Final

from zkv.documents import limits
from zkv.documents.meter import Hold, each, ordered
from zkv.documents.scalars.sizes import OBJECT_BYTES, VALUE_BYTES, Size
from zkv.documents.spilling.sorter import Run, Sorter, measured
from zkv.documents.spilling.temporary_files import Disk, Place, SpillFile

_KEY_BYTES: Final = OBJECT_BYTES + VALUE_BYTES


class Table:
    """Maps sort keys to values, for joins. A value can have several keys, and a key several values.

    All values must be added before the first search. `find` returns ids, which ascend in the order of `add`. Above
    SPILL_BYTES, the values move to a temporary file, and an id is then a place in that file.
    """

    def __init__(self, disk: Disk | None) -> None:
        self._disk = disk
        self._values: list[tuple[Any, Collection[Any]]] = []
        self._ids: dict[Any, list[int]] = {}
        self._hold = Hold()
        self._file: SpillFile | None = None
        self._entries: Sorter[tuple[Place, int]] = Sorter(disk, "", measure=lambda entry: Size(0, entry[1]))
        self._index: Run | None = None

    @property
    def is_in_memory(self) -> bool:
        """Whether the values are still in memory. If not, `value` returns copies, which the caller must count."""
        return self._file is None

    def add(self, value: Any, keys: Collection[Any]) -> bool:
        """Store a value under each of its distinct keys, and return whether the table is still within its limit.

        The value is stored in either case. With a disk, the table spills instead, so the result is always True.
        """
        if self._file is not None:
            self._write(self._file, value, keys)
            return True
        self._hold.add(measured(value).in_memory + sum(map(key_bytes, each(keys))))
        for key in each(keys):
            self._ids.setdefault(key, []).append(len(self._values))
        self._values.append((value, keys))
        if self._disk is None:
            return self._hold.size <= limits.STAGE_BYTES_MAX
        if self._hold.size > limits.SPILL_BYTES:
            self._file = SpillFile(self._disk)
            for one in self._values:
                self._write(self._file, *one)
            self._values, self._ids, self._hold = [], {}, Hold()
        return True

    def find(self, keys: Collection[Any]) -> Iterable[Any]:
        """Return the ids, for `value`, of the values that have one of these distinct keys, in the order of `add`."""
        if len(keys) == 1:
            return self._find(next(iter(keys)))
        return ordered({one for key in each(keys) for one in self._find(key)})

    def value(self, identity: Any) -> Any:
        """Return the value with this id."""
        return self._values[identity][0] if self._file is None else self._file.read(identity)

    def _write(self, file: SpillFile, value: Any, keys: Collection[Any]) -> None:
        place = file.write(value)
        for key in each(keys):
            self._entries.add(key, (place, key_bytes(key)))

    def _find(self, key: Any) -> Iterable[Any]:
        if self._file is None:
            return each(self._ids.get(key, ()))
        self._index = self._index or self._entries.searchable()
        return (place for place, _ in self._index.find(key))


def key_bytes(key: Any) -> int:
    """Estimate the bytes of memory that a sort key uses as a key of a dictionary."""
    size, parts = _KEY_BYTES, [key[1]]
    while parts:
        part = parts.pop()
        if type(part) is tuple:
            size += 2 * VALUE_BYTES * len(part)
            parts += each(part)
        elif isinstance(part, str | bytes):
            size += len(part)
    return size
