"""Handles replies: passes results to their callers, and follows the retry rule of each rejection."""

from collections.abc import Callable, Sequence
from typing import Final

from zkv.core.client.attempts import Attempt, SubRequest
from zkv.core.client.cache.holder import rows_for
from zkv.core.client.changefeeds.changefeed import ChangeWindow
from zkv.core.client.changefeeds.polls import change_page
from zkv.core.client.endpoints import FOREIGN
from zkv.core.client.large_values.met_headers import has_headers, takes_headers
from zkv.core.client.places import LineRequest
from zkv.core.client.read_views.read_views import ReadViews
from zkv.core.client.request import PIECE, READ, SCAN, WAIT, WATCH, WRITE, AtomicRequest, InnerToken, ReplyInfo
from zkv.core.client.retry_policy import (
    REDIRECTS_MAX,
    RULES,
    RetryAction,
    RetryRule,
    effect_of,
    error_for,
    record_rejection,
    rejection_error,
)
from zkv.core.client.scan import ScanWindow, page_of
from zkv.core.client.sending.read_groups import details_of
from zkv.core.client.shard_lookup import restart
from zkv.core.client.state import ClientState
from zkv.core.client.transactions.reservation_calls import ReservationCalls
from zkv.core.protocol.frames import ReplyFrame, TimedReplyFrame
from zkv.core.shard.changefeed.messages import Changes
from zkv.core.shard.commands import (
    ABOVE_QUOTA,
    EFFECT_DONE,
    EFFECT_NONE,
    EFFECT_UNKNOWN,
    REPLY_LIMIT,
    WRITE_QUEUE_FULL,
    Page,
    Reason,
    Rejected,
    TimedWritten,
    Values,
    Written,
)
from zkv.core.shard.grants.reservations import RESERVED
from zkv.core.shard.request_groups import GroupReply
from zkv.core.shard.waiting.messages import Changed
from zkv.core.shardmap.messages import Partitioner
from zkv.errors import Conflict, NoSuchTable, OutOfDiskSpace, QuotaExceeded

_LAST_WAIT_MS: Final = 300  # less time is not worth another request
_SLOW_MS: Final = 100  # a faster reply may have passed a queue of large ones
_SPACE_PAUSE_MS: Final = 250  # at least; a node checks its disk twice a second
_SPACE_SPARED_MS: Final = 1_000  # with less time left, the next attempt could end without a reply that names the disk
_DIVIDED_PARTS_MAX: Final = 16  # a refused request group with more reads probably has small rows, and stays together


class ReplyHandler:
    """Matches each reply to its attempt, and then ends the parts of that attempt or retries them.

    Replies without an attempt go to the reservations, the read cache or the snapshots. `unexpected` counts the replies
    that none of them knows. While `waits_for_space()`, a write that a full disk refuses is repeated in its timeout.
    """

    def __init__(self, state: ClientState, read_views: ReadViews, reservations: ReservationCalls) -> None:
        self._read_views = read_views
        self._reservations = reservations
        self._map_cache = state.map_cache
        self._endpoints = state.endpoints
        self._routing = state.routing
        self._in_flight = state.in_flight
        self._backoff = state.backoff
        self._results = state.results
        self._sessions = state.sessions
        self._reads_in_pieces = state.reads_in_pieces
        self._holder = state.holder
        self._window = state.window
        self._seen = state.seen
        self.unexpected = 0
        self.waits_for_space: Callable[[], bool] = lambda: False

    def handle(self, address: str, message: ReplyFrame, now_ms: int) -> None:
        """End or retry the attempts that a node's frame answers, and note the node's map version and round trip.

        The frame's other replies go to the reservations, the read cache or the snapshots.
        """
        self._map_cache.version_seen(message.map_version, address, now_ms)
        if type(message) is TimedReplyFrame:
            self._seen.note(message.time, message.unpromised)
        attempts = self._in_flight.attempts
        sent_ms, of_holder = now_ms, 0
        for reply in message.replies:
            attempt = attempts.get(reply.id)
            if attempt is None and (
                self._reservations.receive(reply, now_ms) or self._holder.receive(address, message.node, reply, now_ms)
            ):
                of_holder += 1
                continue
            if attempt is None and self._read_views.receive(reply, now_ms):
                continue
            if (
                attempt is None
                or attempt.address != address
                or not self._handle_one(attempt, reply, message.node, now_ms)
            ):
                self.unexpected += 1
                continue
            del attempts[reply.id]
            if attempt.kind not in (WAIT, WATCH):
                sent_ms = min(sent_ms, attempt.sent_ms)
        endpoint = self._endpoints.by_address.get(address)
        if endpoint is not None and of_holder < len(message.replies):
            endpoint.record_round_trip(now_ms - sent_ms)
            if now_ms - sent_ms >= _SLOW_MS:
                self._in_flight.slow_replies[address] = (sent_ms, now_ms)

    def _handle_one(self, attempt: Attempt, reply: GroupReply, node: str, now_ms: int) -> bool:
        """End the parts of an attempt with the reply's results, or retry them. Returns False if it does not match.

        A retry can follow a rejection, a wait without a change, or a read that has met a large value.
        """
        if type(reply) is Rejected:
            self._rejected(attempt, reply, now_ms)
            return True
        shard = attempt.info.shard
        if isinstance(reply, Written) and attempt.kind == WRITE:
            results: tuple[object, ...] = reply.results
            info = ReplyInfo(shard, node, reply.holders, reply.committed, -1)
        elif attempt.cached_read is not None and isinstance(reply, Values):
            self._holder.store(attempt.cached_read, reply, attempt.sent_ms)
            if has_headers(reply) and self._need_pieces(attempt, now_ms):
                return True
            results = rows_for(attempt.spans[0][0].request.level, reply)
            info = ReplyInfo(shard, node)
        elif has_headers(reply) and self._need_pieces(attempt, now_ms):
            return True
        elif isinstance(reply, Values) and attempt.kind in (READ, PIECE):
            results = reply.rows
            info = details_of(reply, shard, node)
        elif isinstance(reply, Page) and attempt.kind == SCAN:
            self._window.note_page(attempt.spans[0][0].request, reply)
            results = (self._page(attempt, reply),)
            info = details_of(reply, shard, node)
        elif type(reply) is Changed and attempt.kind == WAIT:
            if not reply.changed and self._wait_again(attempt, now_ms):
                return True
            results = (reply.changed,) * attempt.count
            info = ReplyInfo(shard, node)
        elif isinstance(reply, Changes) and attempt.kind == WATCH:
            results = (self._change_page(attempt, reply),)
            info = ReplyInfo(shard, node)
        else:
            return False
        if attempt.count != len(results):
            return False
        if attempt.kind == READ and isinstance(reply, Values):
            part, count = attempt.spans[0]
            if len(part.request.items) > 1:
                self._window.note_rows(part.request, reply.rows[:count])
        if type(reply) is TimedWritten:
            self._seen.on_commits(reply.times.values())
            self._results.group_done(attempt, results, info, reply.times)
        else:
            self._results.group_done(attempt, results, info)
        return True

    def _need_pieces(self, attempt: Attempt, now_ms: int) -> bool:
        """Repeat the parts of a read that has met a large value, and return True.

        Returns False, and does nothing, if all callers accept the value's header instead.
        """
        live = attempt.live_parts()
        if attempt.kind in (WRITE, WAIT) or all(takes_headers(part.request) for part in live):
            return False
        for part in live:
            part.in_flight -= 1
            if not attempt.superseded:
                self._read_in_pieces(part, now_ms)
        return True

    def _wait_again(self, attempt: Attempt, now_ms: int) -> bool:
        """Queue a wait for a change again after its reply showed no change, unless a later attempt has replaced it.

        If the wait has ended, is near its deadline or is in a line, this does nothing and returns False.
        """
        live = attempt.live_parts()
        if not live or type(live[0].request) is LineRequest or live[0].request.deadline_ms - now_ms < _LAST_WAIT_MS:
            return False
        for part in live:
            part.in_flight -= 1
            if not attempt.superseded:
                self._routing.place(part, now_ms)
        return True

    def _page(self, attempt: Attempt, page: Page) -> object:
        info, shard_map = attempt.info, self._map_cache.map
        table = shard_map.tables.get(info.table) if shard_map is not None else None
        partitioner = table.partitioner if table is not None else Partitioner(info.partitioner)
        window = attempt.spans[0][0].request.items[0]
        assert isinstance(window, ScanWindow)
        return page_of(window, page, info, partitioner)

    def _change_page(self, attempt: Attempt, reply: Changes) -> object:
        info, shard_map = attempt.info, self._map_cache.map
        table = shard_map.tables.get(info.table) if shard_map is not None else None
        if table is None:
            return NoSuchTable("the table of the changefeed was dropped")
        window = attempt.spans[0][0].request.items[0]
        assert isinstance(window, ChangeWindow)
        return change_page(window, reply, info, table.partitioner)

    def _rejected(self, attempt: Attempt, rejection: Rejected, now_ms: int) -> None:
        rule = RULES[rejection.reason]
        if rejection.reason is Reason.WRONG_CLUSTER:
            rule = self._reject_endpoint(attempt.address, rule)
        elif rejection.reason is Reason.DISK_FULL and rejection.detail.startswith(ABOVE_QUOTA):
            rule = rule._replace(error=QuotaExceeded)
        elif rejection.reason is Reason.ACCESS_DENIED:
            rule = rule._replace(error=error_for(rule.error, rejection.detail))
        learnt = rejection.descriptor is not None and self._map_cache.learn(rejection.descriptor)
        if rule.refresh_map:
            self._map_cache.request_refresh(now_ms, attempt.address)
        live = attempt.live_parts()
        shared = len(live) > 1
        is_for_size = rejection.reason is Reason.TOO_LARGE or rejection.detail == REPLY_LIMIT
        if is_for_size and attempt.kind in (READ, SCAN, PIECE):
            if len(live) == 1:
                live[0].is_large = live[0].alone = True
            elif len(live) <= _DIVIDED_PARTS_MAX:
                rule = rule._replace(action=RetryAction.HALVE)  # so that its small reads do not wait for the large ones
        for part in live:
            # A superseded attempt was sent again: its rejection says only what this attempt did. But if the write took
            # effect, it ends the call.
            if attempt.superseded and rejection.effect != EFFECT_DONE:
                part.in_flight -= 1
                part.maybe_applied = part.maybe_applied or rejection.effect == EFFECT_UNKNOWN
                continue
            record_rejection(part, rejection.effect, rule, rejection.detail)
            if rejection.detail.startswith(RESERVED):
                self._met_reservation(part, now_ms, shared=shared)
                continue
            action = rule.action
            if action is RetryAction.REROUTE and not (learnt or rule.refresh_map or self._has_other_leader(attempt)):
                action = RetryAction.PAUSE
            self._follow(part, action, rule, rejection, now_ms, shared=shared)

    def _met_reservation(self, part: SubRequest, now_ms: int, *, shared: bool) -> None:
        """End a write that has met a reservation with Conflict if it gives way, or else send it again alone.

        It does not end while it may have taken effect, or if it shared its request group with another write, which may
        be the cause.
        """
        token = part.request.token
        if isinstance(token, InnerToken) and token.gives_way and not (shared or part.outcome_unknown):
            self._results.part_done(part, Conflict(f"{part.detail} of table {part.request.table}"))
            return
        part.alone = True
        if _is_divisible(part):  # only the reserved rows must wait
            self._place_halves(part, now_ms)
        else:
            self._redirect(part, now_ms)

    def _read_in_pieces(self, part: SubRequest, now_ms: int) -> None:
        """Continue a read that has met a large value: let a transfer load it, or else repeat the read alone."""
        request = part.request
        if not takes_headers(request):
            self._window.release(request)  # the requests of its transfer need the room
            self._reads_in_pieces.append((part, request.deadline_ms - request.submitted_ms))
            return
        part.alone = True
        self._redirect(part, now_ms)

    def _reject_endpoint(self, address: str, rule: RetryRule) -> RetryRule:
        """Stop using this address, because a node of another cluster has it, and return the retry rule to follow.

        The action of `rule` becomes FAIL if every address is rejected.
        """
        endpoint = self._endpoints.by_address.get(address)
        if endpoint is not None:
            endpoint.reject_reason = FOREIGN
            self._endpoints.has_news = True
        return rule._replace(action=RetryAction.FAIL) if self._endpoints.all_rejected else rule

    def _follow(
        self, part: SubRequest, action: RetryAction, rule: RetryRule, rejection: Rejected, now_ms: int, *, shared: bool
    ) -> None:
        match action:
            case RetryAction.REROUTE:
                self._redirect(part, now_ms)
            case RetryAction.PAUSE:
                wakeable = rejection.reason is not Reason.OVERLOADED
                if wakeable:
                    self._window.release(part.request)
                elif rejection.detail == WRITE_QUEUE_FULL and self._window.holds_refused(part):
                    return
                self._backoff.back_off(part, now_ms, hint_ms=rejection.retry_ms, wakeable=wakeable)
            case RetryAction.RENUMBER:
                self._renumber(part, rule, rejection, now_ms)
            case RetryAction.HALVE:
                self._halve(part, rule, rejection, now_ms, shared=shared)
            case RetryAction.FAIL if shared and rejection.reason is Reason.DISK_FULL:
                part.alone = True  # a full table or disk refuses a whole request group for one write that adds data
                self._routing.place(part, now_ms)
            case RetryAction.FAIL if rule.error is OutOfDiskSpace and self.waits_for_space():
                self._await_space(part, rule, rejection, now_ms)
            case RetryAction.FAIL if rejection.reason is Reason.DISK_FULL and _is_divisible(part):
                self._place_cut(part, range(1, len(part.items)), now_ms)  # each row gets its own outcome
            case RetryAction.FAIL if rejection.reason is Reason.WRONG_CLUSTER and effect_of(part) == "none":
                self._results.part_done(part, self._endpoints.rejection())
            case RetryAction.FAIL:
                self._results.part_done(part, rejection_error(part, rejection.effect, rule))

    def _await_space(self, part: SubRequest, rule: RetryRule, rejection: Rejected, now_ms: int) -> None:
        if now_ms + _SPACE_SPARED_MS < part.request.deadline_ms:
            self._backoff.back_off(part, now_ms, hint_ms=_SPACE_PAUSE_MS, wakeable=False)
        else:
            self._results.part_done(part, rejection_error(part, rejection.effect, rule))

    def _redirect(self, part: SubRequest, now_ms: int) -> None:
        """Queue the part again: at once, or after a pause if this makes more than REDIRECTS_MAX redirects."""
        part.redirects += 1
        if part.redirects > REDIRECTS_MAX:
            self._window.release(part.request)
            self._backoff.back_off(part, now_ms)
        else:
            self._routing.place(part, now_ms)

    def _renumber(self, part: SubRequest, rule: RetryRule, rejection: Rejected, now_ms: int) -> None:
        """Send a write again in a new session, because the shard has evicted its session or refused its numbers.

        It ends with an error instead if it may have taken effect (rule 13), or if it is part of a transaction over
        several shards.
        """
        if part.sequences is None or part.outcome_unknown or rejection.effect != EFFECT_NONE:
            self._results.part_done(part, rejection_error(part, rejection.effect, rule))
            return
        self._sessions.renew(part.sequences.session, rejection.floor, now_ms)
        if isinstance(part.request, AtomicRequest) and part.request.is_part:
            restart(part)
            self._results.part_done(part, rejection_error(part, rejection.effect, rule))
            return
        part.sequences.unanswered -= len(part.items)
        part.sequences = None
        part.first = 0
        self._redirect(part, now_ms)

    def _halve(self, part: SubRequest, rule: RetryRule, rejection: Rejected, now_ms: int, *, shared: bool) -> None:
        """Resend a part whose request group was refused for its size: alone if it was `shared`, or else cut in two.

        A part that was alone and cannot be cut ends with an error.
        """
        if not shared and (len(part.items) == 1 or (part.request.is_atomic and not part.request.is_separate)):
            self._results.part_done(part, rejection_error(part, rejection.effect, rule))
            return
        part.alone = True
        if shared:
            self._routing.place(part, now_ms)
        else:
            self._place_halves(part, now_ms)

    def _place_halves(self, part: SubRequest, now_ms: int) -> None:
        self._place_cut(part, [len(part.items) // 2], now_ms)

    def _place_cut(self, part: SubRequest, positions: Sequence[int], now_ms: int) -> None:
        """Cut the part at these rising positions, and queue each result for a request group of its own."""
        for one in [*map(part.cut, reversed(positions)), part]:
            one.alone = True
            self._routing.place(one, now_ms)

    def _has_other_leader(self, attempt: Attempt) -> bool:
        """Whether the map has a usable leader for the shard other than the node that rejected the attempt."""
        shard_map = self._map_cache.map
        info = shard_map.shards.get(attempt.info.shard) if shard_map is not None else None
        leader = info.leader_member() if info is not None else None
        node = shard_map.nodes.get(leader.node) if shard_map is not None and leader is not None else None
        endpoint = self._endpoints.by_address.get(node.address) if node is not None else None
        return endpoint is not None and endpoint.usable and endpoint.address != attempt.address


def _is_divisible(part: SubRequest) -> bool:
    return part.request.is_separate and len(part.items) > 1
