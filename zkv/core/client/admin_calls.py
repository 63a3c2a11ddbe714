"""Admin requests in flight: commands for the coordinator, statistics, and the shard map. They are not batched."""

from typing import Final

import msgspec

from zkv import errors, limits
from zkv.core.access.rules import AccessRules
from zkv.core.client.admin import Statistics
from zkv.core.client.attempts import NEVER
from zkv.core.client.endpoints import Endpoint
from zkv.core.client.liveness import LOOK_AGAIN_MS
from zkv.core.client.request import AdminCommand, AdminRequest, ClocksRequest, NodesRequest
from zkv.core.client.retry_policy import DEADLINE_MARGIN_MS, NO_CLUSTER_ADVICE, error_for, pause_ms
from zkv.core.client.state import ClientState
from zkv.core.cluster_clock import DOWN
from zkv.core.link_waits import connect_ms, wait_ms, within_timeout
from zkv.core.protocol import messages as m
from zkv.core.protocol.access_messages import (
    PolicyAnswer,
    PolicyRequest,
)
from zkv.core.protocol.coordinator_group import NotLeader
from zkv.core.protocol.quotas import QuotaAnswer, QuotaRequest
from zkv.core.protocol.roles import ClusterRole, RoleAnswer
from zkv.core.protocol.spreading import SpreadAnswer, SpreadRequest
from zkv.core.protocol.staging import RenewStaging
from zkv.core.shard.commands import EFFECT_DONE, EFFECT_NONE
from zkv.core.shard.roles import with_token
from zkv.core.shardmap.messages import NodeState
from zkv.errors import Effect, NoSuchTable, Timeout, Unavailable, ZkvError
from zkv.ids import TableId

# These three waits grow with the distance.
ATTEMPT_MS: Final = 1_000  # a command without a reply for this long is sent again, perhaps to another coordinator
STATS_MS: Final = 1_000  # a process that has not sent its statistics by then has none in the result
CONNECT_MS: Final = 500  # how long a request for statistics waits for missing connections
_CONNECT_POLL_MS: Final = 20
_IMMEDIATE_REDIRECTS_MAX: Final = 3
_UNFINISHED_ADVICE: Final = "`zkv status` shows the nodes that are down, and `zkv operators` the changes that go on"
_EFFECTS: Final[dict[int, Effect]] = {EFFECT_NONE: "none", EFFECT_DONE: "done"}
_ERRORS: Final[dict[str, type[ZkvError]]] = {
    kind.__name__: kind
    for kind in (
        errors.Unavailable,
        errors.Timeout,
        errors.TooLarge,
        errors.NoSuchTable,
        errors.TableExists,
        errors.Overloaded,
        errors.ProtocolError,
        errors.InvalidRequest,
        errors.NotPossible,
        errors.AccessDeniedError,
    )
}
_stats_decoder: msgspec.msgpack.Decoder[Statistics] = msgspec.msgpack.Decoder(Statistics)


class _Call:
    """One admin request that has not ended."""

    __slots__ = (
        "coordinator",
        "detail",
        "finds_table",
        "lacks_coordinator",
        "maybe_applied",
        "next_ms",
        "redirects",
        "request",
        "result",
        "sent_ms",
        "stats",
        "submitted_ms",
        "table",
        "tries",
        "unanswered",
        "version",
    )

    def __init__(self, request: AdminRequest[object], now_ms: int) -> None:
        self.request = request
        self.submitted_ms = now_ms
        self.next_ms = now_ms  # when the next step is due
        self.tries = 0
        self.sent_ms = 0  # of the last attempt
        self.coordinator = ""  # the address that got the last attempt
        self.lacks_coordinator = False  # at the last attempt
        self.redirects = 0
        self.detail = ""  # the message of the last rejection
        self.maybe_applied = False  # an attempt ended and its effect is unknown
        self.version: int | None = None  # the command is done; the map must reach this version
        self.result: ClusterRole | None = None
        self.finds_table = False  # the attempts of a drop so far have only asked for the id of the table
        self.table = TableId(0)  # the id that a drop has found
        self.stats: dict[str, Statistics | None] = {}
        self.unanswered: dict[int, str] = {}  # the receivers of requests for statistics that await a reply, by id


class AdminCalls:
    """The unfinished admin requests of one client.

    A command goes to the leading coordinator, and is repeated until its deadline. It ends only when this client's shard
    map shows the change, so the caller's next request sees it. A drop first asks for the id of its table, so that a
    retry cannot drop a later table of the same name.

    `_calls` has all unfinished requests. `_in_flight` finds the request for each message that awaits a reply.
    """

    def __init__(self, state: ClientState) -> None:
        self._map_cache = state.map_cache
        self._endpoints = state.endpoints
        self._liveness = state.liveness
        self._results = state.results
        self._outbox = state.outbox
        self._rng = state.rng
        self._calls: dict[int, _Call] = {}
        self._next_id = 1
        self._rules = AccessRules()  # as last read
        self._in_flight: dict[int, _Call] = {}  # by the id of each message that awaits a reply

    def submit(self, request: AdminRequest[object], now_ms: int) -> None:
        """Register a request, which the next `tick` begins. It gets a result or an error by its deadline."""
        self._calls[self._new_id()] = _Call(request, now_ms)

    def next_ms(self) -> int:
        """When the next `tick` is due."""
        moments = [min(call.next_ms, call.request.deadline_ms) for call in self._calls.values()]
        return min(moments, default=NEVER)

    def tick(self, now_ms: int) -> None:
        """End the requests that are done or late, and send what is due."""
        for number, call in list(self._calls.items()):
            if self._end_if_finished(call, now_ms):
                del self._calls[number]
                self._in_flight = {id_: other for id_, other in self._in_flight.items() if other is not call}
            elif now_ms >= call.next_ms and call.version is None:
                self._advance(call, now_ms)

    def map_changed(self, now_ms: int) -> None:
        """The map has changed: continue the requests that waited for it."""
        for call in self._calls.values():
            if call.next_ms == NEVER and call.version is None:
                call.next_ms = now_ms
        self.tick(now_ms)

    def greet(self, now_ms: int) -> None:
        """Greet again the processes that have not stated their cluster. They get no request until they do (rule 39)."""
        for address, hello in self._endpoints.greetings(now_ms):
            self._outbox.add_message(address, hello)

    def greeted(self, now_ms: int) -> None:
        """If a coordinator is connected now, let the next `tick` continue the commands that lacked one."""
        for call in self._calls.values():
            if call.lacks_coordinator and self._endpoints.coordinator() is not None:
                call.next_ms = now_ms

    def end_unsent(self, error: ZkvError) -> None:
        """End with this error each request that awaits no reply and cannot have taken effect.

        The router calls this when no address can be used. The other requests end with a reply or at their deadlines.
        """
        for call in list(self._calls.values()):
            if call.version is None and not call.maybe_applied and not self._awaits_reply(call):
                self._end(call, error)

    def done(self, answer: m.AdminOk, address: str, now_ms: int) -> None:
        """Record that the coordinator has executed a command. The request ends once the map shows the change.

        After the first step of a drop, which only looks up the table, the drop itself is sent then.
        """
        call = self._in_flight.pop(answer.id, None)
        if call is not None:
            call.version = answer.version
            call.next_ms = NEVER
            self._map_cache.version_seen(answer.version, address, now_ms)

    def rejected(self, answer: m.AdminError, now_ms: int) -> None:
        """End a rejected command with the coordinator's error, or retry it after an Unavailable that is not "done".

        NoSuchTable does not end a drop whose earlier attempt may have dropped the table, or which must look up the
        table's id again. A Timeout does not end a change that may have begun, because the caller may wait longer.
        """
        call = self._in_flight.pop(answer.id, None)
        if call is None:
            return
        kind = error_for(_ERRORS.get(answer.error, Unavailable), answer.what)
        effect = _EFFECTS.get(answer.effect, "unknown")
        if call.finds_table:
            effect = "none"
        if kind is NoSuchTable and call.maybe_applied and isinstance(call.request.command, m.DropTable):
            self._await_removal(call, now_ms)  # an earlier attempt has dropped the table
        elif kind is NoSuchTable and call.table and not isinstance(call.request.command, m.DropTableById):
            self._continue_drop(call, TableId(0), now_ms)  # another client was faster, and may have created a table
        elif kind is Timeout and effect == "done" and call.table:
            self._await_removal(call, now_ms)
        elif kind is Timeout and effect == "unknown":
            call.maybe_applied, call.detail = True, answer.what
        elif kind is Unavailable and effect != "done":
            call.maybe_applied = call.maybe_applied or effect == "unknown"
            call.detail = answer.what
            call.next_ms = now_ms + pause_ms(call.tries, 0, self._rng)
            if call.next_ms + DEADLINE_MARGIN_MS > call.request.deadline_ms and not call.maybe_applied:
                call.next_ms = NEVER  # an attempt this close to the deadline would turn effect "none" into "unknown"
        else:
            error = kind(answer.what)
            error.effect = "unknown" if call.maybe_applied and effect == "none" else effect
            self._end(call, error)

    def redirected(self, answer: NotLeader, now_ms: int) -> bool:
        """Schedule a command again after a NotLeader reply. Returns False if the reply is for no admin request.

        The command goes to the leader at once. Without a known leader, or after repeated redirects, it first pauses.
        """
        call = self._in_flight.pop(answer.id, None)
        if call is None:
            return False
        call.detail = "the coordinators have no leader" if not answer.leader else ""
        call.redirects += 1
        at_once = bool(answer.leader) and call.redirects <= _IMMEDIATE_REDIRECTS_MAX
        call.next_ms = now_ms + (0 if at_once else pause_ms(call.redirects, 0, self._rng))
        return True

    def result_received(self, answer: m.PlanAnswer | QuotaAnswer | SpreadAnswer) -> None:
        """End the request for a plan, for quotas or for shard sizes, with the coordinator's answer as its result."""
        call = self._in_flight.get(answer.id)
        if call is not None:
            self._results.complete(call.request.token, answer)
            self._forget(call)

    def role_received(self, answer: RoleAnswer, address: str, now_ms: int) -> None:
        """As `done`, with the role as the request's result."""
        if (call := self._in_flight.get(answer.id)) is not None:
            call.result = answer.cluster_role()
            self.done(m.AdminOk(answer.id, answer.version), address, now_ms)

    def policy_received(self, answer: PolicyAnswer) -> None:
        """End a request for the access policy. If the answer has no policy, the one that was read last is current."""
        call = self._in_flight.get(answer.id)
        if call is not None:
            if answer.policy is not None:
                self._rules = AccessRules(answer.policy)
            self._results.complete(call.request.token, self._rules)
            self._forget(call)

    def stats_received(self, answer: m.StatusAnswer, endpoint: Endpoint) -> None:
        """Store the statistics of a process in the request that asked for them; None if they are invalid."""
        call = self._in_flight.pop(answer.id, None)
        if call is None or answer.id not in call.unanswered:
            return
        del call.unanswered[answer.id]
        name = endpoint.address if isinstance(call.request, ClocksRequest) else endpoint.node or endpoint.address
        try:
            call.stats[name] = _stats_decoder.decode(answer.metrics)
        except ValueError:
            call.stats[name] = None

    def _end_if_finished(self, call: _Call, now_ms: int) -> bool:
        request, shard_map = call.request, self._map_cache.map
        if request.deadline_ms <= now_ms:
            self._results.complete(request.token, self._deadline_error(call, now_ms))
        elif shard_map is None:
            return False
        elif request.command is not None:
            if call.version is None or shard_map.version < call.version:
                return False
            if call.finds_table and isinstance(request.command, m.DropTable):
                found = shard_map.table(request.command.name)
                self._continue_drop(call, found.table if found is not None else TableId(0), now_ms)
                return False
            if call.table in shard_map.tables:
                return False
            self._results.complete(request.token, call.result)
        elif request.all_nodes:
            if call.tries == 0 or self._awaits_stats(call, now_ms):
                return False
            is_silent = all(stats is None for stats in call.stats.values())
            self._results.complete(request.token, (self._endpoints.rejection() if is_silent else None) or call.stats)
        elif request.database:
            self._results.complete(request.token, self._map_cache.follower.drops.look(shard_map, request.database))
        else:
            self._results.complete(request.token, shard_map.snapshot())
        return True

    def _awaits_stats(self, call: _Call, now_ms: int) -> bool:
        """Whether a missing status is still in time, or is arriving over a slow link."""
        if call.next_ms <= now_ms < call.request.deadline_ms - 2 * LOOK_AGAIN_MS:
            for address in call.unanswered.values():
                if self._liveness.is_transferring(address, call.sent_ms, now_ms):
                    call.next_ms = now_ms + LOOK_AGAIN_MS
        return bool(call.unanswered) and now_ms < call.next_ms

    def _await_removal(self, call: _Call, now_ms: int) -> None:
        """Stop sending a drop that an earlier attempt has done, and let it end once the client's map lacks the table.

        If the map still has the table, this requests a new map.
        """
        call.version, call.next_ms = 0, NEVER
        if self._map_cache.map is not None and call.table in self._map_cache.map.tables:
            self._map_cache.request_refresh(now_ms, call.coordinator)

    def _continue_drop(self, call: _Call, table: TableId, now_ms: int) -> None:
        """Drop the table with this id next. 0: ask for the id again."""
        self._in_flight = {number: other for number, other in self._in_flight.items() if other is not call}
        call.table, call.finds_table, call.version, call.next_ms = table, False, None, now_ms

    def _advance(self, call: _Call, now_ms: int) -> None:
        self.greet(now_ms)
        if self._map_cache.map is None:
            call.next_ms = NEVER  # until `map_changed`
        elif call.request.all_nodes:
            self._request_stats(call, now_ms)
        elif call.request.command is not None:
            self._send_command(call, call.request.command, now_ms)

    def _send_command(self, call: _Call, command: AdminCommand, now_ms: int) -> None:
        coordinator = self._endpoints.coordinator()
        call.lacks_coordinator = coordinator is None
        if coordinator is None:
            self._liveness.check_map(now_ms)
            call.next_ms = now_ms + pause_ms(1, 0, self._rng)
            return
        if call.tries and self._awaits_reply(call):
            if self._liveness.is_transferring(call.coordinator, call.sent_ms, now_ms):
                call.next_ms = now_ms + LOOK_AGAIN_MS
                return
            call.maybe_applied = call.maybe_applied or not call.finds_table
            self._liveness.suspect(call.coordinator, now_ms)
            coordinator = self._endpoints.coordinator() or coordinator
        if isinstance(command, PolicyRequest):
            command = PolicyRequest(0, self._rules.version)
        elif isinstance(command, m.DropTable):
            command = self._drop_command(call, command, now_ms)
        number = with_token(self._new_id(), self._outbox.epoch)
        self._in_flight[number] = call
        self._outbox.add_message(coordinator.address, msgspec.structs.replace(command, id=number))
        call.coordinator = coordinator.address
        call.tries += 1
        call.sent_ms, call.next_ms = now_ms, now_ms + wait_ms(ATTEMPT_MS, coordinator.distance_ms)

    def _drop_command(self, call: _Call, command: m.DropTable, now_ms: int) -> m.DropTable:
        """Return the command for the next attempt of a drop, and record in `call` which step it is.

        The first step asks for the id of the table, and the second names that id. If the caller has given the id, the
        first step is skipped.
        """
        if isinstance(command, m.DropTableById):  # the caller has named the id
            call.table = command.table_id
        is_first_step = not call.table and not call.maybe_applied
        if not (call.table or is_first_step):
            if call.finds_table:
                self._continue_drop(call, TableId(0), now_ms)
            return command
        call.finds_table = is_first_step
        return m.DropTableById(0, command.name, call.table)

    def _request_stats(self, call: _Call, now_ms: int) -> None:
        shard_map = self._map_cache.map
        assert shard_map is not None
        only_clocks = isinstance(call.request, ClocksRequest)
        nodes = list(shard_map.nodes.values())[: limits.CONNECTED_NODES_MAX if only_clocks else None]
        used = [self._endpoints.use(info, now_ms) for info in nodes]
        endpoints = list(self._endpoints.by_address.values())
        if only_clocks:
            endpoints = [one for one in endpoints if one.role == "coordinator" or one in used]
        down = {info.address for info in nodes if info.state is NodeState.DOWN}
        if any(self._awaits_connection(call, one, now_ms, is_down=one.address in down) for one in endpoints):
            call.next_ms = now_ms + _CONNECT_POLL_MS
            return
        call.tries = 1
        if only_clocks:
            call.stats = {one.address: DOWN if one.address in down else None for one in endpoints}
        else:
            call.stats = dict.fromkeys(shard_map.nodes)
        if not only_clocks or not all(endpoint.usable for endpoint in endpoints):
            self._liveness.check_map(now_ms)
        for endpoint in endpoints:
            if not endpoint.usable or not self._endpoints.is_own(endpoint):
                continue
            if isinstance(call.request, NodesRequest):
                if endpoint.role == "node" and call.request.node in ("", endpoint.node):
                    self._ask(call, endpoint, call.request.message)
            elif endpoint.protocol or not only_clocks:
                self._ask(call, endpoint, (m.ClockRequest if only_clocks else m.StatsRequest)(0))
        wanted_ms, left_ms = wait_ms(STATS_MS, self._endpoints.distance_ms), call.request.deadline_ms - now_ms
        call.sent_ms, call.next_ms = now_ms, now_ms + within_timeout(wanted_ms, STATS_MS, left_ms)

    def _ask(self, call: _Call, endpoint: Endpoint, message: m.StatsRequest) -> None:
        number = self._new_id()
        self._in_flight[number] = call
        call.unanswered[number] = endpoint.address
        self._outbox.add_message(endpoint.address, msgspec.structs.replace(message, id=number))

    def _awaits_connection(self, call: _Call, endpoint: Endpoint, now_ms: int, *, is_down: bool) -> bool:
        """Whether a request for statistics still waits for this process to connect and state its cluster.

        A process that has never answered gets the time that the cluster's distance needs. If it seems to run, it may be
        much farther away, and gets up to half of the caller's time.
        """
        if endpoint.connected and (endpoint.cluster or endpoint.reject_reason):
            return False
        if now_ms - call.submitted_ms < CONNECT_MS:
            return True
        if endpoint.protocol or endpoint.reject_reason or is_down:
            return False
        distance_ms, deadline_ms = self._endpoints.distance_ms, call.request.deadline_ms
        wanted_ms = connect_ms(0, distance_ms)
        seems_to_run = endpoint.role == "node" or endpoint.is_port_open or endpoint.connected
        if seems_to_run and deadline_ms - now_ms > CONNECT_MS + distance_ms:
            wanted_ms = within_timeout(connect_ms(0), wanted_ms, deadline_ms - call.submitted_ms)
        return now_ms - endpoint.added_ms < wanted_ms

    def _awaits_reply(self, call: _Call) -> bool:
        return any(other is call for other in self._in_flight.values())

    def _end(self, call: _Call, error: ZkvError) -> None:
        self._results.complete(call.request.token, error)
        self._forget(call)

    def _forget(self, call: _Call) -> None:
        self._calls = {number: other for number, other in self._calls.items() if other is not call}
        self._in_flight = {number: other for number, other in self._in_flight.items() if other is not call}

    def _deadline_error(self, call: _Call, now_ms: int) -> ZkvError:
        waited = f"{(now_ms - call.submitted_ms) / 1000:g} s"
        if call.version is not None and not call.finds_table:
            return Timeout(f"the change is done, but the map did not show it within {waited}", effect="done")
        rejection = self._endpoints.rejection()
        if rejection is not None and isinstance(call.request.command, PolicyRequest):
            return rejection
        distance_ms = self._endpoints.distance_ms
        if call.request.all_nodes and rejection is None and 2 * connect_ms(0, distance_ms) > now_ms - call.submitted_ms:
            what = f"no status within {waited}: the cluster is {distance_ms} ms away"
            return Timeout(what, effect="none", advice="give a longer timeout")
        if call.maybe_applied or self._awaits_reply(call):
            effect: Effect = "unknown" if _changes(call.request.command) and not call.finds_table else "none"
            if effect == "unknown" and not call.detail and self._answers_probes(call, now_ms):
                what = f"the coordinator has not finished the change within {waited}"
                return Timeout(what, effect=effect, advice=_UNFINISHED_ADVICE)
            detail = f": {call.detail}" if call.detail else ""
            what = "no success" if detail else "no answer from a coordinator"
            return Timeout(f"{what} within {waited}{detail}", effect=effect)
        unreachable = self._endpoints.unreachable_reason()
        reason = unreachable or call.detail or self._endpoints.no_coordinator_reason()
        if rejection is not None:
            return rejection
        advice = (self._endpoints.wrong_port_advice() or NO_CLUSTER_ADVICE) if unreachable else None
        return Unavailable(f"no success within {waited}: {reason}", advice=advice)

    def _answers_probes(self, call: _Call, now_ms: int) -> bool:
        """Whether the coordinator has answered a recent probe, although a slow change has no reply yet."""
        endpoint = self._endpoints.by_address.get(call.coordinator)
        if endpoint is None:
            return False
        return endpoint.confirmed_ms > max(call.submitted_ms, now_ms - 2 * wait_ms(ATTEMPT_MS, endpoint.distance_ms))

    def _new_id(self) -> int:
        self._next_id += 1
        return self._next_id


def _changes(command: AdminCommand | None) -> bool:
    return command is not None and not isinstance(command, QuotaRequest | SpreadRequest | RenewStaging)
