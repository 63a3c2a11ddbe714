"""Takes consistent snapshots, reads their pages, and renews them while they are open (rule 35)."""

from collections.abc import Iterable
from functools import partial
from typing import Final
from weakref import ref

from zkv.core.client.attempts import NEVER
from zkv.core.client.read_views.spares import SharedShard, Spares, joined_spares
from zkv.core.client.request import Request
from zkv.core.client.state import ClientState
from zkv.core.client.transactions.open_snapshot import OpenSnapshot, PinCopies, ShardPin, ShardPosition
from zkv.core.client.transactions.shard_calls import CallResult, DigestCall, ShardCall, ShardCalls
from zkv.core.client.transactions.snapshot_requests import (
    CloseRequest,
    DirectRequest,
    EntryPage,
    JoinRequest,
    PageRequest,
    PointRequest,
    SnapshotRequest,
    commit_tables,
    committed_in,
    covers_table,
    entry_of,
    has_unknown_outcome,
    position_of_pin,
)
from zkv.core.link_waits import wait_ms
from zkv.core.shard.descriptor import ShardDescriptor, ShardState, leader_of
from zkv.core.shard.large_values.rows import has_header
from zkv.core.shard.read_views.messages import (
    KEPT_MS,
    NOT_PAUSED,
    PAUSE_MS,
    PAUSE_MS_MAX,
    REPLY_MS,
    ChangesPinned,
    PauseWrites,
    PinChangesAndClock,
    PinnedPage,
    RenewSnapshot,
    ResumeWrites,
    SnapshotPage,
    SnapshotRows,
    WritesPaused,
    WritesResumed,
    rest_ms,
)
from zkv.core.shard.request_groups import GroupReply
from zkv.core.shard.transactions.records import TransactionId
from zkv.core.shardmap.messages import NodeState, TableInfo
from zkv.core.staged_names import is_switching, staged
from zkv.errors import NoSuchTable, SnapshotGone, Timeout, Unavailable, ZkvError
from zkv.ids import NodeId, ShardId, TableId

RENEW_MS: Final = KEPT_MS // 6
_CHANGING: Final = "the shards of a table are changing"
_DISTANT_MS: Final = 100  # from this round trip on, the writes do not stay paused for the replies about spare pins
_SPARES_AHEAD_MS: Final = 40  # the requests for spare pins then precede the end of the pause by this time
_RETRY_MS: Final = 20  # the least time between two attempts, so that writes are not paused most of the time
_RETRY_MS_MAX: Final = 500
_TRIES_IN_ELECTION: Final = 4  # if a shard is silent for more attempts, its link may have become slower
_TRIES_FOR_ALL_SPARES: Final = 5  # then a backup accepts shards without a spare pin
_TRIES_WITH_SPARES: Final = 8  # then it asks for none, because they make the pause longer


class _Attempt:
    """One attempt to pause the writes of all shards at the same time.

    Each shard pauses for at most `pause_ms`. `resumed_ms` is when the client has sent ResumeWrites.
    """

    __slots__ = (
        "began_ms",
        "calls",
        "infos",
        "number",
        "pause_ms",
        "paused",
        "resumed_ms",
        "shards",
        "spares",
        "tables",
        "unfinished",
    )

    def __init__(self, number: int, shards: dict[ShardId, ShardDescriptor], infos: list[TableInfo]) -> None:
        self.number = number
        self.infos = infos  # the tables of the snapshot; the map can lose one before the last reply
        self.tables = {info.table for info in infos}
        self.shards = shards
        self.paused: dict[ShardId, WritesPaused] = {}
        self.calls: list[ShardCall] = []
        self.spares: Spares | None = None
        self.unfinished = 0
        self.pause_ms = self.began_ms = self.resumed_ms = 0


class _Opening:
    """A snapshot that is being taken.

    `commit_tables` has further tables that must be paused too, because they decide prepared transactions. `failed` is a
    shard that could not be paused in the last attempt. The next attempt pauses the others only after that shard has
    replied. Otherwise one shard without a leader would delay the writes of all shards in each attempt.
    """

    __slots__ = (
        "attempt",
        "commit_tables",
        "detail",
        "failed",
        "map_request",
        "next_ms",
        "request",
        "submitted_ms",
        "tries",
        "tries_with_spares",
    )

    def __init__(self, request: SnapshotRequest, now_ms: int) -> None:
        self.request = request
        self.attempt: _Attempt | None = None
        self.commit_tables: dict[TableId, None] = {}
        self.detail = "there is no shard map yet"
        self.failed: ShardId | None = None
        self.map_request = 0  # shows whether a missing table exists
        self.next_ms = now_ms
        self.submitted_ms = now_ms
        self.tries = 0
        self.tries_with_spares = 0

    @property
    def prefix(self) -> bytes:
        """The shards with keys of this prefix are paused. A commit record can be in any shard of its table."""
        return b"" if self.commit_tables else self.request.prefix


class _Kept:
    """An open snapshot that needs renewals. `nodes` has one of its shards for each node, to address the renewal."""

    __slots__ = ("is_of_changes", "nodes", "renew_ms", "snapshot", "spares")

    def __init__(
        self, snapshot: OpenSnapshot, nodes: dict[NodeId, ShardDescriptor], renew_ms: int, spares: Spares | None
    ) -> None:
        self.spares = spares
        # A point of changes is cheap to take again, and a wait for a lost node would leave a gap in the backup.
        self.is_of_changes = any(not one.is_whole for shards in snapshot.positions.values() for one in shards)
        self.snapshot = ref(snapshot)
        self.nodes = nodes
        self.renew_ms = renew_ms


class ReadViews:
    """Takes, reads, renews and closes the snapshots of one client.

    A snapshot is taken in two steps: all shards pause their writes, and then all resume them. It is valid only if every
    shard confirms that it has not changed in between. Otherwise the attempt is repeated until the deadline.

    `_openings` has the snapshots that are being taken. `_kept` refers weakly to the open ones, so a snapshot that the
    caller has dropped is closed at its next renewal.

    The limit of a pause follows the client's distance. The nodes may be farther from each other, so `_least_pause_ms`
    doubles after a pause that was too short, and falls again after a quick one.
    """

    def __init__(self, state: ClientState) -> None:
        self._map_cache = state.map_cache
        self._results = state.results
        self._rng = state.rng
        self._endpoints = state.endpoints
        self._liveness = state.liveness
        self._least_pause_ms = PAUSE_MS
        self._calls = ShardCalls(state)
        self._reads_in_pieces = state.reads_in_pieces
        self._openings: list[_Opening] = []
        self._kept: dict[int, _Kept] = {}
        self._now_ms = 0

    def submit(self, request: Request[object], now_ms: int) -> None:
        """Start a request that takes or joins a snapshot, reads a page of one, or closes one."""
        self._now_ms = now_ms
        if isinstance(request, SnapshotRequest):
            self._openings.append(_Opening(request, now_ms))
        elif isinstance(request, PageRequest):
            self._read(request, now_ms)
        elif isinstance(request, DirectRequest):
            self._read_directly(request, now_ms)
        elif isinstance(request, DigestCall):
            self._send_for_digest(request)
        elif isinstance(request, JoinRequest):
            spares = joined_spares(request.snapshot, self._calls, self._time_ms)
            self._kept[request.snapshot.number] = _Kept(request.snapshot, {}, NEVER, spares)
            self._results.complete(request.token, None)
        else:
            assert isinstance(request, CloseRequest)
            kept = self._kept.pop(request.snapshot, None)
            self._renew(request.snapshot, kept.nodes if kept is not None else {}, is_open=False)
            self._results.complete(request.token, None)

    def _send_for_digest(self, request: DigestCall) -> None:
        done = partial(self._results.complete, request.token)
        if request.kind is RenewSnapshot:
            self._calls.notify(request.info, request.node, request.make)
            done(None)
        else:
            deadline_ms = min(
                request.deadline_ms, self._now_ms + wait_ms(request.limit_ms, self._endpoints.distance_ms)
            )
            call = ShardCall(request.info, request.node, request.make, done, deadline_ms)
            call.ends_if_rejected = True
            self._calls.start(call, self._now_ms)

    def receive(self, reply: GroupReply, now_ms: int) -> bool:
        """Pass a reply to the snapshot call that awaits it. Returns False if there is no such call."""
        self._now_ms = now_ms
        return self._calls.receive(reply, now_ms)

    def connection_lost(self, address: str) -> None:
        """Stop waiting long for the pages that were to arrive from this address."""
        self._calls.connection_lost(address)

    def next_ms(self) -> int:
        """When `tick` is due."""
        due_ms = [min(opening.next_ms, opening.request.deadline_ms) for opening in self._openings]
        due_ms += [min(kept.renew_ms, kept.spares.keep_ms if kept.spares else NEVER) for kept in self._kept.values()]
        return min([self._calls.next_ms(), *due_ms])

    def tick(self, now_ms: int) -> None:
        """Repeat unanswered calls, begin or time out attempts to take snapshots, and renew the open snapshots.

        A snapshot that its caller has dropped is closed instead of renewed.
        """
        self._now_ms = now_ms
        self._calls.tick(now_ms)
        for opening in list(self._openings):
            if opening.request.deadline_ms <= now_ms:
                self._give_up(opening)
                waited_s = (min(now_ms, opening.request.deadline_ms) - opening.submitted_ms) / 1_000
                what = f"no snapshot could be taken within {waited_s:g} s: {opening.detail}"
                self._complete(opening, Timeout(what, advice="try again"))
            elif opening.next_ms <= now_ms and opening.attempt is not None:
                self._resume_all(opening, opening.attempt)
            elif opening.next_ms <= now_ms:
                self._begin(opening, now_ms)
        for number, kept in list(self._kept.items()):
            if kept.spares is not None and kept.spares.keep_ms <= now_ms < NEVER:
                kept.spares.keep_pieces()
            if kept.renew_ms <= now_ms < NEVER:
                kept.renew_ms = now_ms + RENEW_MS
                is_open = kept.snapshot() is not None
                self._renew(number, kept.nodes, is_open=is_open)
                if not is_open:
                    del self._kept[number]

    # Taking a snapshot ----------------------------------------------------------------------------------------------

    def _begin(self, opening: _Opening, now_ms: int) -> None:
        """Begin an attempt to take the snapshot by asking its shards to pause their writes.

        If the map does not show all tables and shards yet, a later `tick` tries again.
        """
        opening.next_ms = now_ms + _RETRY_MS
        tables = self._tables(opening, now_ms)
        if tables is None:
            self._liveness.check_map(now_ms)
            return
        shards = self._shards(
            [*[info.table for info in tables], *self._existing(opening.commit_tables)], opening.prefix
        )
        if shards is None:
            opening.detail = _CHANGING
            self._liveness.check_map(now_ms)
            return
        opening.next_ms = opening.request.deadline_ms
        attempt = opening.attempt = _Attempt(self._rng.randrange(1, 2**62), shards, tables)
        if not shards:
            self._complete(opening, _opened(attempt))
            return
        attempt.unfinished, attempt.began_ms = len(shards), now_ms
        attempt.pause_ms = min(wait_ms(self._least_pause_ms, self._endpoints.distance_ms), PAUSE_MS_MAX)
        opening.failed = opening.failed if opening.failed in shards else None
        self._pause(opening, attempt, shards if opening.failed is None else [opening.failed])

    def _pause(self, opening: _Opening, attempt: _Attempt, shards: Iterable[ShardId]) -> None:
        deadline_ms = min(self._now_ms + attempt.pause_ms + REPLY_MS, opening.request.deadline_ms)
        for shard in shards:
            info, done = attempt.shards[shard], partial(self._paused, opening, attempt, shard)
            make = partial(_pause, info, attempt.number, opening.request, attempt.tables)
            self._call(attempt, ShardCall(info, NodeId(""), make, done, deadline_ms))

    def _tables(self, opening: _Opening, now_ms: int) -> list[TableInfo] | None:
        """Return the tables of the snapshot: the named ones, or else all that are neither staged nor being dropped.

        Returns None without a map, or if the map lacks a named table. For a missing table, this requests the map, and
        ends the request with NoSuchTable if the new map lacks it too. A snapshot of all tables waits for the switch of
        a restore, during which it could lack both the old and the new rows.
        """
        shard_map = self._map_cache.map
        if shard_map is None:
            return None
        if not opening.request.tables:
            if any(map(is_switching, shard_map.tables_by_name)):
                opening.detail = "a restore is replacing tables"
                return None
            dropping = {info.table for info in shard_map.shards.values() if info.state is ShardState.DROPPING}
            return [info for info in shard_map.tables.values() if info.table not in dropping and not staged(info.name)]
        missing = [name for name in opening.request.tables if name not in shard_map.tables_by_name]
        if not missing:
            return [info for info in shard_map.tables.values() if info.name in opening.request.tables]
        if not opening.map_request:
            opening.map_request = self._map_cache.request_refresh(now_ms)
        elif self._map_cache.answered >= opening.map_request:
            self._complete(opening, NoSuchTable(f"there is no table {missing[0]!r}"))
        return None

    def _existing(self, tables: Iterable[TableId]) -> list[TableId]:
        """Return those of these tables that the map still has.

        While a prepared write has its commit shard in a missing table, no attempt to take the snapshot succeeds.
        """
        shard_map = self._map_cache.map
        return [table for table in tables if shard_map is not None and table in shard_map.tables]

    def _shards(self, tables: list[TableId], prefix: bytes) -> dict[ShardId, ShardDescriptor] | None:
        """Return the shards of these tables for the prefix, or None if one is not active or the map has a gap."""
        shard_map = self._map_cache.map
        assert shard_map is not None
        found: dict[ShardId, ShardDescriptor] = {}
        for table in tables:
            shards = shard_map.shards_of(table)
            needed = [info for info in shards if info.owns(prefix) or info.start.startswith(prefix)]
            if not covers_table(shards) or any(info.state is not ShardState.ACTIVE for info in needed):
                return None
            found.update((info.shard, info) for info in needed)
        return found

    def _paused(self, opening: _Opening, attempt: _Attempt, shard: ShardId, reply: CallResult) -> None:
        if not isinstance(reply, WritesPaused):
            opening.failed = shard
            if reply == NOT_PAUSED or opening.tries >= _TRIES_IN_ELECTION:
                self._lengthen_pause(attempt, self._now_ms)
            self._retry(opening, reply if isinstance(reply, ZkvError) else str(reply))
            return
        attempt.paused[shard] = reply
        if opening.failed is not None:
            opening.failed = None
            self._pause(opening, attempt, [other for other in attempt.shards if other != shard])
        attempt.unfinished -= 1
        if attempt.unfinished:
            return
        included = {info.table for info in attempt.shards.values()}
        others = [table for table in commit_tables(attempt.paused.values()) if table not in included]
        if others:
            opening.commit_tables |= dict.fromkeys(others)
            self._retry(opening, "a transaction on other tables has not ended")
            return
        if opening.prefix and has_unknown_outcome(attempt.paused):
            self._pause_other_shards(opening, attempt)
        else:
            self._all_paused(opening, attempt)

    def _pause_other_shards(self, opening: _Opening, attempt: _Attempt) -> None:
        """Extend an attempt from the shards of its prefix to their whole tables, while those shards stay paused."""
        opening.commit_tables = {info.table: None for info in attempt.infos}
        shards = self._shards(self._existing(opening.commit_tables), b"") or {}
        versions = {shard: info.range_version for shard, info in shards.items()}
        if any(versions.get(shard) != info.range_version for shard, info in attempt.shards.items()):
            self._retry(opening, _CHANGING)
        elif others := [shard for shard in shards if shard not in attempt.shards]:
            attempt.shards, attempt.unfinished = shards, len(others)
            self._pause(opening, attempt, others)
        else:
            self._all_paused(opening, attempt)

    def _all_paused(self, opening: _Opening, attempt: _Attempt) -> None:
        attempt.unfinished = len(attempt.shards)
        if opening.request.wants_spares and self._may_pin_spares(opening):
            self._pin_spares(opening, attempt)
        else:
            self._resume_all(opening, attempt)

    def _may_pin_spares(self, opening: _Opening) -> bool:
        """A backup without spare pins is better than none, so they get only some attempts and half of the time."""
        has_time = 2 * self._now_ms < opening.submitted_ms + opening.request.deadline_ms
        return has_time and opening.tries_with_spares < _TRIES_WITH_SPARES

    def _pin_spares(self, opening: _Opening, attempt: _Attempt) -> None:
        shard_map = self._map_cache.map
        assert shard_map is not None
        up = {node for node, info in shard_map.nodes.items() if info.state is NodeState.UP}
        committed, shards = committed_in(attempt.paused), []
        for shard, info in attempt.shards.items():
            leader = attempt.paused[shard].node
            followers = [one.node for one in info.membership.voters if one.node != leader and one.node in up]
            if info.table in attempt.tables:
                shards.append(SharedShard(info, [leader, *followers], committed[shard]))
        if not shards:
            self._resume_all(opening, attempt)
            return
        opening.tries_with_spares += 1
        spares = attempt.spares = Spares(attempt.number, shards, self._calls, self._time_ms)
        deadline_ms = self._now_ms + attempt.pause_ms + REPLY_MS
        if self._endpoints.distance_ms < _DISTANT_MS:
            spares.pin(deadline_ms, partial(self._spares_pinned, opening, attempt, spares), at_once=False)
        else:
            attempt.unfinished += 1
            opening.next_ms = self._now_ms + _SPARES_AHEAD_MS
            spares.pin(deadline_ms, partial(self._finish, opening, attempt), at_once=True)

    def _lengthen_pause(self, attempt: _Attempt, needed_until_ms: int) -> None:
        """Double the limit of later pauses, if this failed attempt has used most of its own."""
        if 2 * (needed_until_ms - attempt.began_ms) > attempt.pause_ms:
            self._least_pause_ms = 2 * attempt.pause_ms

    def _time_ms(self) -> int:
        return self._now_ms

    def _spares_pinned(self, opening: _Opening, attempt: _Attempt, spares: Spares) -> None:
        if spares.is_complete() or opening.tries_with_spares >= _TRIES_FOR_ALL_SPARES:
            self._resume_all(opening, attempt)
        else:
            self._retry(opening, "the followers of a shard are lagging")

    def _resume_all(self, opening: _Opening, attempt: _Attempt) -> None:
        committed = committed_in(attempt.paused)
        attempt.resumed_ms, opening.next_ms = self._now_ms, opening.request.deadline_ms
        for other, info in attempt.shards.items():
            node, done = attempt.paused[other].node, partial(self._resumed, opening, attempt)
            make = partial(_resume, info, attempt.number, node, committed[other])
            call = ShardCall(info, node, make, done, opening.request.deadline_ms)
            call.ends_if_down = isinstance(opening.request, PointRequest)
            self._call(attempt, call)

    def _resumed(self, opening: _Opening, attempt: _Attempt, reply: CallResult) -> None:
        if isinstance(reply, str | ZkvError):
            self._retry(opening, reply)
            return
        if not isinstance(reply, WritesResumed) or not reply.is_valid:
            self._lengthen_pause(attempt, attempt.resumed_ms)
            self._retry(opening, "a shard has changed meanwhile")
            return
        self._finish(opening, attempt)

    def _finish(self, opening: _Opening, attempt: _Attempt) -> None:
        """Count one of the last replies of a valid attempt. After all of them, open the snapshot."""
        attempt.unfinished -= 1
        if attempt.unfinished:
            return
        self._least_pause_ms = min(self._least_pause_ms, wait_ms(PAUSE_MS, attempt.resumed_ms - attempt.began_ms))
        nodes = {attempt.paused[shard].node: info for shard, info in attempt.shards.items()}
        if attempt.spares is not None:
            nodes |= attempt.spares.nodes()
        snapshot = _opened(attempt)
        self._kept[attempt.number] = _Kept(snapshot, nodes, opening.submitted_ms + RENEW_MS, attempt.spares)
        attempt.calls.clear()  # they refer to the request, which has the snapshot as its result
        self._complete(opening, snapshot)

    def _retry(self, opening: _Opening, detail: str | ZkvError) -> None:
        """Abandon the attempt, so that writes resume, and schedule another after a random pause.

        If `detail` is an error, the request ends with it instead.
        """
        attempt = opening.attempt
        paused_ms = min(self._now_ms - attempt.began_ms, attempt.pause_ms) if attempt and attempt.paused else 0
        self._give_up(opening)
        if isinstance(detail, ZkvError):
            self._complete(opening, detail)
            return
        opening.detail = detail
        opening.tries += 1
        most_ms = min(_RETRY_MS_MAX, _RETRY_MS << min(opening.tries, 8))
        opening.next_ms = self._now_ms + _RETRY_MS + rest_ms(paused_ms) + self._rng.randrange(0, most_ms)

    def _give_up(self, opening: _Opening) -> None:
        attempt, opening.attempt = opening.attempt, None
        if attempt is None:
            return
        self._calls.drop(attempt.calls)
        nodes = {leader_of(info): info for info in attempt.shards.values()}
        nodes |= {paused.node: attempt.shards[shard] for shard, paused in attempt.paused.items()}
        if attempt.spares is not None:
            attempt.spares.stop_pinning()
            nodes |= attempt.spares.nodes()
        self._renew(attempt.number, nodes, is_open=False)

    def _call(self, attempt: _Attempt, call: ShardCall) -> None:
        attempt.calls.append(call)
        self._calls.start(call, self._now_ms)

    def _complete(self, opening: _Opening, result: OpenSnapshot | ZkvError) -> None:
        self._openings.remove(opening)
        self._results.complete(opening.request.token, result)

    # Open snapshots -------------------------------------------------------------------------------------------------

    def _renew(self, number: int, nodes: dict[NodeId, ShardDescriptor], *, is_open: bool) -> None:
        for node, info in nodes.items():
            if node:
                self._calls.notify(info, node, partial(_renew, info, number, node, is_open))

    def _read(self, request: PageRequest, now_ms: int) -> None:
        info, node, kept = request.pin.info, request.pin.node, self._kept.get(request.snapshot)
        spares = kept.spares if kept is not None else None
        if spares is not None and request.after is not None and spares.shards[info.shard].state is not None:
            spares.read(spares.shards[info.shard], request.after, request.deadline_ms, partial(self._end_read, request))
            return

        def make(number: int, budget_ms: int) -> SnapshotPage:
            return SnapshotPage(
                number, info.shard, info.range_version, budget_ms, request.snapshot, node, request.number
            )

        def done(reply: CallResult) -> None:
            rows = reply.rows if isinstance(reply, SnapshotRows) and not request.keeps_headers else ()
            if any(has_header(row) for _, row in rows):
                self._reads_in_pieces.append((request, request.deadline_ms - now_ms))
            else:
                self._end_read(request, node, reply)

        call = ShardCall(info, node, make, done, request.deadline_ms)
        call.ends_if_down = kept is not None and kept.is_of_changes
        self._calls.start(call, now_ms)

    def _end_read(self, request: PageRequest, node: NodeId, reply: CallResult) -> None:
        self._results.complete(request.token, _page_of(reply, node))

    def _read_directly(self, request: DirectRequest, now_ms: int) -> None:
        info, leader, kept = request.pin.info, request.pin.node, self._kept.get(request.snapshot)
        done = partial(self._end_direct_read, request)
        if kept is not None and kept.spares is not None and (one := kept.spares.shards[info.shard]).state is not None:
            kept.spares.read_directly(one, request.make, request.deadline_ms, done)
        else:
            call = ShardCall(info, leader, partial(request.make, leader), partial(done, leader), request.deadline_ms)
            self._calls.start(call, now_ms)

    def _end_direct_read(self, request: DirectRequest, node: NodeId, reply: CallResult) -> None:
        self._results.complete(request.token, reply if isinstance(reply, PinnedPage) else _error_of(reply, node))


def _opened(attempt: _Attempt) -> OpenSnapshot:
    pins: dict[TableId, list[ShardPin]] = {}
    positions: dict[TableId, list[ShardPosition]] = {}
    for shard, info in attempt.shards.items():
        reply = attempt.paused[shard]
        pins.setdefault(info.table, []).append(ShardPin(info, reply.node))
        if isinstance(reply, ChangesPinned):
            positions.setdefault(info.table, []).append(position_of_pin(info, reply))
    tables = {info.name: (info, tuple(pins[info.table])) for info in attempt.infos}
    newest = max((paused.counter for paused in attempt.paused.values()), default=0) + 1
    shared = attempt.spares.shards if attempt.spares is not None else {}
    with_spares = frozenset([shard for shard, one in shared.items() if one.has_spare])
    copies = {shard: PinCopies(tuple(one.nodes), one.state) for shard, one in shared.items()}
    return OpenSnapshot(
        attempt.number, tables, newest, {table: tuple(own) for table, own in positions.items()}, with_spares, copies
    )


def _page_of(reply: CallResult, node: NodeId) -> EntryPage | ZkvError:
    if not isinstance(reply, SnapshotRows) or reply.is_gone:
        return _error_of(reply, node)
    return EntryPage(tuple([entry_of(key, stored) for key, stored in reply.rows]), reply.more)


def _error_of(reply: CallResult, node: NodeId) -> ZkvError:
    if isinstance(reply, ZkvError):
        return reply
    if isinstance(reply, str):
        return Unavailable(f"{node}, which has the rows of the snapshot, sent none in time: {reply}")
    why = "it was restarted, its disk has filled, or the client was silent for a minute"
    return SnapshotGone(f"{node} has no rows of this snapshot any more: {why}")


def _pause(
    info: ShardDescriptor, snapshot: int, request: SnapshotRequest, tables: set[TableId], number: int, budget_ms: int
) -> PauseWrites:
    if isinstance(request, PointRequest):
        changes = (request.keep_ms, request.since(info, tables), request.has_clock_of(info))
        return PinChangesAndClock(number, info.shard, info.range_version, budget_ms, snapshot, *changes)
    return PauseWrites(number, info.shard, info.range_version, budget_ms, snapshot)


def _resume(
    info: ShardDescriptor,
    snapshot: int,
    node: NodeId,
    committed: tuple[TransactionId, ...],
    number: int,
    budget_ms: int,
) -> ResumeWrites:
    return ResumeWrites(number, info.shard, info.range_version, budget_ms, snapshot, node, committed)


def _renew(
    info: ShardDescriptor, snapshot: int, node: NodeId, is_open: bool, number: int, budget_ms: int
) -> RenewSnapshot:
    return RenewSnapshot(number, info.shard, info.range_version, budget_ms, snapshot, node, is_open)
