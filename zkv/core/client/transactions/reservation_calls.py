"""Sends the requests for reservations to the leaders (rule 74).

The router repeats no request. After a rejection or without a reply, the attempt goes on without a reservation.

A leader ends a reservation RESERVATION_MS after the last request of its holder. So for a slow attempt, the router sends
requests without keys. A client that is paused or killed sends none.
"""

from typing import Final, NamedTuple

from zkv import limits
from zkv.core.client.attempts import NEVER
from zkv.core.client.endpoints import RequestTarget
from zkv.core.client.request import Holding
from zkv.core.client.state import ClientState
from zkv.core.client.timeouts import has_leader_moved
from zkv.core.client.transactions.reservation import ReleaseCall, RenewCall, ReserveCall, RowKey, Rows
from zkv.core.client.transactions.reservation_groups import HolderAges, SentReserve, Wanted
from zkv.core.shard.commands import GROUP_BYTES, Rejected
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shard.grants.reservations import AgeClock, EndReservation, RenewReservation, Reserve, Reserved
from zkv.core.shard.request_groups import GroupReply
from zkv.core.shardmap.messages import Partitioner
from zkv.core.shardmap.partitioner import partition_key
from zkv.core.shardmap.shard_map import ShardMap
from zkv.ids import ShardId

_FIRST_ID: Final = 3 << 61  # above the ids of attempts and snapshots, with which these share the frames
_EXTEND_MS: Final = limits.RESERVATION_MS // 4  # between two extensions of a slow attempt's reservation


class _Call:
    """A call with `unanswered` requests. It ends at `end_ms` at the latest."""

    def __init__(self, request: ReserveCall, end_ms: int) -> None:
        self.request = request
        self.end_ms = end_ms
        self.rows: Rows = {}
        self.unanswered = 0


class _Sent(NamedTuple):
    call: _Call
    wanted: Wanted
    target: RequestTarget


class ReservationCalls:
    """The requests of one client for reservations. `tick` is due at `next_ms`."""

    def __init__(self, state: ClientState) -> None:
        self._map_cache = state.map_cache
        self._endpoints = state.endpoints
        self._outbox = state.outbox
        self._results = state.results
        self.ages = HolderAges(state.endpoints, state.rng, state.sessions.wall_ms(0))
        self.next_ms = NEVER
        self._sent: dict[int, _Sent] = {}
        self._last_id = _FIRST_ID
        self._kept: dict[Holding, int] = {}  # until when each is extended
        self._extend_at_ms = NEVER

    def reserve(self, request: ReserveCall, now_ms: int) -> None:
        """Send a call's keys and ranges to the leaders of all their shards at once, to be reserved.

        The call ends when all have replied or its time is over. If one gives no reservation, `is_held` becomes False.
        """
        holding, shard_map = request.holding, self._map_cache.map
        budget_ms, end_ms = self.ages.begin(request, now_ms)
        call = _Call(request, end_ms)
        if shard_map is None:
            holding.is_held = False
        else:
            by_shard = _by_shard(request, shard_map)
            for wanted in by_shard:
                wanted.is_whole_call = len(by_shard) == 1
                self._send(call, wanted, budget_ms, now_ms)
        if call.unanswered:
            self.next_ms = min(self.next_ms, call.end_ms)
        else:
            self._results.complete(request.token, call.rows)

    def adopt(self, sent: SentReserve, *, is_given_up: bool) -> None:
        """Wait for the reply to a call that a Shortcut has sent. With `is_given_up`, end the call without it."""
        call = _Call(sent.wanted.request, sent.end_ms)
        call.unanswered = 1
        self._sent[sent.id] = _Sent(call, sent.wanted, sent.target)
        self.next_ms = min(self.next_ms, call.end_ms)
        if is_given_up:
            self._give_up([sent.id])

    def release(self, request: ReleaseCall, now_ms: int) -> None:
        """End the reservation in each shard that may still have it."""
        holding = request.holding
        for shard in holding.shards:
            self.announce(holding, shard, b"", 0, now_ms)
        holding.shards.clear()
        self._give_up([number for number, sent in self._sent.items() if sent.call.request.holding is holding])
        self._results.complete(request.token, None)

    def renew(self, request: RenewCall, now_ms: int) -> None:
        """Renew the reservation in each shard that has it."""
        for info, target in self._leaders(request.holding, now_ms):
            renewal = RenewReservation(0, info.shard, info.range_version, 0, request.holding.holder)
            self._outbox.add_group(target, renewal, GROUP_BYTES)
        self._results.complete(request.token, None)

    def announce(self, holding: Holding, shard: ShardId, client: bytes, first: int, now_ms: int) -> None:
        """Tell the shard's leader that the batch (`client`, `first`) is the commit that ends the reservation.

        Call it in the turn that sends the batch. `release` passes an empty `client` to end it without a commit.
        """
        shard_map = self._map_cache.map
        info = shard_map.shards.get(shard) if shard_map is not None and shard in holding.shards else None
        target = None if info is None else self._target(info, now_ms)
        if info is not None and target is not None:
            end = EndReservation(0, shard, info.range_version, 0, holding.holder, client, first)
            self._outbox.add_group(target, end, GROUP_BYTES)

    def receive(self, reply: GroupReply, now_ms: int) -> bool:
        """Store the rows of a granted reservation, or give it up after a refusal.

        Returns whether the reply belongs to a reservation. A late one does too, and is ignored.
        """
        if type(reply) is AgeClock:
            self.ages.advance(reply, now_ms)
            return True
        sent = self._sent.get(reply.id)
        if sent is None:
            return reply.id > _FIRST_ID
        if isinstance(reply, Reserved) and reply.is_held:
            sent.call.rows.update(sent.wanted.take_rows(reply))
            if sent.call.unanswered == 1:
                self._keep(sent.call.request.holding, now_ms)
            self._answered(reply.id)
            return True
        if isinstance(reply, Rejected) and reply.descriptor is not None:
            self._map_cache.learn(reply.descriptor)
        self._give_up([reply.id])
        return True

    def tick(self, now_ms: int) -> None:
        """Give up the reservations whose replies are overdue, and extend those of slow attempts."""
        if now_ms >= self._extend_at_ms:
            self._extend(now_ms)
        self._give_up([number for number, sent in self._sent.items() if sent.call.end_ms <= now_ms])
        self.next_ms = min([sent.call.end_ms for sent in self._sent.values()] + [self._extend_at_ms])

    def connection_lost(self, address: str) -> None:
        """Give up the reservations whose requests await a reply from this address."""
        self._give_up([number for number, sent in self._sent.items() if sent.target.address == address])

    def follow_map(self, shard_map: ShardMap) -> None:
        """Give up the reservations whose requests await a reply from a leader that the map shows as replaced."""
        sent = self._sent.items()
        self._give_up([number for number, one in sent if has_leader_moved(one.wanted.info, one.target, shard_map)])

    def _keep(self, holding: Holding, now_ms: int) -> None:
        if holding.keep_ms and holding.is_held:
            self._kept[holding], holding.keep_ms = now_ms + holding.keep_ms - limits.RESERVATION_MS, 0
            self._extend_at_ms = min(self._extend_at_ms, now_ms + _EXTEND_MS)
            self.next_ms = min(self.next_ms, self._extend_at_ms)

    def _extend(self, now_ms: int) -> None:
        """Extend each kept reservation. Unlike a renewal, this lets other writes wait for only their usual time."""
        for holding in self._kept:
            for info, target in self._leaders(holding, now_ms):
                self._last_id += 1
                head = (self._last_id, info.shard, info.range_version, _EXTEND_MS, holding.holder, holding.began_ms)
                self._outbox.add_group(target, Reserve(*head, (), (), ()), GROUP_BYTES)
        self._kept = {one: until_ms for one, until_ms in self._kept.items() if one.shards and now_ms < until_ms}
        self._extend_at_ms = now_ms + _EXTEND_MS if self._kept else NEVER

    def _send(self, call: _Call, wanted: Wanted, budget_ms: int, now_ms: int) -> None:
        holding, info = call.request.holding, wanted.info
        target = self._target(info, now_ms)
        if target is None:
            holding.is_held = False
            return
        self._last_id += 1
        if (comparison := self.ages.comparison(self._last_id, info, now_ms)) is not None:
            self._outbox.add_group(target, comparison, GROUP_BYTES)
        for group, size in wanted.groups(self._last_id + 1, budget_ms):
            self._outbox.add_group(target, group, size)
            self._sent[group.id] = _Sent(call, wanted, target)
            self._last_id = group.id
            call.unanswered += 1

    def _leaders(self, holding: Holding, now_ms: int) -> list[tuple[ShardDescriptor, RequestTarget]]:
        """Return the reachable shards that may have the reservation."""
        shard_map, found = self._map_cache.map, []
        for shard in holding.shards.copy():  # the caller's thread can release it meanwhile
            info = None if shard_map is None else shard_map.shards.get(shard)
            target = None if info is None else self._target(info, now_ms)
            if info is not None and target is not None:
                found.append((info, target))
        return found

    def _target(self, info: ShardDescriptor, now_ms: int) -> RequestTarget | None:
        """Return where to send a reservation, or None if no node is reachable."""
        shard_map = self._map_cache.map
        assert shard_map is not None
        return self._endpoints.target(info, shard_map.nodes, now_ms, any_replica=False)

    def _give_up(self, numbers: list[int]) -> None:
        for number in numbers:
            self._sent[number].call.request.holding.is_held = False
            self._answered(number)

    def _answered(self, number: int) -> None:
        call = self._sent.pop(number).call
        call.unanswered -= 1
        if not call.unanswered:
            self._results.complete(call.request.token, call.rows)
        if not self._sent:
            self.next_ms = self._extend_at_ms


def _by_shard(request: ReserveCall, shard_map: ShardMap) -> list[Wanted]:
    """The keys and ranges of each shard. Those without a shard in the map are left out."""
    shards: dict[ShardId, Wanted] = {}
    for row in request.read:
        if (info := _locate(row, shard_map)) is not None:
            _wanted(shards, request, row[0], info).read.append(row[1])
    for row in request.written:
        if (info := _locate(row, shard_map)) is not None:
            _wanted(shards, request, row[0], info).written.append(row[1])
    for name, start, end in request.ranges:
        table = shard_map.tables_by_name.get(name)
        if table is None or table.partitioner != Partitioner.RANGE:
            continue
        for shard in shard_map.shards_of(table.table):
            if (not shard.end or start < shard.end) and (not end or shard.start < end):
                _wanted(shards, request, name, shard).ranges.append((start, end))
    for row in request.unreserved:
        if (info := _locate(row, shard_map)) is not None and info.shard in shards:
            shards[info.shard].unreserved.append(row[1])
    return list(shards.values())


def _locate(row: RowKey, shard_map: ShardMap) -> ShardDescriptor | None:
    table = shard_map.tables_by_name.get(row[0])
    return None if table is None else shard_map.locate(table.table, partition_key(table.partitioner, row[1]))


def _wanted(shards: dict[ShardId, Wanted], request: ReserveCall, table: str, info: ShardDescriptor) -> Wanted:
    if info.shard not in shards:
        shards[info.shard] = Wanted(request, table, info)
    return shards[info.shard]
