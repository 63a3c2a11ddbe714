"""What imports from a server and from a file share: writing and comparing keys, and listing unsupported ones."""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence

from zkv.gateway.redis.model import rows as r
from zkv.gateway.redis.model.rdb.files import Record
from zkv.gateway.redis.model.tables import DATABASES
from zkv.gateway.redis.protocol import limits
from zkv.moving.move import LISTED_MAX, Run
from zkv.moving.redis.comparison import difference, different_libraries, shown, shown_library
from zkv.moving.redis.target import Target


def has_place(database: int, key: bytes) -> bool:
    """Whether zkv has this database, and allows a key of this length."""
    return database < DATABASES and len(key) <= r.KEY_BYTES_MAX


def checked(record: Record) -> Record:
    """Return the record without expired fields. If it exceeds a basic limit, the reason replaces its content."""
    record = record.at(r.now_ms())
    if record.content is None:
        return record
    if record.database >= DATABASES:
        return record._replace(content=f"zkv has {DATABASES} databases")
    if len(record.key) > r.KEY_BYTES_MAX:
        return record._replace(content=f"a name above {r.KEY_BYTES_MAX} bytes")
    if isinstance(record.content, bytes) and len(record.content) > limits.STRING_BYTES_MAX:
        return record._replace(content=f"a string above {limits.STRING_BYTES_MAX} bytes")
    return record


class Copier:
    """Writes keys and libraries to the target, compares them, and reports those that zkv does not support.

    The methods raise ZkvError. Unsupported data is an error too, unless the user has chosen to leave it out.
    """

    def __init__(self, target: Target, run: Run) -> None:
        self._target, self._run = target, run
        self._counts = Counter[str]()  # of the unsupported keys, by reason
        self._reported = Counter[str]()
        self._seen: set[int] = set()  # the hashes of their names
        self._findings: list[str] = []
        self._refused_libraries: set[bytes] = set()

    def note_unsupported(self, records: Iterable[Record]) -> None:
        """Remember the unsupported keys among these records for `report_unsupported`."""
        for database, key, content, _ in map(self._target.checked, records):
            if isinstance(content, str) and (name := hash((database, key))) not in self._seen:
                self._seen.add(name)
                self._counts[content] += 1
                if self._counts[content] <= LISTED_MAX:
                    self._reported[content] += 1
                    self._findings.append(f"{shown(database, key)}: {content}")

    def report_unsupported(self, others: Sequence[str] = ()) -> None:
        """Name the first keys of each reason, and count the further ones."""
        further = self._counts - self._reported
        findings = [f"{keys:,} further keys, {self._counts[one]:,} in all: {one}" for one, keys in further.items()]
        findings, self._findings, self._reported = [*self._findings, *findings, *others], [], self._counts.copy()
        self._run.add_unsupported(findings)

    def write(self, records: Sequence[Record], *, deletes_unsupported: bool) -> int:
        """Write keys, and return how many zkv has stored.

        With `deletes_unsupported`, an older copy of a key that is now unsupported is deleted.
        """
        records = [*map(self._target.checked, records)]
        refused = [one for one in records if isinstance(one.content, str)]
        storable = [one for one in records if not isinstance(one.content, str) and has_place(one.database, one.key)]
        refused += self._target.write(storable)
        self.note_unsupported(refused)
        self.report_unsupported()
        if deletes_unsupported and refused:
            self._target.write([one._replace(content=None) for one in refused if has_place(one.database, one.key)])
        return sum([one.content is not None for one in records]) - len(refused)

    def write_libraries(self, libraries: Mapping[bytes, bytes]) -> None:
        """Copy libraries of functions."""
        for name in different_libraries(libraries, self._target.libraries()):
            if libraries[name] not in self._refused_libraries and (
                reason := self._target.set_library(name, libraries[name])
            ):
                self._refused_libraries.add(libraries[name])
                self._run.add_unsupported([f"{shown_library(name)}: {reason}"])

    def existing_libraries(self, libraries: Mapping[bytes, bytes], own: Iterable[bytes] = ()) -> list[str]:
        """Name the libraries in zkv that the import would overwrite, except its `own` from an earlier run."""
        stored = self._target.libraries()
        return [shown_library(one) for one in different_libraries(libraries, stored) if one in stored.keys() - own]

    def compare(self, database: int, records: Sequence[Record], inexact_ms: int = 0) -> None:
        """Report the differences of some keys of the source."""
        report, skips = self._run.report, self._run.options.skips_unsupported
        copies = self._target.read(database, [one.key for one in records if has_place(database, one.key)])
        by_key, now_ms = {one.key: one for one in copies}, r.now_ms()
        for record in map(self._target.checked, records):
            copy = by_key.get(record.key) or record._replace(content=None)
            if not isinstance(record.content, str):
                found = difference(record, copy, now_ms, inexact_ms)
            else:
                found = None if skips else f"not supported: {record.content}"
            if found:
                report.add_difference(f"{shown(database, record.key)}: {found}")
        if skips:
            self.note_unsupported(records)
        report.compared = (report.compared or 0) + len(records)
        self._run.display.progress()

    def compare_libraries(self, libraries: Mapping[bytes, bytes]) -> None:
        """Report the libraries that differ, and the keys that were not compared."""
        for name in different_libraries(libraries, self._target.libraries()):
            self._run.report.add_difference(f"{shown_library(name)}: it is missing in zkv, or has another text")
        self.report_unsupported()
