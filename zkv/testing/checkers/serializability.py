"""Checks a history of transactions for strict serializability, by a dependency graph.

Each written value is unique, so a read shows which transaction wrote the version that it returned. Versions give the
order of the writes of a key. So all dependencies are known, and no orders need to be searched:

- ww: a transaction replaced the version of another one;
- wr: it read the version of another one;
- rw: it read a version that another one replaced;
- time: it ended before another one began;
- order: it was sent before another one, in one pipeline.

The history is strictly serializable if and only if the graph has no cycle (Adya 1999).
"""

from bisect import bisect_left
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from graphlib import CycleError, TopologicalSorter
from itertools import pairwise
from typing import NamedTuple

from zkv.errors import Effect
from zkv.testing.checkers.history import ENDLESS_NS

Key = tuple[str, bytes]  # table, key


class ReadRow(NamedTuple):
    """A row that a transaction has read. `version` is 0 if there was no row."""

    version: int
    value: bytes | None


class ReadRange(NamedTuple):
    """All rows with start <= key < end that a transaction read."""

    table: str
    start: bytes
    end: bytes
    rows: dict[bytes, ReadRow]


@dataclass(slots=True, eq=False)
class Transaction:
    """One transaction of a client, or one request for a single key. The checker does not support deletions.

    `effect` is "done" if the commit has succeeded. `versions` has the versions that the reply gave for the written
    rows. `after` has the transactions that were sent before this one in its pipeline, and must take effect before it.
    """

    name: str
    began_ns: int
    ended_ns: int = ENDLESS_NS
    effect: Effect = "unknown"
    reads: dict[Key, ReadRow] = field(default_factory=dict)
    ranges: list[ReadRange] = field(default_factory=list)
    writes: dict[Key, bytes] = field(default_factory=dict)
    versions: dict[Key, int] = field(default_factory=dict)
    after: "Sequence[Transaction]" = ()


class Write(NamedTuple):
    """One write of a key.

    If no reply has shown its version, and the writer had read version n, `version` is n + 0.5.
    """

    version: float
    writer: Transaction


class Moment(NamedTuple):
    """A node of the graph that stands for a time.

    It follows the transactions ended by then, and precedes later ones.
    """

    time_ns: int


Node = Transaction | Moment


class Dependency(NamedTuple):
    """An edge of the graph: `later` must come after `earlier` in every order. `why` explains that in words."""

    earlier: Node
    later: Node
    why: str


def violations(history: Sequence[Transaction]) -> list[str]:
    """Describe why the history is not strictly serializable. The list is empty if it is."""
    found = _Writes(history)
    if found.errors:
        return found.errors
    sent = [
        Dependency(old, transaction, f"{old.name} was sent before {transaction.name}")
        for transaction in history
        for old in transaction.after
    ]
    cycle = _shortest_cycle([*_data_dependencies(found), *_time_dependencies(found.committed), *sent])
    if not cycle:
        return []
    steps = [dependency.why for dependency in cycle if dependency.why]
    return ["\n    ".join(["these transactions have no order:", *steps])]


class _Writes:
    """The transactions that took effect, and the writes of each key in the order of their versions.

    A transaction without a reply took effect if one that took effect has read its writes. A write is left out if its
    version is unknown and its writer did not read the key. `errors` describes the reads that no write explains.
    """

    def __init__(self, history: Sequence[Transaction]) -> None:
        self.errors: list[str] = []
        self._writers = {
            (key, value): transaction for transaction in history for key, value in transaction.writes.items()
        }
        self._versions: dict[tuple[Key, bytes], int] = {}
        waiting = [transaction for transaction in history if transaction.effect == "done"]
        seen = set(map(id, waiting))
        while waiting:
            transaction = waiting.pop()
            shown = [(key, ReadRow(version, transaction.writes[key])) for key, version in transaction.versions.items()]
            for key, row in [*shown, *_rows_of(transaction)]:
                writer = self._show(transaction, key, row)
                if writer is not None and id(writer) not in seen:
                    seen.add(id(writer))
                    waiting.append(writer)
        self.committed = [transaction for transaction in history if id(transaction) in seen]
        self.by_key: dict[Key, list[Write]] = {}
        for transaction in self.committed:
            for key, value in transaction.writes.items():
                version: float | None = self._versions.get((key, value))
                if version is None and key in transaction.reads:
                    version = transaction.reads[key].version + 0.5
                if version is not None:
                    self.by_key.setdefault(key, []).append(Write(version, transaction))
        for writes in self.by_key.values():
            writes.sort(key=_version)
        self._keys = sorted(self.by_key)

    def reads_of(self, transaction: Transaction) -> Iterator[tuple[Key, int]]:
        """Yield each key and version that the transaction has read. A range also shows which keys had no row."""
        yield from ((key, row.version) for key, row in transaction.reads.items())
        for table, start, end, rows in transaction.ranges:
            for key in self._keys[bisect_left(self._keys, (table, start)) : bisect_left(self._keys, (table, end))]:
                yield key, rows[key[1]].version if key[1] in rows else 0

    def _show(self, reader: Transaction, key: Key, row: ReadRow) -> Transaction | None:
        """Record the version in which `reader` saw a value, and return the transaction that wrote it, or None.

        It adds to `errors` if no transaction wrote the value, if its writer reported no effect, or if the value was
        seen in another version.
        """
        if row.value is None:
            return None
        writer = self._writers.get((key, row.value))
        what = f"{reader.name} read {_name(key)} with the value {row.value!r} in version {row.version}"
        if writer is None:
            self.errors.append(f"{what}, which no transaction wrote")
        elif writer.effect == "none":
            self.errors.append(f"{what}, but {writer.name}, which wrote it, returned that nothing was written")
        elif self._versions.setdefault((key, row.value), row.version) != row.version:
            self.errors.append(f"{what}, but another read showed version {self._versions[key, row.value]}")
        return writer


def _rows_of(transaction: Transaction) -> Iterator[tuple[Key, ReadRow]]:
    yield from transaction.reads.items()
    for table, _, _, rows in transaction.ranges:
        yield from (((table, key), row) for key, row in rows.items())


def _data_dependencies(found: _Writes) -> Iterator[Dependency]:
    for reader in found.committed:
        for key, version in found.reads_of(reader):
            writes = found.by_key.get(key, [])
            place = bisect_left(writes, float(version), key=_version)
            if place < len(writes) and writes[place].version == version:
                writer = writes[place].writer
                why = f"{writer.name} wrote version {version} of {_name(key)}, which {reader.name} read"
                yield Dependency(writer, reader, why)
                place += 1
            later = next((write.writer for write in writes[place:] if write.writer is not reader), None)
            if later is not None:
                why = f"{reader.name} read {_name(key)} in version {version}, before {later.name} wrote it"
                yield Dependency(reader, later, why)
    for key, writes in found.by_key.items():
        for one, other in pairwise(writes):
            yield Dependency(
                one.writer, other.writer, f"{one.writer.name} wrote {_name(key)} before {other.writer.name}"
            )


def _time_dependencies(committed: Iterable[Transaction]) -> Iterator[Dependency]:
    """Yield the edges for real time. They pass through a chain of moments, so their number is linear, not quadratic."""
    by_end = sorted(
        (transaction for transaction in committed if transaction.ended_ns < ENDLESS_NS),
        key=lambda transaction: transaction.ended_ns,
    )
    moments = [Moment(transaction.ended_ns) for transaction in by_end]
    for earlier, later in pairwise(moments):
        yield Dependency(earlier, later, "")
    for transaction, moment in zip(by_end, moments, strict=True):
        yield Dependency(transaction, moment, f"{transaction.name} ended at {_seconds(transaction.ended_ns)}")
    for transaction in committed:
        place = bisect_left(moments, (transaction.began_ns,))
        if place:
            yield Dependency(
                moments[place - 1], transaction, f"{transaction.name} began later, at {_seconds(transaction.began_ns)}"
            )


def _shortest_cycle(dependencies: Iterable[Dependency]) -> list[Dependency]:
    """Return a short cycle of the graph, or an empty list if it has none."""
    after: dict[Node, dict[Node, Dependency]] = {}
    for edge in dependencies:
        if edge.earlier != edge.later:  # two transactions can end at the same moment
            after.setdefault(edge.earlier, {}).setdefault(edge.later, edge)
    try:
        TopologicalSorter(after).prepare()
    except CycleError as error:
        cycles = [_cycle_through(node, after) for node in error.args[1] if isinstance(node, Transaction)]
        return min(cycles, key=lambda cycle: sum(bool(edge.why) for edge in cycle))
    return []


def _cycle_through(node: Node, after: dict[Node, dict[Node, Dependency]]) -> list[Dependency]:
    """The shortest cycle through this node, by breadth-first search."""
    reached: dict[Node, Dependency] = {}
    waiting = deque([node])
    while node not in reached:
        for later, dependency in after.get(waiting.popleft(), {}).items():
            if later not in reached:
                reached[later] = dependency
                waiting.append(later)
    cycle = [reached[node]]
    while cycle[-1].earlier is not node:
        cycle.append(reached[cycle[-1].earlier])
    return cycle[::-1]


def _version(write: Write) -> float:
    return write.version


def _name(key: Key) -> str:
    return f"{key[0]}/{key[1].decode(errors='replace')}".removeprefix("/")


def _seconds(time_ns: int) -> str:
    return f"{time_ns / 1e9:.6f} s"
