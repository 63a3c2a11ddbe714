"""Faults in the handling of a disk that fills up."""

from tests.mutants.mutant import Edit, Mutant

_MEMTABLE = "zkv/storage/memtable.py"
_TEST_MEMTABLE = "tests/storage/test_memtable_without_space.py"
_TEST_FOLLOWERS = "tests/core/node/test_full_followers.py"
_NO_ENGINE = "a simulated engine refuses no write and no awaited flush, and never flushes on its own"


def _fault(name: str, breaks: str, edit: Edit, test: str, why: str = _NO_ENGINE) -> Mutant:
    return Mutant(name, "6", breaks, (edit,), seeds=0, tests=(test,), why=why)


FAULTS = (
    _fault(
        "rows that the engine refused count as written",
        "acknowledged rows are lost after a full disk",
        Edit(
            _MEMTABLE,
            "self._engine.apply(changes)\n        del queue[-len(step) :]",
            "del queue[-len(step) :]\n        self._engine.apply(changes)",
        ),
        _TEST_MEMTABLE,
    ),
    _fault(
        "flush without space counts as done",
        "a checkpoint drops entries whose rows are not on disk",
        Edit(
            _MEMTABLE,
            "self.lacks_space = self._waits_for_space = True",
            "self.lacks_space = self._waits_for_space = True\n        self._flushed = self._written",
        ),
        _TEST_MEMTABLE,
    ),
    _fault(
        "range deletion without space is forgotten",
        "a resumed snapshot keeps rows that its sender has deleted",
        Edit(_MEMTABLE, "            self.apply({key: None for key, _ in self.scan(start, end)})\n", ""),
        _TEST_MEMTABLE,
    ),
    _fault(
        "part of a memtable is not marked",
        "a node starts with rows that do not match their applied index",
        Edit(_MEMTABLE, "if is_first != is_last:", "if False:"),
        _TEST_MEMTABLE,
    ),
    _fault(
        "memtable written in steps during a compaction that flushes",
        "a crash leaves a part of a memtable on disk",
        Edit("zkv/server/disk_space.py", "writes_whole = self._job is not None or ", "writes_whole = "),
        "tests/server/test_disk_space.py",
    ),
    _fault(
        "engine goes on after a failed sync",
        "a file counts as flushed although the kernel has dropped its pages",
        Edit("zkv/storage/rocks.py", " and not any(text in what for text in _FAILED_SYNC_TEXTS)", ""),
        "tests/storage/test_rocks.py",
    ),
    _fault(
        "reserve without the next compaction",
        "a compaction takes the last free byte",
        Edit("zkv/storage/disk_reserve.py", "self.log + self.flush + self.compaction + ", "self.log + self.flush + "),
        "tests/storage/test_space.py",
    ),
    _fault(
        "snapshot received into the reserve",
        "a follower has no space left to delete rows",
        Edit("zkv/core/multiraft/snapshots.py", "if self._lacks_space and isinstance", "if False and isinstance"),
        _TEST_FOLLOWERS,
        "the simulator does not count the bytes on a disk",
    ),
    _fault(
        "full follower gets no deletions",
        "its disk stays full, and its copies fall behind",
        Edit("zkv/core/node/full_followers.py", "peer.catch_up_to, held = last, size", "held = size"),
        _TEST_FOLLOWERS,
        "simulated disks get their space back without deletions",
    ),
)
