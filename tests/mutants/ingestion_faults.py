"""Faults in the ingestion of sorted rows as files."""

from tests.mutants.mutant import Edit, Mutant


def _fault(name: str, breaks: str, old: str, new: str) -> Mutant:
    edits, tests = (Edit("zkv/storage/ingestion.py", old, new),), ("tests/storage/test_ingestion.py",)
    return Mutant(name, "3", breaks, edits, seeds=0, tests=tests, why="the simulated engine has no memtable")


FAULTS = (
    _fault(
        "files ingested before earlier batches are flushed",
        "a crash keeps an applied index, but not all rows before it",
        "            self._engine.flush()\n",
        "",
    ),
    _fault(
        "each file of a memtable ingested alone",
        "a crash keeps a part of a batch",
        "not (left or self._ingest())",
        "(ends_file and not self._ingest())",
    ),
    _fault(
        "rows of discarded files not written again",
        "a full disk loses rows",
        "[], self._immutable.in_order()[::-1]",
        "[], self._queue",
    ),
)
