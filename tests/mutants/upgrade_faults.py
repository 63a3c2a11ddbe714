"""Faults in the way back from an upgrade, and in its end."""

from tests.mutants.mutant import Edit, Mutant

_COORDINATOR = "tests/core/coordinator/test_upgrade.py"
_SIMULATED = "tests/sim/test_upgrade_finish.py"


def _fault(name: str, file: str, old: str, new: str, tests: str) -> Mutant:
    breaks = "a process of the last release meets data that it cannot read"
    edits = (Edit(f"zkv/{file}", old, new),)
    return Mutant(name, "28", breaks, edits, seeds=0, tests=(tests,), why="the simulator's seeds run one release")


FAULTS = (
    _fault(
        "upgrade is finished beside an older node",
        "core/coordinator/admin/cluster_protocol.py",
        "self._liveness.protocol_of(node, recorded)",
        "self._liveness.protocol_of(node, versions.PROTOCOL_VERSION)",
        _COORDINATOR,
    ),
    _fault(
        "older node joins a finished cluster",
        "core/coordinator/nodes/registry.py",
        "self._state.map.cluster, self._state.map.finished)",
        "self._state.map.cluster, 0)",
        _COORDINATOR,
    ),
    _fault(
        "finished protocol is not stored",
        "core/coordinator/state/state.py",
        "state.map.finished, state.map.role = finished, role",
        "state.map.role = role",
        _COORDINATOR,
    ),
    _fault(
        "older peer takes part after the finish",
        "core/multiraft/link_monitor.py",
        '"this node", self._finished)',
        '"this node", 0)',
        _SIMULATED,
    ),
    _fault(
        "directory gets the new format at the first start",
        "storage/data_dir.py",
        "_migrate(path, existing, FORMAT - 1)",
        "_migrate(path, existing, FORMAT)",
        "tests/storage/test_data_dir.py",
    ),
    _fault(
        "backup has the new version before the finish",
        "backup/format.py",
        "is_new = BACKUPS.is_allowed(header.finished)",
        "is_new = True",
        "tests/backup/test_format.py",
    ),
    _fault(
        "new forms are restored before the finish",
        "backup/restoring.py",
        "obstacles.require_finished(shard_map, checked.header)",
        "pass",
        "tests/backup/test_obstacles.py",
    ),
)
