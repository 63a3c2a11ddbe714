"""Which tables of a backup are restored, and under which names."""

import shlex
from collections.abc import Sequence
from typing import NamedTuple

from msgspec import structs

from zkv.backup.format import ArchivedTable, Header, HeaderWithQuotas, TenantHeader
from zkv.client.tenants.context import name_text
from zkv.core.apps.start import require_app_name
from zkv.core.client import admin
from zkv.core.formats import tenant_spellings, tenants
from zkv.core.formats.redis import is_redis_database
from zkv.core.formats.tables import is_of_gateways
from zkv.core.protocol.quotas import Quota
from zkv.core.staged_names import staged
from zkv.documents.store.layout.keys import TABLE as DOCUMENTS
from zkv.errors import InvalidRequest


class Selection(NamedTuple):
    """What the user has chosen to restore, by `--table`, `--collection`, `--app`, `--tenant` and `--as`.

    If nothing is named, the whole backup is selected. `new_name` is allowed only with a single table, collection, app
    or tenant, which it renames. With `pauses_tasks`, the restored queues of tasks are paused. With
    `runs_tasks`, they run even in another cluster than the saved one.
    """

    tables: Sequence[str] = ()
    collections: Sequence[str] = ()
    new_name: str | None = None
    apps: Sequence[str] = ()
    pauses_tasks: bool = False
    tenants: Sequence[str] = ()
    runs_tasks: bool = False

    @property
    def is_all(self) -> bool:
        """Whether the whole backup is selected, because nothing is named."""
        return not (self.tables or self.collections or self.apps or self.tenants)

    @property
    def is_copy(self) -> bool:
        """Whether the one selected part gets another name than it has."""
        names = (*self.tables, *self.collections, *self.apps, *[tenant_in(one)[1] for one in self.tenants])
        return self.new_name not in (None, *names)

    @property
    def has_only_tables(self) -> bool:
        """Whether no single collection, app or tenant is selected."""
        return not (self.collections or self.apps or self.tenants)

    def check(self) -> None:
        """Raise InvalidRequest if the options contradict each other, or if the new name of a table is not allowed."""
        parts = [*self.collections, *self.apps, *self.tenants]
        if parts and DOCUMENTS in self.tables:
            what = f"the table {DOCUMENTS} has all collections and apps"
            raise InvalidRequest(what, advice=f"give either --table {DOCUMENTS}, or --collection, --app and --tenant")
        if self.new_name is not None and len(self.tables) + len(parts) != 1:
            advice = "give one --table, --collection, --app or --tenant"
            raise InvalidRequest("--as is the new name of one table", advice=advice)
        self._check_tenants()
        has_apps = self.is_all or self.apps or DOCUMENTS in self.tables
        if self.pauses_tasks and not (has_apps or self.tenants):
            raise InvalidRequest(
                "--pause-tasks pauses only restored queues", advice="add --app, or use `zkv queues pause`"
            )
        if self.runs_tasks and self.pauses_tasks:
            raise InvalidRequest("--run-tasks contradicts --pause-tasks", advice="give one of them")
        if self.runs_tasks and (self.tenants or self.is_copy or not has_apps):
            advice = "leave it out; a copy runs its jobs after `zkv queues resume` or `zkv tenants release-jobs`"
            advice = "restore the apps and the tenants by two commands" if self.apps and self.tenants else advice
            raise InvalidRequest("--run-tasks is only for whole apps under their own names", advice=advice)
        for name in self.apps:
            require_app_name(name)
            require_app_name(name if self.new_name is None else self.new_name)
        if self.new_name is not None and self.tables:
            _check_new_name(self.tables[0], self.new_name)

    def _check_tenants(self) -> None:
        for app, name in map(tenant_in, self.tenants):
            name_text(name if self.new_name is None else self.new_name)
            if app in self.apps:
                raise InvalidRequest(f"--app {app} includes its tenants", advice="give either --app or --tenant")
        for name in self.collections:
            if tenants.tenant_of(tenant_spellings.split(self.new_name or name)[0]):
                advice = "restore the tenant by --tenant, or the collection into another database by --as"
                raise InvalidRequest("a single collection cannot be restored into a tenant", advice=advice)

    def tables_of(self, header: Header) -> dict[int, ArchivedTable]:
        """Return the selected tables under their new names, by their index in the header.

        Raises InvalidRequest if the backup lacks a selected table, or has only a tenant of it.
        """
        if isinstance(header, TenantHeader) and (self.is_all or self.tables or self.apps):
            option = shlex.quote(f"{header.app}/{header.tenant}")
            what = f"the backup has only the tenant {header.tenant!r} of app {header.app}"
            raise InvalidRequest(what, advice=f"restore it by --tenant {option}")
        names = [table.name for table in header.tables]
        if missing := [name for name in self.tables if name not in names]:
            hint = "; a collection needs --collection" if DOCUMENTS in names and "." in missing[0] else ""
            raise InvalidRequest(f"the backup has no table {missing[0]}", advice=f"it has {', '.join(names)}{hint}")
        return {
            place: structs.replace(table, name=self.new_name or table.name)
            for place, table in enumerate(header.tables)
            if table.name in self.tables or (self.is_all and not staged(table.name))  # an old backup can have some
        }

    def quotas_of(self, header: Header) -> list[Quota]:
        """Return the saved quotas of the selected tables, under the tables' new names."""
        saved = header.quotas if isinstance(header, HeaderWithQuotas) else ()
        chosen = [quota for quota in saved if self.is_all or quota.name in self.tables]
        return [structs.replace(quota, name=self.new_name or quota.name) for quota in chosen]


def tenant_in(option: str) -> tuple[str, str]:
    """Split APP/NAME at its first "/". Raises InvalidRequest."""
    app, slash, name = option.partition("/")
    if not slash:
        raise InvalidRequest(f"{option!r} is not a tenant of an app", advice="write APP/NAME, such as billing/acme")
    require_app_name(app)
    return app, name_text(name)


def _check_new_name(old: str, new: str) -> None:
    admin.create_table(new, 0)  # refuses an invalid name
    if old == new or (is_redis_database(old) and is_redis_database(new)):
        return
    if is_redis_database(old) or is_redis_database(new):
        what = "a Redis database has a layout of its own, which gateways read only in redis-0 to redis-15"
        raise InvalidRequest(what, advice="give two such names, or none")
    for name in filter(is_of_gateways, (old, new)):
        advice = "--collection with --as renames a collection" if name == DOCUMENTS else "restore it under its name"
        raise InvalidRequest(f"gateways find the table {name} by its name, and need its layout", advice=advice)
