"""Faults by which the user of one app reaches the rows of another."""

from tests.mutants.mutant import Edit, Mutant

_RIGHTS = "zkv/core/node/app_rights/"
_LISTINGS = "tests/core/node/test_single_listings.py"


def _fault(name: str, edit: Edit, test: str = "tests/core/node/test_app_rights.py") -> Mutant:
    harm = "a user reads or changes another app's rows"
    return Mutant(name, "79", harm, (edit,), seeds=0, tests=(test,), why="simulated clients have no rights on apps")


FAULTS = (
    _fault(
        "app lists an id twice", Edit(_RIGHTS + "single_listings.py", "collection in released or", "True or"), _LISTINGS
    ),
    _fault(
        "app creates an id twice",
        Edit(_RIGHTS + "single_listings.py", "if collection in self._pending", "if False"),
        _LISTINGS,
    ),
    _fault("app writes into a restore", Edit(_RIGHTS + "catalogue_index.py", "else RESTORING", "else ()"), _LISTINGS),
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
        Edit("zkv/core/node/read_views/read_views.py", "masked_table in (table, pin.table)", "masked_table == table"),
    ),
    _fault(
        "rename returns before the old right ends",
        Edit("zkv/documents/store/operations/collection_commands.py", "OWNER_LEASE_END_MS / 1_000", "0"),
        "tests/documents/store/test_rows_of_apps.py",
    ),
)
