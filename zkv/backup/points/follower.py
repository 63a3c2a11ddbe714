"""Runs a continuous backup: a point after each interval, and a new full backup from time to time."""

import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from secrets import token_hex
from typing import Final, NamedTuple, NoReturn

from msgspec import structs

import zkv
from zkv.backup.format import ArchivedAccess, Header, extended_header
from zkv.backup.last_success import record_failure, record_success
from zkv.backup.locations import Location
from zkv.backup.origins import Origins
from zkv.backup.owners.duties import adopt, after_backup
from zkv.backup.owners.inventory import Inventory
from zkv.backup.owners.marks import Label, cluster_name
from zkv.backup.part_saving import Savers, save_backup
from zkv.backup.points.chain_scrubber import BYTES_PER_S, ChainScrubber
from zkv.backup.points.chain_watch import ChainWatch
from zkv.backup.points.merging import checked_segment
from zkv.backup.points.recording import Recorder, record_point
from zkv.backup.points.segment import Point
from zkv.backup.points.stored import timeline_of
from zkv.backup.points.timeline import NO_PARENT, shown_time
from zkv.backup.quotas import archived_quotas, no_coordinator
from zkv.backup.retention import Policy, prune, record_policy
from zkv.backup.tuned_settings import archived_settings
from zkv.backup.users import archived_access
from zkv.client.runners import run
from zkv.core.client import roles
from zkv.core.client.retry_policy import is_temporary
from zkv.core.client.transactions.open_snapshot import OpenSnapshot
from zkv.core.protocol.backups import BackupKind
from zkv.core.protocol.quotas import Quota
from zkv.core.shard.roles import IS_STANDBY
from zkv.core.shardmap.messages import role_in
from zkv.errors import InvalidRequest, NoSuchTable, NotPossible, NotServing, SnapshotGone, ZkvError

_RETRY_S: Final = 1.0
_CHECK_S: Final = 60.0  # between two updates of the metric and of the total; also after a failed full backup
_LISTED_PER_POINT: Final = 1_000  # files, one page of S3. A longer log is not checked before each point.


class Settings(NamedTuple):
    """The options of `zkv backups follow`.

    `keep_changes_s` is how long the shards keep their changes for the next point. `timeout_s` applies to each request
    for rows. With `adopt`, the cluster owns the location from the first point on. The chain is read back at
    `scrub_bytes_per_s`. For `connect` and `processes`, see `Savers`.
    """

    every_s: float
    full_every_s: float
    keep_changes_s: float
    policy: Policy | None
    users: bool
    timeout_s: float
    adopt: bool = False
    scrub_bytes_per_s: int = BYTES_PER_S
    connect: Callable[[], zkv.Client] | None = None
    processes: int | None = None


class Follower:
    """Writes a continuous backup to one location, and retries after temporary failures.

    It calls `note` with each message for the user, and `recorded` with each point that it has saved.
    """

    def __init__(
        self,
        client: zkv.Client,
        location: Location,
        settings: Settings,
        note: Callable[[str], None],
        recorded: Callable[[Point], None],
    ) -> None:
        self._client = client
        self._origins = Origins(client)
        self._location = location
        self._settings = settings
        self._note = note
        self._recorded = recorded
        every_ms, keep_ms = round(settings.every_s * 1_000), round(settings.keep_changes_s * 1_000)
        self._watch = ChainWatch(location)
        self._recorder = Recorder(
            every_ms, keep_ms, _now_ms, lambda: token_hex(8), self._watch.writing, self._header, self._save_full
        )
        self._unchecked = 0  # attempts at a point since the last check
        self._damaged = 0  # files, as of that check
        self._last: Point | None = None
        self._full: Future[Point] | None = None  # the old log continues while a new full backup is written
        self._new_full: Point | None = None
        self._access: ArchivedAccess | None = None
        self._quotas: tuple[Quota, ...] | None = None
        self._tuned: dict[str, int] | None = None
        self._total_at_s = self._report_at_s = self._full_at_s = self._coordinator_at_s = self._tuned_at_s = 0.0
        self._warn_at_s: float | None = None  # while points fail: when to tell the coordinators
        self._problem = ""
        self._has_begun = False
        self._said: set[str] = set()

    def run(self, thread: ThreadPoolExecutor) -> NoReturn:
        """Save points forever. `thread` writes new full backups, while the points of the old log continue.

        Raises OSError if the location cannot be listed at the start, and any error that a retry cannot cure.
        """
        self._location.store.children("")
        with ChainScrubber(self._location, self._watch, self._note).running(self._settings.scrub_bytes_per_s):
            self._save_points(thread)

    def save_point(self) -> Point:
        """Add one point to the cluster's last log, also while another process writes it. Raises ZkvError or OSError."""
        if self._last is None:
            self._resume()
        if self._last is None:
            raise NotPossible("the last log cannot be continued", advice="wait for `zkv backups follow` to begin one")
        self._last = self._record(self._last)
        return self._last

    def _save_points(self, thread: ThreadPoolExecutor) -> NoReturn:
        while True:
            next_s = time.monotonic() + self._settings.every_s
            try:
                self._check()
                if self._last is None:
                    self._require_no_standby()
                    self._resume()
                has_full = self._full is not None and self._full.done()
                self._next_point()
                self._report_point()
                self._renew_full(thread, has_full=has_full)
                self._warn_at_s = None
            except NotServing:
                self._note_once("the cluster is a standby; the points begin after its promotion")
                self._last = self._warn_at_s = None
            except (ZkvError, OSError) as error:
                self._failed("no point", error)
                self._report_lasting_failure()
                next_s = min(next_s, time.monotonic() + _RETRY_S)
            time.sleep(max(0.0, next_s - time.monotonic()))

    def _require_no_standby(self) -> None:
        """Raise NotServing in a standby, so that the wait for its promotion does not list all logs again and again."""
        if role_in(self._client.shard_map()).is_standby:
            self._client.ask(roles.role()).result()  # brings the map up to date
            if role_in(self._client.shard_map()).is_standby:
                raise NotServing(IS_STANDBY)

    def _resume(self) -> None:
        others = Inventory(self._location).ignored_by(cluster_name(self._client.shard_map().cluster))
        timeline = timeline_of(self._location, ignored=others)
        try:
            if timeline.points:
                with self._location.checking():
                    point, _ = checked_segment(self._location.reading, timeline.choose(None))
                self._watch.check(point.name, saves_total=True)
                self._last, self._unchecked = point, 0
                self._note(f"continuing after the point {shown_time(point.name.time_ms)}")
        except InvalidRequest as error:
            self._end_log(error)

    def _check(self) -> None:
        """End the log if a listing or the scrubber shows that its last point cannot be restored."""
        self._unchecked += 1
        is_due = time.monotonic() >= self._total_at_s or len(self._watch.damage) > self._damaged
        if self._last is None or not (is_due or self._unchecked * _LISTED_PER_POINT >= self._watch.listed):
            return
        self._damaged = len(self._watch.damage)
        try:
            self._watch.check(self._last.name, saves_total=is_due)
        except InvalidRequest as error:
            self._end_log(error)
        self._unchecked = 0
        if is_due:
            self._total_at_s = time.monotonic() + _CHECK_S

    def _end_log(self, error: InvalidRequest) -> None:
        """Add no point after one that cannot be restored, and let `zkv health` warn until there is a good one."""
        self._last, self._report_at_s = None, 0.0
        line = f"zkv: the last log cannot be continued: {error.what}"
        if line not in self._said:
            record_failure(self._client, time.time())
        self._note_once(line)

    def _next_point(self) -> None:
        previous = self._last
        point = self._last = self._record(previous)
        if previous is not None and (self._problem or point.name.parent == NO_PARENT):
            self._note(
                f"there is no point from {shown_time(previous.name.time_ms)} to {shown_time(point.name.time_ms)}"
            )
        self._problem = ""
        if self._settings.adopt and not self._has_begun:
            adopt(self._location, cluster_name(point.cluster), point.name.time_ms // 1_000)
        if point.name.parent == NO_PARENT:
            self._after_full(point)
        elif not self._has_begun:
            self._check_owner(point)
        self._has_begun = True

    def _check_owner(self, point: Point) -> None:
        after_backup(self._location, Label(point.name.base, cluster_name(point.cluster)), self._note)
        record_policy(self._location, point.name.base, self._settings.policy)  # after the label, which protects it

    def _record(self, previous: Point | None) -> Point:
        point = run(self._client.ask, record_point(self._recorder, previous), self._settings.timeout_s)
        self._recorded(point)
        return point

    def _save_full(self, name: str, header: Header, snapshot: OpenSnapshot) -> None:
        savers = Savers(self._client, self._settings.timeout_s, self._settings.connect, self._settings.processes)
        save_backup(savers, self._location, name, header, snapshot, lambda rows: None, self._watch.whole)

    def _renew_full(self, thread: ThreadPoolExecutor, *, has_full: bool) -> None:
        """Begin a full backup if one is due, or change to its log if it was complete before the last point began.

        So the old log ends after the snapshot of the full backup, and a standby can go on with the new one. Retention
        waits for one more point, which leaves a standby the time to read that end.
        """
        assert self._last is not None
        if self._new_full is not None:
            thread.submit(self._after_full, self._new_full)
            self._new_full = None
        if self._full is None:
            is_due = _now_ms() - self._last.base_ms >= self._settings.full_every_s * 1_000
            if is_due and time.monotonic() >= self._full_at_s:
                self._full = thread.submit(self._record, None)
        elif has_full:
            full, self._full = self._full, None
            try:
                self._last = self._new_full = full.result()
            except (ZkvError, OSError) as error:
                self._full_at_s = time.monotonic() + _CHECK_S
                self._failed("no new full backup", error)
                self._problem = ""

    def _after_full(self, point: Point) -> None:
        self._note(f"a full backup is saved to {self._location.address(point.name.base)}")
        self._report("full", point)
        self._check_owner(point)
        if self._settings.policy is None:
            return
        try:
            pruned = prune(self._location, self._settings.policy, time.time(), saved=point.name.base)
        except OSError as error:
            self._note(f"zkv: deleting older backups has failed: {error}")
            return
        for name in pruned.deleted:
            self._note(f"{name} is deleted")
        if pruned.spared:
            self._note(pruned.spared_text)
        for name, why in pruned.refused.items():
            self._note(f"zkv: {name} does not count as a backup: {why}")

    def _report_point(self) -> None:
        """Update the metric with a point that follows a check of its chain, at most once in _CHECK_S."""
        assert self._last is not None
        is_checked = not self._unchecked or self._last.name.parent == NO_PARENT
        if is_checked and time.monotonic() >= self._report_at_s:
            self._report_at_s = time.monotonic() + _CHECK_S
            self._report("continuous", self._last)

    def _report(self, kind: BackupKind, point: Point) -> None:
        if why := record_success(self._client, kind, point.name.time_ms / 1_000):
            self._note_once(f"zkv: the metric of the last backup is not updated: {why}")

    def _report_lasting_failure(self) -> None:
        """Tell the coordinators after each _CHECK_S of failures. A shorter failure, as in an election, is normal."""
        now_s = time.monotonic()
        if self._warn_at_s is None:
            self._warn_at_s = now_s + _CHECK_S
        elif now_s >= self._warn_at_s:
            self._warn_at_s, self._report_at_s = now_s + _CHECK_S, 0.0
            record_failure(self._client, time.time())

    def _header(self, header: Header) -> Header:
        """Add users, quotas and settings to a point's header. While no coordinator replies, use the last known ones."""
        header = self._origins.added_to(header)
        if time.monotonic() >= self._coordinator_at_s and not self._read_settings(header):
            self._coordinator_at_s = time.monotonic() + _CHECK_S
            self._note_once("zkv: while no coordinator replies, points have the last known users and quotas")
        origin = structs.replace(header.origin, has_users=self._settings.users)
        header = structs.replace(header, access=self._access or ArchivedAccess(), origin=origin)
        return extended_header(header, self._quotas or (), self._tuned or {})

    def _read_settings(self, header: Header) -> bool:
        try:
            self._access = archived_access(self._client) if self._settings.users else ArchivedAccess()
        except ZkvError as error:
            if self._access is None or not is_temporary(error):
                raise
            return False
        quotas = archived_quotas(self._client, {table.name for table in header.tables})
        if quotas is not None:
            self._quotas = quotas
            self._read_tuned()
        if self._settings.users and self._tuned is None:  # no quotas and settings are known yet
            raise no_coordinator()
        return quotas is not None

    def _read_tuned(self) -> None:
        """Read the settings of `zkv tune`, but not for each point: that takes the status of all processes."""
        if time.monotonic() < self._tuned_at_s:
            return
        if (tuned := archived_settings(self._client)) is None:
            if self._tuned is not None or not self._settings.users:
                self._note_once("zkv: until the leading coordinator sends its status, points can lack tuned settings")
        else:
            self._tuned, self._tuned_at_s = tuned, time.monotonic() + _CHECK_S

    def _failed(self, what: str, error: ZkvError | OSError) -> None:
        if not (is_temporary(error) or isinstance(error, OSError | SnapshotGone | NoSuchTable | NotServing)):
            raise error
        problem = error.what if isinstance(error, ZkvError) else str(error)
        if problem != self._problem:
            self._note(f"zkv: {what}, trying again: {problem}")
        self._problem = problem

    def _note_once(self, line: str) -> None:
        if line not in self._said:
            self._said.add(line)
            self._note(line)


def _now_ms() -> int:
    return time.time_ns() // 1_000_000
