"""Faults in the repair of damaged rows."""

from tests.mutants.mutant import Edit, Mutant

_KINDS = ("crossed", "plain writes", "damaged rows")


def _fault(name: str, breaks: str, file: str, old: str, new: str) -> Mutant:
    edits = (Edit(f"zkv/core/{file}.py", old, new),)
    return Mutant(name, "77", breaks, edits, tests=("tests/core/node/test_repairs.py",), include=_KINDS)


FAULTS = (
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
