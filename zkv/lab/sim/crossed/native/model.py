"""The model of the native uses: it decides which values a read may return, given all writes, drops and evictions.

Each written value is unique and begins with the name of its operation, so a read shows which write it has returned. A
write is *settled* once it is acknowledged, or a read has returned one of its values. That holds for all its rows, also
in other tables. A read must return a write that was not certainly replaced before the read began. It may return no row
only after a deletion, a drop, an eviction or the end of a TTL.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from zkv.errors import Effect
from zkv.lab.sim.crossed.scene import Cause, Loss
from zkv.testing.checkers.history import ENDLESS_NS
from zkv.testing.checkers.serializability import Key, ReadRow, Transaction, violations

_ROUNDING_MS: Final = 5  # the clocks of shards count milliseconds
_NAME_END: Final = b";"


class Found(NamedTuple):
    """A row that a read has returned. `ttl_ms` is 0 for a row without a TTL.

    `version` and `ttl_ms` are None if the read does not show them.
    """

    value: bytes
    version: int | None
    ttl_ms: int | None = None


@dataclass(slots=True, eq=False)
class Operation:
    """Reads and writes that take effect at one moment between `began_ns` and `ended_ns`.

    In `reads`, None means that the row was absent; in `writes`, that it is deleted. `ttls_ms` has the rows written with
    a TTL.
    """

    name: str
    began_ns: int
    ended_ns: int = ENDLESS_NS
    effect: Effect = "none"
    reads: dict[Key, Found | None] = field(default_factory=dict)
    writes: dict[Key, bytes | None] = field(default_factory=dict)
    ttls_ms: dict[Key, int] = field(default_factory=dict)

    def value(self, size: int = 0) -> bytes:
        """Return a value of at least this size that only this operation writes."""
        unit = self.name.encode() + _NAME_END
        return unit * (size // len(unit) + 1)

    def __str__(self) -> str:
        end = "no reply" if self.ended_ns == ENDLESS_NS else f"{self.ended_ns / 1e9:.4f} s"
        return f"{self.name} ({self.began_ns / 1e9:.4f} s to {end})"


class Change(NamedTuple):
    """A write or loss that may have changed a row. `value` is None if it removes the row.

    `is_certain` is true if it is known to have taken effect.

    The expiry of a value is a change of its own, which may take effect from `began_ns` until another write is settled.
    """

    cause: Operation | Loss | None  # None: the row does not exist at first
    value: bytes | None
    began_ns: int
    settled_ns: int
    is_certain: bool
    expiring: bytes | None = None


class Model:
    """Records the operations of all workers of a run. After the run, `failures` checks each read against them."""

    def __init__(self, losses: Sequence[Loss]) -> None:
        self.operations: list[Operation] = []
        self._losses = losses
        self._by_name: dict[bytes, Operation] = {}

    def add(self, kind: str, began_ns: int) -> Operation:
        """Create an operation named `kind` and a number, without effect so far. Record it and return it."""
        operation = Operation(f"{kind} {len(self.operations) + 1}", began_ns)
        self.operations.append(operation)
        self._by_name[operation.name.encode()] = operation
        return operation

    def writer_of(self, value: bytes) -> Operation | None:
        """Return the operation whose name this value begins with, which is its writer, or None if there is none."""
        return self._by_name.get(value.partition(_NAME_END)[0])

    def rows(self) -> list[Key]:
        """Return the rows that any operation has tried to write."""
        return list({row: None for operation in self.operations for row in operation.writes})

    def settled(self) -> dict[Operation, int]:
        """Return the operations that are known to have taken effect, each with the time by which it had."""
        settled = {operation: operation.ended_ns for operation in self.operations if operation.effect == "done"}
        for reader in list(settled):
            for writer in self._writers_seen(reader):
                settled[writer] = min(settled.get(writer, ENDLESS_NS), reader.ended_ns)
        return settled

    def failures(self) -> list[str]:
        """Describe, for each row, the first read that no write explains.

        If there is none, describe the violations of serializability.
        """
        readers: dict[Key, list[Operation]] = {}
        writers: dict[Key, list[Operation]] = {}
        for operation in self.operations:
            for row in operation.reads if operation.effect == "done" else ():
                readers.setdefault(row, []).append(operation)
            for row in operation.writes if operation.effect != "none" else ():
                writers.setdefault(row, []).append(operation)
        settled = self.settled()
        failures = []
        for row, own in readers.items():
            changes = self._changes(row, writers.get(row, ()), settled)
            replaced_ns = [_replaced_ns(row, change, changes, own) for change in changes]
            for reader in own:
                current = [
                    change for change, at_ns in zip(changes, replaced_ns, strict=True) if at_ns > reader.began_ns
                ]
                if why := self._read_failure(row, reader, current):
                    failures.append(f"{why}: {row[1]!r} of {row[0]}, read by {reader}; {_history(changes)}")
                    break
        return failures or violations(list(self._transactions()))

    def _transactions(self) -> Iterator[Transaction]:
        """Convert the operations for the checker of serializability.

        That checker knows no deletions, so it gets only the reads of rows with a known version.
        """
        reads = [item for operation in self.operations for item in operation.reads.items()]
        versions = {(row, found.value): found.version for row, found in reads if found and found.version}
        for operation in self.operations:
            transaction = Transaction(operation.name, operation.began_ns, operation.ended_ns, operation.effect)
            transaction.writes = {row: value for row, value in operation.writes.items() if value is not None}
            for row, found in operation.reads.items():
                if found is not None and (version := found.version or versions.get((row, found.value))):
                    transaction.reads[row] = ReadRow(version, found.value)
            yield transaction

    def _writers_seen(self, reader: Operation) -> Iterator[Operation]:
        for found in reader.reads.values():
            if found is not None and (writer := self.writer_of(found.value)) is not None:
                yield writer

    def _changes(self, row: Key, writers: Sequence[Operation], settled: dict[Operation, int]) -> list[Change]:
        changes = [Change(None, None, -1, -1, is_certain=True)]
        changes += [
            Change(writer, writer.writes[row], writer.began_ns, settled.get(writer, ENDLESS_NS), writer in settled)
            for writer in writers
        ]
        expiries = [
            Change(
                writer,
                None,
                _earliest_expiry_ns(row, writer),
                settled.get(writer, ENDLESS_NS),
                False,
                writer.writes[row],
            )
            for writer in writers
            if row in writer.ttls_ms
        ]
        return (
            changes
            + expiries
            + [
                Change(loss, None, loss.began_ns, loss.ended_ns, loss.cause is Cause.DROP)
                for loss in self._losses
                if loss.table == row[0] and (expiries or loss.cause is not Cause.EVICTION_OF_TTLS)
            ]
        )

    def _read_failure(self, row: Key, reader: Operation, current: Sequence[Change]) -> str:
        """Return why none of the `current` changes of the row explains what `reader` has read, or "" if one does."""
        # A reader that sees one row of an operation comes after all its writes.
        seen_ns = max([writer.began_ns for writer in self._writers_seen(reader) if row in writer.writes], default=-1)
        possible = [
            change
            for change in current
            if change.began_ns < reader.ended_ns and change.settled_ns >= seen_ns and change.cause is not reader
        ]
        found = reader.reads[row]
        if found is None:
            return "" if any(change.value is None for change in possible) else "a write is lost"
        writer = self.writer_of(found.value)
        if writer is None or writer.writes.get(row) != found.value:
            return f"a value was never written ({found.value!r})"
        if writer.effect == "none":
            return f"a write without effect is visible ({writer})"
        if all(change.value != found.value for change in possible):
            return f"a replaced or removed value is visible ({writer})"
        ttl_ms = writer.ttls_ms.get(row, 0)
        if found.ttl_ms is not None and (found.ttl_ms > ttl_ms + _ROUNDING_MS or (ttl_ms and not found.ttl_ms)):
            return f"a row has a TTL of {found.ttl_ms} ms, and was written with {ttl_ms} ms ({writer})"
        return ""


def _replaced_ns(row: Key, change: Change, changes: Sequence[Change], readers: Sequence[Operation]) -> int:
    """Return the time by which `change` was certainly replaced, or ENDLESS_NS if it never was.

    That is when a later change was settled, or a later read had shown another value.
    """
    after_ns = change.settled_ns
    shown = (change.value,) if change.expiring is None else (None, change.expiring)
    times = [other.settled_ns for other in changes if other.is_certain and other.began_ns > after_ns]
    for reader in readers:
        found = reader.reads[row]
        if reader.began_ns > after_ns and (None if found is None else found.value) not in shown:
            times.append(reader.ended_ns)
    return min(times, default=ENDLESS_NS)


def _earliest_expiry_ns(row: Key, writer: Operation) -> int:
    return writer.began_ns + (writer.ttls_ms[row] - _ROUNDING_MS) * 1_000_000


def _history(changes: Sequence[Change]) -> str:
    """Describe the last four changes of a row, without its initial state and its expiries."""
    causes = [
        change.cause for change in sorted(changes[1:], key=lambda change: change.began_ns) if not change.expiring
    ][-4:]
    words = [
        f"{cause.cause.value} at {cause.began_ns / 1e9:.4f} s" if isinstance(cause, Loss) else str(cause)
        for cause in causes
    ]
    return f"its last changes: {', '.join(words) or 'none'}"


def version_of(found: Found | None) -> int:
    """Return the version that a condition must expect for this result of a get. It is 0 if there was no row."""
    return (found and found.version) or 0
