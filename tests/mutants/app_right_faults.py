"""Faults by which the user of one app reaches the rows of another."""

from tests.mutants.mutant import Edit, Mutant

_RIGHTS = "zkv/core/node/app_rights/"


def _fault(name: str, edit: Edit, test: str = "tests/core/node/test_app_rights.py") -> Mutant:
    harm = "a user reads or changes another app's rows"
    return Mutant(name, "79", harm, (edit,), seeds=0, tests=(test,), why="simulated clients have no rights on apps")


FAULTS = (
    _fault(
        "owner of a collection never expires",
        Edit(_RIGHTS + "owner_leases.py", " or now_ms >= lease.asked_ms + OWNER_LEASE_MS", ""),
    ),
    _fault("app lists any unlisted id", Edit(_RIGHTS + "row_needs.py", "if collection == new_id(", "if new_id(")),
    _fault("app reads the rows of an unlisted id", Edit(_RIGHTS + "app_access.py", "elif has_rows:", "elif False:")),
    _fault(
        "range of an app has no end",
        Edit(_RIGHTS + "row_needs.py", 'elif not b"" < end <=', "elif not end <="),
    ),
    _fault(
        "snapshot shows the clients of other apps",
        Edit("zkv/core/node/read_views/read_views.py", "masked(one) if table == masked_table else one", "one"),
    ),
    _fault(
        "rename returns before the old right ends",
        Edit("zkv/documents/store/catalogue/new_owners.py", "OWNER_LEASE_END_MS / 1_000", "0"),
        "tests/documents/store/test_rows_of_apps.py",
    ),
)
