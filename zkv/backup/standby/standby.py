"""The process that may change a standby: it loads a point, applies later ones, and completes what another has begun."""

import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from secrets import randbits
from typing import Final, NamedTuple

from msgspec.structs import replace

import zkv
from zkv.backup import obstacles
from zkv.backup.format import Header
from zkv.backup.points.segment import read_segment
from zkv.backup.points.stored import PointArchive
from zkv.backup.points.timeline import PointName
from zkv.backup.quotas import present_quotas, restore_quotas
from zkv.backup.restoring import Restore, check
from zkv.backup.selection import Selection
from zkv.backup.shared_writing import Shared
from zkv.backup.shares import sharing_of
from zkv.backup.standby import applying
from zkv.backup.standby.journal import TABLE, Applying, Copy, Journal, Reloading, State, copy_of
from zkv.backup.standby.source import Source
from zkv.backup.tables import create_table, raise_versions, require_nodes, restored_version_floor
from zkv.backup.users import has_users, mirror_access
from zkv.client.callback_client import CallbackClient
from zkv.client.runners import run
from zkv.core.client import admin, roles
from zkv.core.client.steps import result_of
from zkv.core.protocol.new_forms import ROLES
from zkv.core.protocol.quotas import Quota
from zkv.core.protocol.roles import ClusterRole, Progress, RoleKind
from zkv.core.shardmap.messages import finished_in
from zkv.core.staged_names import staged
from zkv.errors import NoSuchTable, NotPossible, NotServing, ZkvError
from zkv.ids import TableId

_REPORT_S: Final = 1.0  # each report is a command of the coordinators
_QUIET_REPORTS: Final = 5  # then an unchanged progress is reported as a sign of life
_VERSIONS_APART: Final = 2**30  # a raise puts the versions much further above those of the source
_NO_ROOM: Final = (  # for the first load, and for a reload. A standby refuses the `zkv table drop` of a restore.
    "add disk space if that lacks, or stop the follower, run `zkv standby undo`, drop the tables, and follow again",
    "add disk space if that lacks, or let an empty cluster follow",
)


class Site(NamedTuple):
    """A client of one cluster, its address for the further clients of a load, and the timeout of a request."""

    client: zkv.Client
    address: str
    timeout_s: float


def role_of(client: zkv.Client) -> ClusterRole:
    """Return the role of the cluster. Raises ZkvError, and NotPossible before its upgrade is finished."""
    ROLES.require(finished_in(client.shard_map()))  # a coordinator of the last release would not reply
    return client.ask(roles.role()).result()


def change_role(client: zkv.Client, kind: RoleKind, epoch: int, source: int = 0) -> ClusterRole:
    """Change the role, if it still has this epoch, and wait until all shards have it. Raises ZkvError."""
    client.ask(roles.act_as_follower(0)).result()
    return client.ask(roles.change_role(kind, epoch, _nonce(), source)).result()


def drop_tables(client: zkv.Client, is_dropped: Callable[[str], object]) -> None:
    """Drop the tables with such names together. Raises ZkvError."""
    names = [info.name for info in client.shard_map().tables if is_dropped(info.name)]
    for drop in [client.ask(admin.drop_table(name)) for name in names]:
        with suppress(NoSuchTable):
            drop.result()


def _nonce() -> int:
    return randbits(61) + 1


class Standby:
    """Changes the rows, tables, users and quotas of a standby. The methods raise ZkvError or OSError.

    `take` must precede the other calls, and follow each error: a request without a reply could still take effect.
    `problem` says why the standby cannot follow, for `zkv health`. `epoch` is the last one that this process knows.
    """

    def __init__(self, site: Site, source: Source, epoch: int) -> None:
        self.epoch = epoch
        self.problem = ""
        self.state = State()
        self.is_taken = False
        self._client, self._address, self._timeout_s = site
        self._source = source
        self._journal = Journal(site.client)
        self._nonce = _nonce()  # stays until a change of the epoch has a reply, so that its repetition is recognised
        self._reporting = threading.Lock()

    @property
    def whole(self) -> Copy:
        """The point that the tables have now. The standby must have one, and no begun one."""
        assert self.state.whole is not None
        assert self.state.begun is None
        return self.state.whole

    def take(self, *, users: bool | None = None) -> None:
        """Supersede the follower of `epoch`, and complete or forget the point that it has begun.

        Raises NotPossible if the epoch is another one by now. `users` None keeps the choice of that follower.
        """
        with self._reporting:
            self.is_taken = False
        self._client.ask(roles.act_as_follower(0)).result()
        change = roles.change_role(RoleKind.STANDBY, self.epoch, self._nonce, self._source.cluster)
        role = self._client.ask(change).result()
        self.epoch, self._nonce = role.epoch, _nonce()
        self._client.ask(roles.act_as_follower(role.epoch)).result()
        self._journal.create()
        stored = self._journal.state() if role.progress.point_ms else State()  # or it is of an earlier time as standby
        self._save(stored if users is None else replace(stored, users=users))
        self.is_taken = True
        if isinstance(begun := stored.begun, Applying):
            self._complete(begun)
        elif begun is not None:
            ids = self._table_ids()
            has_switched = all(one.name in ids and ids[one.name] not in begun.old for one in begun.copy.tables)
            self._reach(begun.copy if has_switched else stored.whole)
        if self.state.whole is not None:
            self._tidy(self.state.whole)
        else:
            drop_tables(self._client, staged)  # no load continues a restore whose rows have aged or changed

    def load(self, archive: PointArchive) -> None:
        """Replace all tables by those of a point. If staged tables are possible, the last point stays until then."""
        copy = copy_of(*self._source.described(archive.point), users=self.state.users)
        selection = Selection([table.name for table in copy.tables])
        sharing, way = sharing_of(archive, None), (self._address, self._timeout_s, self.epoch)
        checked = check(archive, selection, lambda rows: None, users=False, sharing=sharing)._replace(quotas=[])
        shared = None if sharing is None else Shared(sharing, partial(_client, *way), partial(_driver, *way))
        obstacles.require_finished(self._client.shard_map(), checked.header)  # that refusal keeps its advice
        try:
            job = Restore(self._client, checked, self._timeout_s, replace=True, shared=shared)
        except NotPossible as error:
            error.advice = _NO_ROOM[self.state.whole is not None]
            raise
        if not has_users(self._client):  # a cluster without keys refuses them. Present ones stay for an `undo`.
            self._set_users(copy)
        if job.is_staged and self.state.whole is not None:
            self._save(replace(self.state, begun=Reloading(copy, tuple(self._table_ids().values()))))
        else:
            self._reach(None)
        with job.running():
            try:
                job.prepare_tables()
            except ZkvError as error:
                error.advice = "see `zkv health`"  # and not how to repeat a restore
                raise
            with _driver(*way) as driver:
                driver.ready()
                job.write(archive, job.row_writer(driver, bool), lambda rows: None)
        self._reach(copy)
        self.report()
        self._tidy(copy)

    def apply(self, name: PointName) -> None:
        """Apply a point that may follow the present one. All that can be refused comes before the point is begun."""
        present = self.whole
        with self._source.reading(name) as file:
            chunks = self._journal.store(file)
            point, header, contents = read_segment(self._journal.segment(chunks), name)
            for _ in contents:  # verifies the stored bytes
                pass
        copy, known = copy_of(point, header, users=self.state.users), dict(present.point.tables)
        obstacles.require_finished(self._client.shard_map(), header)
        new = [one for one, (table, _) in zip(copy.tables, copy.point.tables, strict=True) if table not in known]
        require_nodes(self._client, new, self._timeout_s)
        clocks = run(self._client.ask, applying.planned_clocks(present.point, copy))
        if copy.access != present.access:
            self._set_users(copy)
        begun = Applying(copy, chunks, clocks)
        self._save(replace(self.state, begun=begun))
        self._complete(begun)
        if copy.quotas != present.quotas or known.keys() != dict(copy.point.tables).keys():
            self._set_quotas(copy)
        if chunks > 1:
            self._journal.clear()

    def seal(self) -> None:
        """Prepare the tables for programs: raise their versions as a restore does, and leave nothing secret."""
        copy = self.whole
        for table in copy.tables:
            raise_versions(self._client, table.name, _floor(copy, int(time.time())), self._timeout_s)
        self._journal.clear()
        self._reach(replace(copy, access=None))

    @contextmanager
    def reporting(self) -> Iterator[None]:
        """Report the progress to the coordinators during the block, also while one step takes long."""
        ended = threading.Event()
        threading.Thread(target=self._keep_reporting, args=(ended,), name="zkv-standby", daemon=True).start()
        try:
            yield
        finally:
            ended.set()

    def report(self) -> None:
        """Report the progress now."""
        with self._reporting:
            try:
                if self.is_taken:
                    self._client.ask(roles.report(self._progress())).result()
            except NotServing:
                self.is_taken = False
                raise

    def _progress(self) -> Progress:
        if (whole := self.state.whole) is None:
            return Progress(problem=self.problem)
        name = whole.point.name
        return Progress(self._source.path + name.file, name.time_ms, name.every_ms, self.problem)

    def _keep_reporting(self, ended: threading.Event) -> None:
        reported, quiet = None, 0
        while not ended.wait(_REPORT_S):
            progress, quiet = self._progress(), quiet + 1
            if progress != reported or quiet >= _QUIET_REPORTS:
                with suppress(ZkvError):
                    self.report()
                    reported, quiet = progress, 0

    def _complete(self, begun: Applying) -> None:
        present, copy = self.state.whole, begun.copy
        assert present is not None
        known = {table for table, _ in present.point.tables}
        kept = {one.name for one, (table, _) in zip(copy.tables, copy.point.tables, strict=True) if table in known}
        self._drop_all_but(kept)
        floor = _floor(copy, 0)
        for table in copy.tables:
            if table.name not in kept:
                create_table(self._client, table, self._timeout_s)
            if table.name not in kept or copy.newest // _VERSIONS_APART != present.newest // _VERSIONS_APART:
                raise_versions(self._client, table.name, floor, self._timeout_s)
        _, header, contents = read_segment(self._journal.segment(begun.chunks), copy.point.name)
        run(self._client.ask, applying.write_point(begun, header, contents))
        self._reach(copy)

    def _tidy(self, copy: Copy) -> None:
        """Make all that is no row equal to the point. That also drops the staged tables of an earlier load."""
        self._drop_all_but({table.name for table in copy.tables})
        self._set_users(copy)
        self._set_quotas(copy)

    def _drop_all_but(self, kept: set[str]) -> None:
        drop_tables(self._client, lambda name: name not in kept and name != TABLE)

    def _set_users(self, copy: Copy) -> None:
        if copy.access is not None:
            mirror_access(self._client, copy.access)

    def _set_quotas(self, copy: Copy) -> None:
        present, wanted = present_quotas(self._client, self._timeout_s), {quota.name for quota in copy.quotas}
        removed = [Quota(quota.name) for quota in present if quota.name not in wanted]
        restore_quotas(self._client, [*removed, *[one for one in copy.quotas if one not in present]], with_limits=True)

    def _table_ids(self) -> dict[str, TableId]:
        return {info.name: info.table for info in self._client.shard_map().tables}

    def _reach(self, whole: Copy | None) -> None:
        self._save(State(self.state.users, whole))

    def _save(self, state: State) -> None:
        self._journal.save(state)
        self.state = state


def _client(address: str, timeout_s: float, epoch: int) -> zkv.Client:
    client = zkv.connect(address, timeout_s=timeout_s)
    client.ask(roles.act_as_follower(epoch)).result()
    return client


def _driver(address: str, timeout_s: float, epoch: int) -> CallbackClient:
    driver = CallbackClient(address, timeout_s=timeout_s)
    driver.run(result_of(roles.act_as_follower(epoch)))
    driver.wait_for_space(bool)
    return driver


def _floor(copy: Copy, now_s: int) -> int:
    return restored_version_floor(Header(copy.point.name.time_ms // 1_000, copy.newest, ()), now_s)
