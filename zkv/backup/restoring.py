"""A restore in its steps: check the whole backup, compare it with the cluster, and only then write."""

import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from functools import partial
from itertools import groupby
from operator import itemgetter
from typing import Final, NamedTuple

import zkv
from zkv.backup import obstacles
from zkv.backup.ageing import Ageing
from zkv.backup.app_writer import AppWriter, SavedApp
from zkv.backup.archives import Archive, FileArchive, PartedArchive
from zkv.backup.cached_results import RestoredResults
from zkv.backup.collection_writer import CollectionWriter, namespace_of, require_writable
from zkv.backup.findings import Findings, has_findings
from zkv.backup.format import (
    ArchivedAccess,
    ArchivedRow,
    ArchivedTable,
    Content,
    Header,
    PieceSize,
    Rows,
    TenantHeader,
    rows_in,
)
from zkv.backup.gateway_reports import has_data
from zkv.backup.journal import Journal, Plan, TakenOver
from zkv.backup.obstacles import TableSize
from zkv.backup.piece_writer import PieceWriter, Written, write_all
from zkv.backup.queues import RestoredQueues
from zkv.backup.quotas import present_quotas, quotas_with_sizes, require_rights, restorable_quotas, restore_quotas
from zkv.backup.row_writer import RowWriter
from zkv.backup.selection import Selection, tenant_in
from zkv.backup.shared_writing import EARLY, Load, Shared, SharedWriting
from zkv.backup.shares import Sharing
from zkv.backup.staging import StagedTables
from zkv.backup.tables import create_table, raise_versions, require_nodes, restored_version_floor
from zkv.backup.tenant_writer import ChosenTenant, TenantWriter
from zkv.backup.users import has_users, restore_access
from zkv.client.callback_client import CallbackClient
from zkv.client.documents import blocking as documents
from zkv.core.apps.queues.task_rows import TaskRows
from zkv.core.apps.start import AppStart, create_documents_table
from zkv.core.apps.tasks import holds
from zkv.core.apps.tasks.inventory import stored_queues
from zkv.core.apps.tenants.tenant import Tenant
from zkv.core.formats import tenant_spellings
from zkv.core.formats.apps import app_prefix
from zkv.core.formats.documents import RESTORE_MARK
from zkv.core.formats.queues import PAUSED
from zkv.core.formats.redis import is_redis_database
from zkv.core.formats.tasks import hold_key
from zkv.core.protocol.quotas import Quota
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.keys import TABLE as DOCUMENTS
from zkv.documents.store.operations.collection_restores import SavedCatalogue, SavedCollection
from zkv.documents.store.operations.restored_ids import reserve_ids
from zkv.documents.store.operations.restores import (
    Namesakes,
    SavedRow,
    databases_in,
    restore_catalogue,
    rows_to_restore,
)
from zkv.errors import AccessDeniedError, NoSuchTable, NotPossible, OutOfDiskSpace, TableExists, ZkvError
from zkv.net import machine
from zkv.net.machine import now_ms

_STAGING_HINTS: Final[dict[type, str]] = {
    OutOfDiskSpace: "; if the disks cannot hold both copies, drop the old tables first",
    NoSuchTable: "; a long pause, another restore, or a flush of the old table can have ended this restore",
}

Report = Callable[[int], None]  # gets the number of rows so far


class Checked(NamedTuple):
    """The result of `check`: the selected parts of a backup that was read completely and found intact.

    `tables` maps the index of each selected table in the header to its description, under the name that it will get.
    `sizes` and `clocks` have, by that name, the size of each table and the clock rows of its queues. `source` is the
    path or URL of the backup. `collections` and `tenants` include those of `apps`. `ids` has the ids of the shared
    collections in a selected table `documents`. `pauses` has the tables and keys of the rows that pause queues, and
    `held_apps` the apps that must also hold their later queues. `running` names the selected apps and queues, as the
    backup does, whose saved jobs or schedules are not paused in it.
    """

    header: Header
    tables: dict[int, ArchivedTable]
    collections: dict[Namespace, SavedCollection]
    quotas: list[Quota]
    access: ArchivedAccess
    sizes: dict[str, TableSize]
    source: str
    clocks: dict[str, list[ArchivedRow]]
    apps: list[SavedApp]
    ids: set[bytes]
    pauses: set[tuple[str, bytes]]
    held_apps: set[str]
    tenants: list[ChosenTenant]
    running: set[str]

    @property
    def all_collections(self) -> list[SavedCollection]:
        """The `collections`, and those of the `tenants`."""
        return [*self.collections.values(), *[one for tenant in self.tenants for one in tenant.saved.collections]]


def check(
    archive: Archive, selection: Selection, report: Report, *, users: bool, sharing: Sharing | None = None
) -> Checked:
    """Read the whole backup to verify it, and collect what a restore needs to know before it writes.

    `report` gets the number of rows read so far. Without `users`, the result has no users and roles. A `sharing` of the
    archive needs a selection of whole tables. Raises InvalidRequest if the backup is damaged, or lacks a selected
    table, collection, app or tenant.
    """
    selection.check()
    names = {namespace_of(selection.new_name or name): namespace_of(name) for name in selection.collections}
    apps = [SavedApp(name, selection.new_name or name) for name in dict.fromkeys(selection.apps)]
    header, pieces = _skimmed(archive) if sharing is None else (sharing.shares.header, iter(()))
    tables = selection.tables_of(header)
    catalogue = SavedCatalogue(header.created_s, is_whole=not isinstance(header, TenantHeader))
    found, passed = Findings(tables, pauses_all=selection.pauses_tasks), archive.tell()
    if sharing is not None:
        assert selection.has_only_tables
        found.add_shares(sharing, report)
    for piece in pieces:
        before, passed = passed, archive.tell()
        found.add(piece, passed - before)
        report(found.rows)
        if selection.has_only_tables or isinstance(piece, PieceSize) or header.tables[piece.table].name != DOCUMENTS:
            continue
        catalogue.add((row.key, row.value) for row in (piece.rows if isinstance(piece, Rows) else [piece.row]))
        if apps:
            found.tasks.add(header.tables[piece.table], piece)
        for app in apps:
            app.add(header.tables[piece.table], piece, pauses_all=selection.pauses_tasks)
    for name in selection.collections:
        tenant_spellings.require_one_tenant(name, lambda app, tenant: tenant in catalogue.tenants_of(app))
    collections = {new: catalogue.find(old) for new, old in names.items()}
    for app in apps:
        collections |= app.find_collections(catalogue)
    access = header.access if users else ArchivedAccess()
    quotas = selection.quotas_of(header)
    chosen = _single_tenants(selection, catalogue) + [tenant for app in apps for tenant in app.tenants]
    running = {name for name in found.tasks.running if not apps or name in selection.apps}
    held = found.held_apps | {app.name for app in apps if app.is_copy or selection.pauses_tasks}
    source, sizes, clocks, ids, pauses = archive.name, found.sizes, found.clocks, found.ids, found.pauses
    return Checked(
        header, tables, collections, quotas, access, sizes, source, clocks, apps, ids, pauses, held, chosen, running
    )


def _single_tenants(selection: Selection, catalogue: SavedCatalogue) -> list[ChosenTenant]:
    holds_jobs = True if selection.pauses_tasks else None
    return [
        ChosenTenant(catalogue.find_tenant(app, name), app, selection.new_name or name, False, holds_jobs)
        for app, name in dict.fromkeys(map(tenant_in, selection.tenants))
    ]


def _skimmed(archive: Archive) -> tuple[Header, Iterator[Content | PieceSize]]:
    return archive.skim(has_findings) if isinstance(archive, FileArchive | PartedArchive) else archive.read()


class Restore:
    """One restore of a checked backup into a cluster.

    The constructor writes nothing. It compares the backup with the cluster, and raises TableExists if something needs
    `replace`, or an error of `obstacles`. Then the caller runs `restore_users`, and in the block of `running` first
    `prepare_tables` and then `write`.

    With `replace`, the rows go to staged tables, which replace the present ones at the end. If that is impossible, it
    fills only new and empty tables, or else raises NotPossible.

    `replaced` names the tables, apps, tenants and collections that will lose their rows. `skipped` names the tables
    whose saved quotas will not be set. Without an `ageing`, each row gets the TTL that the backup has.
    After `write`, `left_out` (see RowWriter) and `namesakes` say where clients have written meanwhile.

    With `shared`, several processes can write, and the restore continues an interrupted one with the same arguments.
    """

    def __init__(
        self,
        client: zkv.Client,
        checked: Checked,
        timeout_s: float,
        *,
        replace: bool,
        ageing: Ageing | None = None,
        shared: Shared | None = None,
    ) -> None:
        self.ageing = ageing or Ageing()
        self.left_out: Counter[str] = Counter()
        self.namesakes = Namesakes([], [])
        self._client, self._checked, self._timeout_s, self._replace = client, checked, timeout_s, replace
        shard_map = client.shard_map()
        obstacles.require_finished(shard_map, checked.header)
        of_apps = [key for app in checked.apps for key in app.pauses]
        obstacles.require_pauses(shard_map, [*map(itemgetter(1), checked.pauses), *of_apps])
        existing = {info.name for info in shard_map.tables}
        present = [table for table in checked.tables.values() if table.name in existing]
        self._usable = {table.name for table in present if not replace and self._is_usable(table)}
        self._shared, self._journal = shared, self._journal_of(shared, is_aged=ageing is not None)
        if is_continued_in_place := self._continues_in_place():
            self._usable = {table.name for table in present}
        self._dropped = [table.name for table in present if table.name not in self._usable]
        if self._dropped and not replace:
            what = f"the cluster has tables of the backup already: {', '.join(self._dropped)}"
            raise TableExists(what, advice="--replace replaces them")
        self._collections = CollectionWriter(client, checked.collections)
        self._apps = AppWriter(client, checked.apps)
        self._tenants = TenantWriter(client, checked.tenants)
        self._written = Written()
        self._results = RestoredResults(client, self._written.results)
        self._queues = RestoredQueues(client)
        self._quotas = restorable_quotas(client, checked.quotas, {table.name for table in checked.tables.values()})
        self.replaced = [
            *self._dropped,
            *self._apps.present(replace=replace),
            *self._tenants.present(replace=replace),
            *self._collections.present(replace=replace),
        ]
        require_nodes(client, [one for one in checked.tables.values() if one.name not in self._usable], timeout_s)
        self.skipped = [quota.name for quota in checked.quotas if quota not in self._quotas]
        self._has_written = False
        self._sizes = {table: checked.sizes[table.name] for table in checked.tables.values()}
        self._staged: StagedTables | None = None
        self._leftovers: list[str] = []  # staged by earlier restores
        self._has_restored_users = False
        self._require_no_obstacles()
        if replace and checked.tables and not is_continued_in_place:
            self._choose_way(StagedTables(client, list(self._sizes), timeout_s, self._journal.restore))

    def _journal_of(self, shared: Shared | None, *, is_aged: bool) -> Journal:
        if shared is None:
            return Journal(self._client, None, self._timeout_s)
        shares, checked = shared.sharing.shares, self._checked
        pauses = sorted(checked.pauses), sorted(checked.held_apps)
        subject = shares.identity, shares.sizes, checked.tables, pauses, self._replace, is_aged
        return Journal(self._client, subject, self._timeout_s)

    def _continues_in_place(self) -> bool:
        """Whether an earlier attempt has written into the present tables, and nobody has emptied one since."""
        if self._journal.plan is None or self._journal.plan.is_staged:
            return False
        if all(map(self._is_usable, self._checked.tables.values())) or self._journal.finds_emptied_table(EARLY):
            self._journal.ignore_earlier()
        return self._journal.plan is not None

    @property
    def is_staged(self) -> bool:
        """Whether the rows go to staged tables."""
        return self._staged is not None

    def count_done(self) -> int:
        """Return the number of shares that earlier attempts have written."""
        return len(self._journal.recorded(EARLY))

    def _require_no_obstacles(self) -> None:
        client, sizes = self._client, self._checked.sizes
        lifted = {quota.name for quota in self._quotas}
        kept = {name for name in sizes if name not in lifted and (name in self._usable or is_redis_database(name))}
        quotas = present_quotas(client, self._timeout_s) if kept else []
        obstacles.require_quotas([quota for quota in quotas if quota.name in kept], sizes)
        if self.replaced:
            shared = [DOCUMENTS] if self._checked.collections or self._checked.apps or self._checked.tenants else []
            obstacles.require_majorities(client.shard_map(), obstacles.node_statuses(client), self._dropped + shared)
        if self._dropped and (collections := self._checked.all_collections):
            size = sum([saved.size for saved in collections])
            obstacles.require_room_for_collections(quotas_with_sizes(client, self._timeout_s), size)

    def _choose_way(self, staged: StagedTables) -> None:
        """Use the staged tables if possible. Raises NotPossible if the rows could only be written after a drop."""
        why, self._leftovers = staged.why_impossible(), staged.leftovers()
        advice = "restore the other tables with --table" if why else "free disk space or add nodes"
        if self._dropped:
            disks = self._client.shard_map(), obstacles.node_statuses(self._client), self._sizes
            obstacles.require_disk_space(*disks, [*self._dropped, *self._leftovers])
            if not why and obstacles.missing_bytes(*disks, self._leftovers):
                why = "the disks lack the space for both the old and the restored rows"
        if not why:
            self._staged = staged
            return
        self._journal.ignore_earlier()
        self._usable = {table.name for table in self._sizes if table.name in self._dropped and self._is_usable(table)}
        if names := ", ".join([name for name in self._dropped if name not in self._usable]):
            advice += f", or give up the old rows: run `zkv table drop` for {names}, and repeat the command"
            raise NotPossible(f"the old tables cannot stay until the new ones are complete: {why}", advice=advice)

    def restore_users(self) -> None:
        """Restore the users and roles, unless they can wait for the switch.

        The first users of a cluster cannot wait, because gateways must require a login before any row is readable.
        """
        access = self._checked.access
        if (access.users or access.roles) and (self._staged is None or not has_users(self._client)):
            restore_access(self._client, access, replace=self._replace)
            self._has_restored_users = True

    def running(self) -> AbstractContextManager[None]:
        """Keep the staged tables during the block, and drop them if it ends before their switch, for good."""
        return nullcontext() if self._staged is None else self._staged.kept(lambda: self._journal.is_open)

    def prepare_tables(self) -> None:
        """Create the tables for the restored rows, with versions above all versions of the saved cluster."""
        floor = restored_version_floor(self._checked.header, int(time.time()))
        if self._checked.apps:  # the keys and the tokens of jobs are versions
            with suppress(TableExists):
                self._client.ask(create_documents_table(machine.random)).result()
            self._client.get(b"/", table=DOCUMENTS)  # waits until the map has the table
            raise_versions(self._client, DOCUMENTS, floor, self._timeout_s)
        for tenant in self._checked.tenants[:1]:  # creates the table if it is missing
            documents.run(self._client.ask, AppStart(tenant.app, self._timeout_s, now_ms, machine.random).steps())
        if self._staged is not None:
            require_writable(self._client, self._checked.collections)
            require_rights(self._client, self._quotas, self._staged.names)
        with self.begun():
            self._journal.drop_others(self._checked.sizes)
            if self._journal.plan is not None:
                self._continue(self._journal.plan, floor)
            elif self._staged is None:
                self._prepare_in_place(floor)
            else:
                self._staged.create(floor)  # the coordinator then drops the leftovers
                obstacles.await_disk_space(self._client, self._sizes, self._timeout_s)
            names = self._checked.sizes if self._staged is None else self._staged.names.values()
            self._journal.begin(names, self._queues.changes, is_staged=self.is_staged)

    def _continue(self, plan: Plan, floor: int) -> None:
        if self._staged is None:
            self._has_written = True
            self._queues.continue_with(plan.queues, self._checked.clocks)
        else:
            self._staged.continue_with({name: table for name, (table, _) in plan.tables.items()})
        for name in plan.tables:  # the saved cluster can have gone on meanwhile
            raise_versions(self._client, name, floor, self._timeout_s)

    def _prepare_in_place(self, floor: int) -> None:
        """Create the missing tables, lift the limits of the quotas to be restored, and write the clocks of queues."""
        for name in self._leftovers:
            with suppress(NoSuchTable):
                self._client.drop_table(name, timeout_s=self._timeout_s)
        for table in self._checked.tables.values():
            if table.name not in self._usable:
                self._create(table)
        restore_quotas(self._client, self._quotas, with_limits=False)
        for table in self._checked.tables.values():
            self._start_queue_clocks(table)
            raise_versions(self._client, table.name, floor, self._timeout_s)
            self._queues.note_early_jobs(table)
        if self._checked.ids:
            self._reserve_ids()

    def _reserve_ids(self) -> None:
        self._has_written = with_users = True
        with suppress(AccessDeniedError):
            with_users = has_users(self._client)
        documents.run(self._client.ask, reserve_ids(self._checked.ids, has_users=with_users))

    def row_writer(self, driver: CallbackClient, is_interrupted: Callable[[], bool]) -> RowWriter:
        """Return a writer for `write`, which raises TakenOver if another attempt continues this restore."""
        writer = RowWriter(driver, is_interrupted)
        if self._journal.turn is not None:
            self._journal.turn.join(self._client, writer)
        return writer

    def write(self, archive: Archive, writer: RowWriter, report: Report) -> int:
        """Write the selected rows of the backup, and return their number. `report` gets the number so far.

        This then completes the restore. A failed write raises its ZkvError. After an interruption, this returns the
        number of rows read so far, and leaves the restore incomplete.
        """
        self._has_written = True
        writer.staged_names = {} if self._staged is None else self._staged.names
        writer.whole_tables = {table.name for table in self._checked.tables.values()}
        writer.guarded_tables = set() if self._replace else writer.whole_tables
        self._pause(writer, self._checked.pauses)
        if self._staged is None:
            self._hold_apps(writer)
        with self._collections.temporary(), self._tenants.loading():
            last = self._write_before_catalogue(archive, writer, report)
            rows = self._written.rows
            if not writer.stops:
                self._journal.close()
            if self._staged is not None and not writer.stops:
                catalogue = [ArchivedRow(key, value, 0, ttl_ms) for key, value, ttl_ms in rows_to_restore(last)]
                write_all(writer, DOCUMENTS, catalogue)
                self._hold_apps(writer)
            if self._replace and not writer.stops:
                self._apps.clear(self._checked.collections, self._renew)
            rows += self._write_apps(archive, writer, results=True)
            if not writer.stops:
                self._show(last)
        rows += self._write_apps(archive, writer, results=False)
        if not writer.stops:
            self._complete()
        self.left_out = writer.left_out + Counter(self._written.left_out)
        return rows + self._tenants.job_rows - self.ageing.ended - self.left_out.total()

    def _write_before_catalogue(self, archive: Archive, writer: RowWriter, report: Report) -> list[SavedRow]:
        """Run the first three steps of `piece_writer`, and return the rows of the last one."""
        checked, written, pieces, shared = self._checked, self._written, self._piece_writer(writer), None
        tables = {table.name: table for table in [*checked.header.tables, *checked.tables.values()]}
        if self._shared is None:
            for table, piece in self._selected(archive, writer):
                pieces.write_early(table, piece)
                report(written.rows)
        else:
            load = Load(checked.tables, self._queues.changes, self.ageing)
            shared = SharedWriting(self._shared, self._journal, load, writer)
            shared.write_early(written, report)
        pieces.write_second(tables)
        if written.has_late and not writer.stops:
            self._write_late(archive, writer) if shared is None else shared.write_late(written)
        self.ageing.ended += written.ended
        return pieces.catalogue(tables)

    def _piece_writer(self, writer: RowWriter) -> PieceWriter:
        return PieceWriter(writer, self._queues.changes, self.ageing, self._written)

    @property
    def held_tenants(self) -> list[Tenant]:
        """The restored tenants whose jobs wait for a release."""
        return self._tenants.held

    def _write_apps(self, archive: Archive, writer: RowWriter, *, results: bool) -> int:
        """Read the backup again, write the selected apps' cached results or else their jobs, and count these rows.

        Results must precede their collections (see `cached_results`). Jobs must follow them, or a worker could change
        a collection that is about to be replaced.
        """
        apps = [app for app in self._checked.apps if (app.has_results if results else app.has_jobs)]
        if not apps or writer.stops:
            return 0
        place, table = next(one for one in enumerate(self._checked.header.tables) if one[1].name == DOCUMENTS)
        writer.guarded_tables = set() if self._replace else {*writer.guarded_tables, DOCUMENTS}
        for app in () if results else apps:
            self._pause(writer, {(DOCUMENTS, key) for key in app.pauses})
            self._queues.start_clocks(DOCUMENTS, app.clocks)
            self._queues.note_early_jobs(table, app_prefix(app.name))
        rows, pieces = 0, self._piece_writer(writer)
        for piece in self._pieces(archive, writer):
            for moved in [app.moved(piece, results=results) for app in apps if piece.table == place]:
                pieces.write(table, moved)
                rows += rows_in(moved)
        writer.finish()
        return rows

    def _pause(self, writer: RowWriter, pauses: set[tuple[str, bytes]]) -> None:
        for table, some in groupby(sorted(pauses), itemgetter(0)):
            write_all(writer, table, [ArchivedRow(key, PAUSED, 0, 0) for _, key in some])

    def _hold_apps(self, writer: RowWriter) -> None:
        """Write the holds of a whole table. Pause the present queues too, whose workers have read the hold already."""
        apps = sorted(self._checked.held_apps) if DOCUMENTS in writer.whole_tables else []
        write_all(writer, DOCUMENTS, [ArchivedRow(hold_key(app), holds.ALL, 0, 0) for app in apps])
        with suppress(NoSuchTable):
            found = [TaskRows(app, one) for app in apps for one in documents.run(self._client.ask, stored_queues(app))]
            self._pause(writer, {(DOCUMENTS, rows.pause_key) for rows in found})

    def _show(self, catalogue: list[SavedRow]) -> None:
        """Show the written tables and collections to clients, and delete the cached results that this outdates."""
        apps = {app.name for app in self._checked.apps}
        shared = {name.database for name in self._checked.collections}
        databases = shared | apps | {tenant.app for tenant in self._checked.tenants}
        if self._staged is None:
            self.namesakes = documents.run(self._client.ask, restore_catalogue(catalogue, documents.environment))
            if self._checked.ids:
                self._client.delete(RESTORE_MARK, table=DOCUMENTS)
            databases |= databases_in(row.key for row in catalogue)
        else:
            self._staged.switch([quota.name for quota in self._quotas])
        try:
            self._apps.restore_placements(replace=self._replace)
            self._collections.finish(replace=self._replace)
            self._apps.create_views()
            self._apps.pause_jobs(self._checked.held_apps)
            self._tenants.finish(replace=self._replace)
        finally:
            for database in sorted(databases):
                self._results.delete_others(database)
            for database in sorted(shared - apps):
                self._results.delete_those_of_tenants(database)

    def _complete(self) -> None:
        """Set the quotas and then the users, which can change the password or the rights of this client."""
        restore_quotas(self._client, self._quotas, with_limits=True)
        if not self._has_restored_users:
            restore_access(self._client, self._checked.access, replace=self._replace)

    @property
    def unfinished(self) -> str:
        """The advice for a restore that stops now: what state it leaves, and how to complete it.

        The text names the backup's file, because the newest backup of the location may be another one by then.
        """
        if not self._checked.tables and not self._checked.apps:
            parts = "collection and tenant" if self._checked.tenants else "collection"
            return f"each {parts} is restored or unchanged: repeat the command"
        state = "no table was dropped, but the restore is incomplete"
        if self._staged is not None:
            state = self._staged_state(self._staged)
        if self._checked.apps:
            state += "; the apps can lack collections and jobs"
        if self._journal.is_open:
            repeat = f"for a day, the same command with the backup {self._checked.source} continues the restore"
            return f"{state}; {repeat}, and `zkv table drop {self._journal.name}` gives that up"
        return f"{state}; the same command with --replace and the backup {self._checked.source} completes the restore"

    def _staged_state(self, staged: StagedTables) -> str:
        rest = "quotas, users and single collections may not be restored"
        if staged.has_switched:
            return f"the tables are restored, but {rest}"
        if staged.may_have_switched:
            return f"all rows are loaded, and the cluster finishes a switch that has begun, but {rest}"
        return f"no table was changed{', but the users are restored' if self._has_restored_users else ''}"

    def _renew(self) -> None:
        self._collections.renew()
        self._tenants.renew()

    def _pieces(self, archive: Archive, writer: RowWriter) -> Iterator[Content]:
        for piece in archive.read()[1]:
            self._renew()
            writer.keep_up()
            if writer.stops:
                return
            yield piece

    def _selected(self, archive: Archive, writer: RowWriter) -> Iterator[tuple[ArchivedTable, Content]]:
        """Yield the selected pieces of the backup with their tables, under their new names, until the writer stops.

        It writes the jobs of the selected tenants itself, so it may run only once.
        """
        for piece in self._pieces(archive, writer):
            if (table := self._checked.tables.get(piece.table)) is not None:
                yield table, piece
            elif (saved := self._checked.header.tables[piece.table]).name == DOCUMENTS:
                if self._checked.collections:
                    yield saved, self._collections.moved(piece)
                if self._checked.tenants:
                    yield saved, self._tenants.moved(piece)
                    self._tenants.write_jobs(piece, partial(self.ageing.piece, saved))

    def _write_late(self, archive: Archive, writer: RowWriter) -> None:
        pieces = self._piece_writer(writer)
        for piece in self._pieces(archive, writer):
            if (table := self._checked.tables.get(piece.table)) is not None:
                pieces.write_late(table, piece)
        writer.finish()

    @contextmanager
    def begun(self) -> Iterator[None]:
        """Make each ZkvError or OSError of the block say what state the restore leaves, and how to complete it.

        That text replaces the advice of a ZkvError, whose effect becomes "unknown" once a table can have changed.
        """
        try:
            yield
        except TakenOver:
            raise
        except ZkvError as error:
            staged = self._staged
            if staged is not None and type(error) in _STAGING_HINTS:  # the tables fill the disks, or are gone
                self._journal.abandon()
            if staged is None or (self._checked.apps and self._has_written):
                stated = error.with_effect("unknown" if self._has_written else error.effect)
            else:
                stated = error.with_effect(
                    "unknown" if staged.may_have_switched or self._has_restored_users else "none"
                )
            stated.advice = self.unfinished
            if staged is not None and not staged.may_have_switched:
                stated.advice += _STAGING_HINTS.get(type(error), "")
            raise stated from None
        except OSError as error:
            error.strerror = f"{error.strerror or error}; {self.unfinished}"
            raise

    def _create(self, table: ArchivedTable) -> None:
        """Create a table, or accept an empty table with the same partitioner and delimiter.

        A gateway may have created the table meanwhile, and a new cluster creates its default table after some seconds.
        """
        try:
            create_table(self._client, table, self._timeout_s)
        except TableExists:
            if not self._is_usable(table):
                raise

    def _start_queue_clocks(self, table: ArchivedTable) -> None:
        clocks = self._checked.clocks[table.name]
        self._has_written |= bool(clocks)
        self._queues.start_clocks(table.name, clocks)

    def _is_usable(self, table: ArchivedTable) -> bool:
        """Return whether the existing table is empty and has the saved partitioner and delimiter.

        The rows of idle gateways do not count. The numbers of replicas and shards are not compared.
        """
        if has_data(self._client, table.name):
            return False
        info = next(info for info in self._client.shard_map().tables if info.name == table.name)
        return (info.partitioner, info.delimiter) == (table.partitioner, table.delimiter)
