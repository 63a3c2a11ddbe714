"""Splits that no coordinator has published: clients find the new shard through the nodes."""

from random import Random

import pytest

from tests.core.coordinator.builders import delta, shard, shard_map
from tests.core.node.three_nodes import CLIENT, NAMES, RIGHT, SHARD, Trio
from zkv.core.client import operations as ops
from zkv.core.client.request import Request
from zkv.core.client.router import Router
from zkv.core.node.local_map import StoredMap, with_newer_ranges
from zkv.core.node.turn_contract import Turn
from zkv.core.shard.key_layout import WriteBatch
from zkv.storage.memory import MemoryEngine
from zkv.wire import codec


class Caller:
    """A client that gets the map only from the nodes."""

    def __init__(self, trio: Trio) -> None:
        self._trio = trio
        self._ended: list[object] = []
        addresses = tuple(f"{name}:1" for name in NAMES)
        self.router = Router(addresses, direct=True, rng=Random(7), wall_ms=1_700_000_000_000, now_ms=trio.now_ms)
        for address in addresses:
            self.router.connected(address, trio.now_ms)
        trio.watch = self._hear

    def result(self, request: Request[object], *, within_ms: int = 1_000) -> object:
        """Run until the request is done. Returns its result."""
        self._ended.clear()
        self.router.submit(request, None, self._trio.now_ms + 5_000, self._trio.now_ms)
        self._trio.run(self._is_done, ms_max=within_ms, step_ms=1)
        return self._ended[0]

    def _is_done(self) -> bool:
        now_ms = self._trio.now_ms
        self.router.tick(now_ms)
        for address, message in self.router.take_messages(now_ms):
            self._trio.machines[address.partition(":")[0]].inbox.append(codec.encode(message))
        self._ended += [result for _, result in self.router.finished()]
        return bool(self._ended)

    def _hear(self, name: str, turn: Turn) -> None:
        for origin, answer in turn.answers:
            if origin == CLIENT:
                message = codec.decode_to_client(codec.encode(answer))
                self.router.receive(f"{name}:1", message, self._trio.now_ms)


@pytest.fixture
def trio() -> Trio:
    trio = Trio()
    trio.leader()
    return trio


def test_split_halves_with_old_maps_serve_requests(trio: Trio) -> None:
    caller = Caller(trio)
    before = caller.result(ops.put(b"x", b"1"))
    trio.split(b"m")
    after = caller.result(ops.put(b"x", b"2"))
    assert isinstance(before, int)
    assert isinstance(after, int)
    assert after > before
    assert caller.result(ops.get(b"x")) == b"2"
    assert isinstance(caller.result(ops.put(b"a", b"3")), int)
    known = caller.router.map_cache.map
    assert known is not None
    assert known.version == trio.map_version
    assert [(info.shard, info.start, info.end) for info in known.shards.values()] == [
        (SHARD, b"", b"m"),
        (RIGHT, b"m", b""),
    ]


def test_local_map_contains_newer_ranges_of_replicas() -> None:
    held = shard_map(shard(1, b"", b"g"), shard(2, b"g", b"p"), shard(3, b"p", b""))
    before = held.snapshot()
    assert with_newer_ranges(held, [shard(1, b"", b"g", term=9), shard(8, b"a", b"b")]) == before, (
        "a term without a leader, and what is gone"
    )
    told = with_newer_ranges(
        held, [shard(4, b"c", b"g", ranges=2), shard(1, b"", b"c", ranges=2), shard(2, b"g", b"", ranges=3)]
    )
    assert [(info.shard, info.start, info.end) for info in told.shards] == [
        (1, b"", b"c"),
        (2, b"g", b""),
        (4, b"c", b"g"),
    ]
    assert held.snapshot() == before


def test_new_range_is_stored_at_once_and_new_leader_later() -> None:
    held, stored = shard_map(shard(1, end=b"m"), shard(2, b"m")), StoredMap(MemoryEngine())

    def is_stored(now_ms: int) -> bool:
        changes: WriteBatch = {}
        stored.save(held, changes, now_ms)
        return bool(changes)

    assert is_stored(1_000)
    held.apply(delta(2, shards=(shard(2, b"m", leader=1, term=1),)))
    assert [is_stored(now_ms) for now_ms in (1_001, 1_002, 1_009)] == [False, True, False]
    held.apply(delta(3, shards=(shard(2, b"m", b"t", ranges=2), shard(3, b"t", ranges=2))))
    assert is_stored(1_002)
