"""Faults in the repair of damaged rows."""

from tests.mutants.mutant import Edit, Mutant

_KINDS = ("crossed", "plain writes", "damaged rows")


def _fault(name: str, breaks: str, file: str, old: str, new: str) -> Mutant:
    edits = (Edit(f"zkv/core/{file}.py", old, new),)
    return Mutant(name, "77", breaks, edits, tests=("tests/core/node/test_repairs.py",), include=_KINDS)


def _room_fault(name: str, breaks: str, file: str, old: str, new: str) -> Mutant:
    edits, why = (Edit(f"zkv/core/{file}.py", old, new),), "it needs a last resort in the middle of a snapshot"
    return Mutant(name, "77", breaks, edits, seeds=0, tests=("tests/core/node/test_repair_room.py",), why=why)


def _in_last_resort(name: str, breaks: str, file: str, old: str, new: str) -> Mutant:
    edits, tests = (Edit(f"zkv/core/shard/salvage/{file}.py", old, new),), ("tests/core/node/test_accepted_loss.py",)
    return Mutant(name, "77", breaks, edits, tests=tests, include=("crossed", "last copy"))


FAULTS = (
    _room_fault(
        "rows deleted for a repair are not marked on disk",
        "the last resort takes deleted rows for absent ones",
        "node/repair/copied_rows",
        "records.store_record(effects.changes, hosted.replica.id, hosted.damaged)",
        "pass",
    ),
    _room_fault(
        "partial snapshot of a damaged replica expires",
        "the last resort loses rows that the disk had",
        "multiraft/snapshots",
        " and (hosted is None or hosted.damaged is None):",
        ":",
    ),
    _room_fault(
        "partial snapshot overrides deletions of the log",
        "a deleted row returns",
        "node/repair/copied_rows",
        "if not lost.has(key)]",
        "if False]",
    ),
    _in_last_resort(
        "keys of an undecided write not listed",
        "a row outside the lost ranges lacks its acknowledged value",
        "known_rows",
        "        self.lost.add(keys)\n",
        "",
    ),
    _in_last_resort(
        "inexact replay gives old versions",
        "two values of a row have the same version",
        "known_rows",
        "max(self._machine.counter, self._unused)",
        "self._machine.counter",
    ),
    Mutant(
        "switch ignores damaged shards",
        "76",
        "a damaged table replaces a sound one",
        (Edit("zkv/core/coordinator/admin/switches.py", "self._damage((name, one.target))", '""'),),
        seeds=0,
        tests=("tests/sim/test_damaged_switches.py",),
        why="no seed damages all copies during a restore",
    ),
    Mutant(
        "damaged replica counts as a copy",
        "77",
        "a restore stops sound tables, or the node with the last sound copy is removed",
        (Edit("zkv/core/shardmap/copies.py", "len(up) - len(damaged)", "len(up)"),),
        seeds=0,
        tests=("tests/monitoring/test_damage.py",),
        why="the simulator removes no node that has the last sound copy",
    ),
    _fault(
        "damaged replica does not offer its kept log",
        "a sound replica that was down never leads",
        "node/repair/log_copies",
        "self._kept.start(replica) or replica.start",
        "replica.start",
    ),
    _fault(
        "replica with lost rows not marked",
        "a replica serves without some of its rows",
        "node/repair/marks",
        "elif record.damage is not None or self._lost_keys(record):",
        "elif record.damage is not None:",
    ),
    _fault(
        "repair drops the entries after its snapshot",
        "a restart loses acknowledged entries",
        "multiraft/replica_lifecycle",
        "if replica.is_damaged and replica.log.holds(start) else",
        "if False else",
    ),
)
