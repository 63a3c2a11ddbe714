"""Faults in the storage of backups."""

from tests.mutants.mutant import Edit, Mutant

_WHY = "the simulator has no files of backups"

FAULTS = (
    Mutant(
        "restore keeps the cached results of replaced documents",
        "backups",
        "an app shows a stale page after a restore",
        (Edit("zkv/backup/restoring.py", "self._results.delete_others(database)", "pass"),),
        seeds=0,
        tests=("tests/cluster/test_app_restores.py",),
        why=_WHY,
    ),
    Mutant(
        "replaced tables leave the map before their switch",
        "76",
        "a key of both copies is read as absent",
        (Edit("zkv/core/coordinator/admin/drops.py", "gone - self._kept_for_switches(gone)", "gone"),),
        seeds=40,
        tests=("tests/core/coordinator/test_switches.py",),
        include=("crossed", "restore", "majority outage"),
    ),
    Mutant(
        "retention reads no backup",
        "retention",
        "only a damaged backup is left",
        (Edit("zkv/backup/retention.py", "if is_good(series[count - 1]):", "if series:"),),
        seeds=0,
        tests=("tests/backup/test_retention.py",),
        why=_WHY,
    ),
    Mutant(
        "retention counts all clusters together",
        "87",
        "a rebuilt cluster deletes the real backups",
        (Edit("zkv/backup/retention.py", "(backup.series, found.clusters[backup.name])", '(backup.series, "")'),),
        seeds=0,
        tests=("tests/backup/test_owners.py",),
        why=_WHY,
    ),
    Mutant(
        "restored copy keeps the location",
        "87",
        "a restore takes the backup of a staging cluster",
        (Edit("zkv/backup/owners/claims.py", "last_ms[owner] <= claim.after_ms", "True"),),
        seeds=0,
        tests=("tests/backup/test_owners.py",),
        why=_WHY,
    ),
    Mutant(
        "all chunks of an encrypted backup have one number",
        "backups",
        "chunks can be moved, and a nonce is used twice",
        (Edit("zkv/backup/encryption.py", 'number.to_bytes(11, "big")', "bytes(11)"),),
        seeds=0,
        tests=("tests/backup/test_encryption.py",),
        why=_WHY,
    ),
    Mutant(
        "restore checks only the header",
        "backups",
        "a cut backup replaces a table",
        (Edit("zkv/backup/restoring.py", "    for piece in pieces:", "    for piece in ():"),),
        seeds=0,
        tests=("tests/backup/test_refusals.py",),
        why=_WHY,
    ),
    Mutant(
        "restore writes pages before their metadata row",
        "backups",
        "the sweeper deletes pages of a restored Redis key",
        (Edit("zkv/backup/page_order.py", "is_late = bool(prefix) and", "is_late = False and"),),
        seeds=0,
        tests=("tests/backup/test_page_order.py",),
        why=_WHY,
    ),
)
