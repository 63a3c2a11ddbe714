"""The keys of the load. New keys are used every few seconds, so that each history is short enough to be checked.

A generation has registers, counters and one set in each of two tables: a hash table and a range table. All processes
derive the generation from the same clock.
"""

from typing import NamedTuple

from zkv.lab.sim.workload import history_key

HASH, RANGE = "hash", "range"
GENERATION_S = 5.0
REGISTERS, COUNTERS = 6, 3
SPLITS = (b"r0", b"r3", b"s")  # split points of the range table: counters, registers, registers, sets
FAULT_SPLIT_POINTS = (b"c1", b"r1", b"r4")  # where a fault may split a shard of the range table, and merge it again
SHARDS = 4  # in each of the two tables


class Keys(NamedTuple):
    """The keys of one generation in one table."""

    table: str
    registers: tuple[bytes, ...]
    counters: tuple[bytes, ...]
    set_prefix: bytes

    def named(self, key: bytes) -> bytes:
        """Return the key under which the history records a row: the name of the table, and the key."""
        return history_key(self.table, key)


def keys_of(table: str, generation: int) -> Keys:
    """Return the keys of a generation in one table. Generations are numbered from 0."""
    tag = b"-%06d" % generation
    registers = tuple(b"r%d" % number + tag for number in range(REGISTERS))
    counters = tuple(b"c%d" % number + tag for number in range(COUNTERS))
    return Keys(table, registers, counters, b"s" + tag + b"/")


def generation_at(now_ns: int, began_ns: int) -> int:
    """Return the number of the generation of keys that is in use at `now_ns`, in a run that began at `began_ns`."""
    return max(0, now_ns - began_ns) // int(GENERATION_S * 1e9)


def parse_name(name: str) -> tuple[str, bytes]:
    """Split a key of a history into its table and its key. This is the inverse of `Keys.named`."""
    table, _, key = name.partition("/")
    return table, key.encode("latin-1")
