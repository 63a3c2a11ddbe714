"""Compares the index entries that documents need with the stored entries, in any order and in bounded memory.

A needed entry adds its hash to a sum, and a stored entry subtracts its hash. So only a difference leaves a sum other
than 0. The keys are spread over slots, each with a sum of its own. A second pass can then name the differing entries,
by keeping in memory only the entries of a few slots whose sums were not 0.
"""

from collections import Counter
from collections.abc import Set
from hashlib import blake2b
from typing import Final, NamedTuple
from zlib import crc32

from zkv.documents.meter import Hold
from zkv.documents.store.layout import limits

_HASH_BYTES: Final = 16
_SLOT_BYTES: Final = 150  # in memory
_ENTRY_BYTES: Final = 300  # in memory, beside the key and the value


class Entry(NamedTuple):
    """One row of an index: the number of the index, and the key and the value of the row."""

    number: int
    key: bytes
    value: bytes


class Differences:
    """Compares needed and stored entries during one pass over a collection.

    It keeps single entries only for the slots in `suspects`. Of these, `missing` has the entries that are needed but
    not stored, each with the encoded `_id` of its document. `extra` has the stored entries that no document needs.
    """

    def __init__(self, suspects: Set[int] = frozenset()) -> None:
        self.missing: dict[Entry, bytes] = {}
        self.extra: dict[Entry, None] = {}
        self.stored: Counter[int] = Counter()  # the number of entries of each index
        self._suspects = suspects
        self._keys: Counter[bytes] = Counter()  # how many documents need a key of the suspects
        self._indexes: Counter[int] = Counter()
        self._slots: Counter[int] = Counter()
        self._entries = 0
        self._hold = Hold()

    def add_needed(self, entry: Entry, encoded_id: bytes) -> None:
        """Record that the document with this encoded `_id` needs the entry."""
        if not self._add(entry, 1):
            return
        self._keys[entry.key] += 1
        if entry in self.extra:
            del self.extra[entry]
        else:
            self.missing[entry] = encoded_id

    def add_stored(self, entry: Entry) -> None:
        """Record that the pass has found this entry in its index, to compare it with the needed entries."""
        self.stored[entry.number] += 1
        if self._add(entry, -1) and self.missing.pop(entry, None) is None:
            self.extra[entry] = None

    def differs(self, number: int) -> bool:
        """Whether an entry of this index is missing or extra."""
        return bool(self._indexes[number])

    def is_shared(self, entry: Entry) -> bool:
        """Whether several documents need the key of this missing entry."""
        return self._keys[entry.key] > 1

    def suspects(self) -> frozenset[int]:
        """Choose slots with differences for a second pass, as many as fit into its memory, and at least one if any."""
        entries = self._entries // limits.VALIDATION_SLOTS + 1  # of one slot
        differing = sorted(slot for slot, total in self._slots.items() if total)
        return frozenset(differing[: max(1, limits.VALIDATION_ENTRIES // entries)])

    def _add(self, entry: Entry, sign: int) -> bool:
        """Add the entry's hash to the sums, with this sign. Returns whether its slot is one of the suspects."""
        number, key, value = entry
        digest = blake2b(b"%d %b%b" % (len(key), key, value), digest_size=_HASH_BYTES).digest()
        amount, slot = sign * int.from_bytes(digest, "big"), crc32(key) % limits.VALIDATION_SLOTS
        if slot not in self._slots:
            self._hold.add(_SLOT_BYTES)
        self._indexes[number] += amount
        self._slots[slot] += amount
        self._entries += 1
        if slot not in self._suspects:
            return False
        self._hold.add(len(key) + len(value) + _ENTRY_BYTES)
        return True
