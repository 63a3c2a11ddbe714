"""Faults in the check of blocks, and in their ingestion as files."""

from tests.mutants.mutant import Edit, Mutant

_KINDS = ("crossed", "large data", "plain writes", "TTLs", "full disk", "total outage")


def _fault(name: str, breaks: str, old: str, new: str, why: str = "") -> Mutant:
    edits, tests = (Edit("zkv/storage/ingestion.py", old, new),), ("tests/storage/test_ingestion.py",)
    return Mutant(name, "3", breaks, edits, seeds=0 if why else 40, tests=tests, why=why, include=_KINDS)


def _unchecked(what: str, breaks: str, old: str, new: str, why: str) -> Mutant:
    edits, tests = (Edit("zkv/core/shard/blocks.py", old, new),), ("tests/core/shard/test_blocks.py",)
    return Mutant(f"{what} of a block not checked", "20", breaks, edits, seeds=0, tests=tests, why=why)


_SOUND_SENDERS = "no simulated sender makes such a block"

FAULTS = (
    _unchecked(
        "checksum",
        "a replica stores a wrong row",
        "_checksum(block.data, ttls_ms) != block.checksum",
        "False",
        "few runs flip a bit in a row that is not overwritten",
    ),
    _unchecked(
        "range",
        "a space gets rows of another shard",
        "keys[0] < start or (end and keys[-1] >= end)",
        "False",
        _SOUND_SENDERS,
    ),
    _unchecked("order", "a key escapes the check of the range", "all(map(lt, keys, keys[1:]))", "True", _SOUND_SENDERS),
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
