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
    """Return the record without expired fields, and without content if the whole key has expired.

    If its database, its name or its string exceeds a limit of zkv, the reason replaces its content.
    """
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
        for database, key, content, _ in records:
            if isinstance(content, str) and (name := hash((database, key))) not in self._seen:
                self._seen.add(name)
                self._counts[content] += 1
                if self._counts[content] <= LISTED_MAX:
                    self._reported[content] += 1
                    self._findings.append(f"{shown(database, key)}: {content}")

    def report_unsupported(self, others: Sequence[str] = ()) -> None:
        """Report the unsupported keys that were noted since the last call, and the further findings in `others`.

        The first keys of each reason are named, and the rest are counted. If there is a finding, this raises
        NotPossible unless the user has given `--skip-unsupported`.
        """
        further = self._counts - self._reported
        findings = [f"{keys:,} further keys, {self._counts[one]:,} in all: {one}" for one, keys in further.items()]
        findings, self._findings, self._reported = [*self._findings, *findings, *others], [], self._counts.copy()
        self._run.add_unsupported(findings)

    def write(self, records: Sequence[Record], *, deletes_unsupported: bool) -> int:
        """Write keys to zkv, report the unsupported ones, and return how many are stored.

        A record without content deletes its key, and is not counted. With `deletes_unsupported`, an older copy of a key
        that is now unsupported is deleted too.
        """
        refused = [one for one in records if isinstance(one.content, str)]
        storable = [one for one in records if not isinstance(one.content, str) and has_place(one.database, one.key)]
        refused += self._target.write(storable)
        self.note_unsupported(refused)
        self.report_unsupported()
        if deletes_unsupported and refused:
            self._target.write([one._replace(content=None) for one in refused if has_place(one.database, one.key)])
        return sum([one.content is not None for one in records]) - len(refused)

    def write_libraries(self, libraries: Mapping[bytes, bytes]) -> None:
        """Load each function library that zkv lacks or has with another text. Report refused ones as unsupported."""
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
        """Compare these keys of the source with their copies in zkv, and add each difference to the report.

        Expiry times may differ by `inexact_ms`. An unsupported key is a difference, unless the user has chosen to skip
        it.
        """
        report, skips = self._run.report, self._run.options.skips_unsupported
        copies = self._target.read(database, [one.key for one in records if has_place(database, one.key)])
        by_key, now_ms = {one.key: one for one in copies}, r.now_ms()
        for record in records:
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
        """Report each library that zkv lacks or has with another text, and then the skipped unsupported keys."""
        for name in different_libraries(libraries, self._target.libraries()):
            self._run.report.add_difference(f"{shown_library(name)}: it is missing in zkv, or has another text")
        self.report_unsupported()
