"""Faults in the ingestion of sorted rows as files."""

from tests.mutants.mutant import Edit, Mutant

_KINDS = ("crossed", "large data", "plain writes", "TTLs", "full disk", "total outage")


def _fault(name: str, breaks: str, old: str, new: str, why: str = "") -> Mutant:
    edits, tests = (Edit("zkv/storage/ingestion.py", old, new),), ("tests/storage/test_ingestion.py",)
    return Mutant(name, "3", breaks, edits, seeds=0 if why else 40, tests=tests, why=why, include=_KINDS)


FAULTS = (
    _fault(
        "files ingested before earlier batches are flushed",
        "a crash keeps an applied index, but not all rows before it",
        "            self._engine.flush()\n",
        "",
        why="the flush at the freeze must fail, the files must then find space, and a crash must follow soon",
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
