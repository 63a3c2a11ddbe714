"""Faults in the servers and in the commands of backups that lose or corrupt data."""

from tests.mutants.mutant import Edit, Mutant

_WHY = "the simulator has neither these loops nor the files of backups"
_STORE = ("tests/server/test_store.py",)
_BACKUP = ("tests/cluster/test_backup.py",)


def _fault(name: str, rule: str, breaks: str, edit: Edit, tests: tuple[str, ...]) -> Mutant:
    return Mutant(name, rule, breaks, (edit,), seeds=0, tests=tests, why=_WHY)


FAULTS = (
    _fault(
        "store reports a batch before its flush",
        "7",
        "a power cut loses an acknowledged write",
        Edit("zkv/server/store.py", "is None or done < self._in_flight[0]:", "is None:"),
        _STORE,
    ),
    _fault(
        "checkpoint does not wait for the engine",
        "5",
        "after a kill, neither the log nor the engine has an acknowledged write",
        Edit("zkv/server/store.py", "(points) if self.engine.is_flushed(flush) else None", "(points)"),
        _STORE,
    ),
    _fault(
        "batch that found the disk full counts as flushed",
        "6",
        "a write is acknowledged although no disk has it",
        Edit(
            "zkv/server/store.py",
            "self._in_flight[1], None\n            return False",
            "None, None\n            return True",
        ),
        _STORE,
    ),
    _fault(
        "store writes empty batches",
        "durable",
        "a kill of all processes loses acknowledged writes",
        Edit(
            "zkv/server/store.py", "self._submit(self.log.encode(effects.log)", "self._submit(self.log.encode(_NOTHING)"
        ),
        ("tests/cluster/test_smoke.py",),
    ),
    _fault(
        "failed flush does not mark the directory",
        "4",
        "a node restarts from a log that may lack acknowledged entries",
        Edit(
            "zkv/server/store.py",
            "self.data_dir.mark_failed(error.what)\n            raise\n        if 0 <",
            "raise\n        if 0 <",
        ),
        _STORE,
    ),
    _fault(
        "flusher continues after a full disk",
        "6",
        "the log has a gap",
        Edit("zkv/server/flusher.py", "if self._error is None and ticket > self._dropped_up_to:", "if True:"),
        ("tests/server/test_flusher.py",),
    ),
    _fault(
        "node ignores its log at a start",
        "durable",
        "a kill of all processes loses acknowledged writes",
        Edit("zkv/server/node.py", "self.node.load(self.store.recovered.replicas,", "self.node.load({},"),
        ("tests/cluster/test_smoke.py",),
    ),
    _fault(
        "engine of an unrepaired replica is deleted",
        "77",
        "the only remains of damaged rows are lost",
        Edit("zkv/server/replaced_rows.py", "if any(map(_is_given_up, self._damaged)):", "if False:"),
        ("tests/cluster/test_damaged_rows.py",),
    ),
    _fault(
        "backup omits large values",
        "backups",
        "a restored table lacks its large values",
        Edit("zkv/backup/saving.py", "page if len(rows) < len(page) else ()", "()"),
        ("tests/cluster/test_backup_parts.py",),
    ),
    _fault(
        "backup omits TTLs",
        "backups",
        "a restored row never expires",
        Edit("zkv/backup/saving.py", "0 if entry.ttl_s is None else", "0 if True else"),
        _BACKUP,
    ),
    _fault(
        "restore ignores a failed write",
        "76",
        "an incomplete table replaces a complete one",
        Edit("zkv/backup/row_writer.py", "self.failure = self.failure or errors[0]", "pass"),
        ("tests/backup/test_row_writer.py",),
    ),
    _fault(
        "restore drops a declined block",
        "94",
        "a restored table lacks rows",
        Edit("zkv/backup/row_writer.py", "self._send(table, puts, request.rows, position)", "pass"),
        ("tests/backup/test_row_writer.py",),
    ),
    _fault(
        "restore loads the serving table",
        "76",
        "the switch replaces the restored rows by an empty table",
        Edit("zkv/backup/restoring.py", "{} if self._staged is None else self._staged.names", "{}"),
        _BACKUP,
    ),
    _fault(
        "restored table repeats versions",
        "versions",
        "an `if_version` from before the restore matches a later row",
        Edit("zkv/backup/restoring.py", "restored_version_floor(self._checked.header, int(time.time()))", "0"),
        _BACKUP,
    ),
)
