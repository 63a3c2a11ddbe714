"""What `zkv restore` prints at its end, or in place of the restore with `--dry-run`."""

import shlex
from collections import Counter
from collections.abc import Mapping, Sequence

from zkv.backup.points.timeline import shown_time
from zkv.backup.restoring import Checked
from zkv.cli.backups import backup_options as b
from zkv.cli.render import note, print_json
from zkv.client.client import Client
from zkv.client.tenant_grants import tenants_of
from zkv.core.apps.tenants.tenant import Tenant
from zkv.core.formats.apps import TABLE, partition_of
from zkv.documents.store.operations.restores import Namesakes
from zkv.errors import ZkvError


def note_held_jobs(checked: Checked, held_tenants: Sequence[Tenant]) -> None:
    """Say which restored jobs do not run, and what lets them."""
    pauses = checked.pauses | {(TABLE, key) for app in checked.apps if not app.is_copy for key in app.pauses}
    counts = Counter([table for table, key in pauses if not partition_of(key)])  # partitions have copies
    for table, paused in sorted(counts.items()):
        note(f"zkv: paused queues: {paused}; `zkv queues --table {table}` lists them")
    for name in sorted(checked.held_apps):
        note(f"zkv: the app {name} runs no jobs and schedules until `zkv queues resume QUEUE --app {name}`")
    for one in held_tenants:
        note(f"zkv: the tenant {one.name!r} of app {one.app} runs no jobs until `zkv tenants release-jobs`")
    for name in [one.name for one in checked.tenants if one.name != one.saved.name]:
        note(f"zkv: until then, reports over all tenants and iteration over `app.tenants` leave out {name!r}")


def note_writes_of_clients(left_out: Mapping[str, int], namesakes: Namesakes) -> bool:
    """Say where the backup has met the writes of clients, and return whether it has."""
    for table, rows in left_out.items():
        what = f"{b.counted(rows, 'saved row')} of {table} left out, because clients have written the same keys"
        note(f"zkv: {what}; `--table {table} --as NAME` restores all rows beside it")
    for name, aside in namesakes.renamed:
        note(f"zkv: clients have created {name} during the restore; what they have written is in {aside}")
    for one in namesakes.tenants:
        option = f"--tenant {shlex.quote(f'{one.app}/{one.name}')}"
        what = f"the saved tenant {one.name!r} is left out, because a client has created that name"
        note(f"zkv: {what}; restore it by {option}, with --as NAME or --replace")
    return bool(left_out or namesakes.renamed or namesakes.tenants)


def note_ended_rights(client: Client, checked: Checked, *, has_replaced: bool) -> None:
    """Say which rights on single tenants must be granted again, because these tenants have other IDs now."""
    is_whole = checked.access.roles or any(one.name == TABLE for one in checked.tables.values())
    if not (is_whole or checked.tenants):
        return
    try:
        roles = client.access_rules().policy.roles
        tenants = tenants_of(client, roles)
    except ZkvError:  # only an administrator can read the roles, and the restore can have ended this login
        if has_replaced:
            note("zkv: a right on a replaced tenant can have ended; `zkv role list` shows which to grant again")
        return
    restored = {(one.app, one.name) for one in checked.tenants}
    for role, one in [(each.name, tenants.get(grant.tables)) for each in roles for grant in each.grants]:
        if one is not None and one.state == "replaced" and (is_whole or (one.app, one.name) in restored):
            command = f"zkv role grant {role} read --tenant {shlex.quote(f'{one.app}/{one.name}')}"
            note(f"zkv: the role {role} has lost its right on the tenant {one.name!r}; grant it again: {command}")


def print_result(source: str, checked: Checked, rows: int, ended: int, *, as_json: bool) -> None:
    """Print the summary of a restore that has written `rows`, and has left out `ended` rows for their TTLs."""
    if ended:
        note(f"zkv: {b.counted(ended, 'row')} left out, whose TTL has ended since the backup")
    names = _names(checked)
    if as_json:
        print_json({"file": source, "rows": rows, **names, **({"ended": ended} if ended else {})})
    else:
        note(f"{b.summary(rows, **names)} restored")


def print_plan(source: str, checked: Checked, replaced: Sequence[str], *, as_json: bool) -> None:
    """Print what a restore would write, and what would lose its rows."""
    saved, names = shown_time(checked.header.created_s * 1_000), _names(checked)
    if as_json:
        print_json({"file": source, "saved": saved, **names, "replaced": list(replaced)})
        return
    note(f"{source} was saved at {saved}, and is intact")
    for kind in filter(names.get, names):
        note(f"would restore {kind}: {', '.join(names[kind])}")
    if replaced:
        note(f"would replace all rows of: {', '.join(replaced)}")
    note("nothing was changed")


def _names(checked: Checked) -> dict[str, list[str]]:
    parts = {
        "collections": [*map(str, checked.collections)],
        "apps": [app.name for app in checked.apps],
        "tenants": [f"{one.app}/{one.name}" for one in checked.tenants],
    }
    tables, users = [one.name for one in checked.tables.values()], [user.name for user in checked.access.users]
    return {"tables": tables, "users": users, **{kind: some for kind, some in parts.items() if some}}
