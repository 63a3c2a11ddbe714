"""The holder of a read cache, against a leader whose replies each test writes."""

from typing import Any, TypeVar

import pytest

from tests.core.client.fake_cluster import FakeCluster
from zkv import limits
from zkv.core.client import operations as op
from zkv.core.client.attempts import NEVER
from zkv.core.client.cache.read_cache import MISS
from zkv.core.client.large_values.reads import with_headers
from zkv.core.client.request import KeyRequest
from zkv.core.client.shortcut import UNUSUAL
from zkv.core.protocol.frames import ReplyFrame, RequestFrame
from zkv.core.shard.commands import GetWithTtl, ReadGroup, Reason, Rejected, Values, WriteGroup
from zkv.core.shard.grants.messages import (
    ALL_KEYS,
    CachedRead,
    Granted,
    Invalidate,
    ReleaseGrants,
    Renewed,
    RenewLease,
    WantsHits,
)
from zkv.core.shard.key_layout import LARGE_HEADER, pack_row, with_expiry
from zkv.core.shard.request_groups import Group, GroupReply
from zkv.ids import NodeId

pytestmark = pytest.mark.rule(61)

G = TypeVar("G")
LEASE, LEASE_MS, USABLE_MS = 7, 500, 400
ROW = pack_row(3, b"value")


class Scene:
    """A client with a cache, and one shard. `sent`: the groups of the client's last turn."""

    def __init__(self, capacity: int = 100_000) -> None:
        self.cluster = FakeCluster(shards=1, cache=capacity)
        self.cluster.result(op.get("connects"))
        self.cluster.run(for_ms=10)
        self.router, self.now_ms = self.cluster.router, self.cluster.now_ms
        self.shard = self.cluster.shard_of(b"k")
        self.address = self.cluster.leader_address(self.shard)
        self.sent: list[Group] = []

    def turn(self, *replies: GroupReply, after_ms: int = 0) -> list[object]:
        """Returns the results of the requests that have ended."""
        self.now_ms += after_ms
        if replies:
            self.router.receive(self.address, self.frame(*replies), self.now_ms)
        self.router.tick(self.now_ms)
        frames = [frame for _, frame in self.router.take_messages(self.now_ms) if isinstance(frame, RequestFrame)]
        self.sent = [group for frame in frames for group in frame.groups]
        return [result for _, result in self.router.finished()]

    def frame(self, *replies: GroupReply) -> ReplyFrame:
        return ReplyFrame(self.cluster.version, NodeId("n1"), replies)

    def one(self, kind: type[G]) -> G:
        (group,) = [group for group in self.sent if isinstance(group, kind)]
        return group

    def submit(self, request: KeyRequest[Any]) -> None:
        self.router.submit(request, object(), self.now_ms + 60_000, self.now_ms)
        self.turn()

    def answer(self, request: KeyRequest[Any], after_ms: int = 0) -> Any:
        return self.router.cache.answer(request, self.now_ms + after_ms)

    def get(self, key: bytes = b"k", after_ms: int = 0) -> object:
        return self.answer(op.get(key), after_ms)

    def miss(self, request: KeyRequest[Any]) -> ReadGroup:
        """Send a read that the cache cannot answer. A new lease is given at once."""
        assert self.answer(request) is MISS
        self.submit(request)
        read = self.one(ReadGroup)
        self.turn(*[Renewed(one.id, LEASE, LEASE_MS) for one in self.sent if isinstance(one, RenewLease)])
        return read

    def fill(self, key: bytes = b"k", row: bytes | None = ROW) -> list[object]:
        return self.turn(granted(self.miss(op.get(key)), row))

    def renewal(self) -> RenewLease:
        self.turn(after_ms=limits.CACHE_RENEW_MS)
        return self.one(RenewLease)


def granted(read: ReadGroup, row: bytes | None = ROW, lease: int = LEASE) -> Granted:
    assert isinstance(read, CachedRead)
    return Granted(read.id, (row,) * len(read.keys), -1, lease, (True,) * len(read.keys))


def test_granted_rows_and_absent_keys_hit() -> None:
    scene = Scene()
    assert scene.fill() + scene.fill(b"absent", None) == [b"value", None]
    assert (scene.get(), scene.get(b"absent")) == (b"value", None)
    entry = scene.answer(op.get_entry(b"k"))
    assert (entry.version, entry.ttl_s, entry.receipt.node, entry.receipt.stale_ms) == (3, None, "n1", -1)
    assert scene.answer(op.mget([b"k", b"absent"])) == {b"k": b"value", b"absent": None}
    assert scene.router.cache.statistics()[:4] == (5, 2, 0, 2)
    for request in (op.mget([b"k", b"other"]), op.get(b"k", table="other"), op.get(b"k", r="any"), op.mget([])):
        assert scene.answer(request) is MISS


def test_read_that_has_not_asked_the_cache_gets_no_grant() -> None:
    scene = Scene()
    scene.submit(op.get_entry(b"k"))
    assert [type(group) for group in scene.sent] == [GetWithTtl]


@pytest.mark.parametrize(("lease", "is_granted"), [(LEASE, False), (LEASE + 1, True)])
def test_row_needs_a_grant_of_the_present_lease(lease: int, is_granted: bool) -> None:
    scene = Scene()
    read = scene.miss(op.get(b"k"))
    assert scene.turn(Granted(read.id, (ROW,), -1, lease, (is_granted,))) == [b"value"]
    assert scene.get() is MISS


def test_lease_counts_four_fifths_from_the_send_of_its_renewal() -> None:
    scene = Scene()
    scene.fill()
    scene.turn(Renewed(scene.renewal().id, LEASE, LEASE_MS), after_ms=100)
    assert scene.get(after_ms=USABLE_MS - 101) == b"value"
    assert scene.get(after_ms=USABLE_MS - 100) is MISS


def test_only_the_same_lease_keeps_its_rows_after_a_lapse() -> None:
    scene = Scene()
    scene.fill()
    scene.turn(after_ms=1_000)
    scene.turn(Renewed(scene.one(RenewLease).id, 0, LEASE_MS))
    assert scene.get() is MISS
    scene.turn(Renewed(scene.renewal().id, LEASE, LEASE_MS))
    assert scene.get() == b"value"
    scene.turn(Renewed(scene.renewal().id, LEASE + 1, LEASE_MS))
    assert scene.get() is MISS


@pytest.mark.parametrize("keys", [(b"k",), ALL_KEYS])
def test_invalidation_drops_the_row_and_the_reads_in_flight(keys: tuple[bytes, ...]) -> None:
    scene = Scene()
    first, late = scene.miss(op.get(b"k")), scene.miss(op.get(b"k"))
    scene.turn(granted(first))
    assert [scene.get(), scene.get()] == [b"value"] * 2
    scene.turn(Invalidate(0, scene.shard, keys))
    release = scene.one(ReleaseGrants)
    assert isinstance(late, CachedRead)
    assert (release.keys, release.serial) == (keys, late.serial)
    fresh = scene.miss(op.get(b"k"))
    assert isinstance(fresh, CachedRead)
    assert fresh.serial > release.serial
    assert scene.turn(granted(late)) == [b"value"]
    assert scene.get() is MISS
    scene.turn(granted(fresh, pack_row(4, b"new")))
    assert scene.get() == b"new"


@pytest.mark.parametrize("keys", [(b"k",), ALL_KEYS])
def test_grant_that_arrives_after_its_invalidation_is_not_stored(keys: tuple[bytes, ...]) -> None:
    scene = Scene()
    read = scene.miss(op.get(b"k"))
    scene.turn(Invalidate(0, scene.shard, keys), granted(read))
    assert scene.get() is MISS


def test_row_that_another_thread_has_found_ends_when_it_is_dropped() -> None:
    scene = Scene()
    scene.fill()
    tables = scene.router.cache._tables
    found = dict(tables["default"])
    scene.turn(Renewed(scene.renewal().id, LEASE + 1, LEASE_MS))
    tables["default"] = found
    assert scene.get() is MISS


def test_row_with_a_ttl_is_not_used_near_its_expiry() -> None:
    scene = Scene()
    read = scene.miss(op.get(b"k"))
    assert scene.turn(granted(read, with_expiry(ROW, 300)), after_ms=50) == [b"value"]
    assert scene.answer(op.get_entry(b"k"), after_ms=50).ttl_s == 0.2
    assert scene.get(after_ms=149) == b"value"
    assert scene.get(after_ms=150) is MISS


def test_own_write_follows_the_release_of_its_key() -> None:
    scene = Scene()
    scene.fill()
    scene.submit(op.mput({b"k": b"new", b"other": b"new"}))
    assert [type(group) for group in scene.sent] == [ReleaseGrants, WriteGroup]
    assert (scene.one(ReleaseGrants).keys, scene.get()) == ((b"k",), MISS)


def test_shortcut_fills_the_cache_only_in_the_thread_of_the_router() -> None:
    scene = Scene()
    scene.fill(b"opens the lease")
    path, request, times = (
        scene.router.new_shortcut(shares_thread=True),
        op.get(b"k"),
        (scene.now_ms + 99, scene.now_ms),
    )
    assert scene.answer(request) is MISS
    assert scene.router.new_shortcut().begin(request, *times) is None
    read = path.begin(request, *times)
    assert isinstance(read, CachedRead)
    assert path.end(Values(read.id, (pack_row(3, b"", LARGE_HEADER),)), scene.frame()) is UNUSUAL
    assert path.end(granted(read, with_expiry(ROW, 9_000)), scene.frame()) == scene.get() == b"value"
    write = path.begin(op.put(b"k", b"new"), *times)
    assert write is not None
    frame = path.frame((write,))
    assert isinstance(frame, RequestFrame)
    assert ([type(group) for group in frame.groups], scene.get()) == ([ReleaseGrants, WriteGroup], MISS)


def test_often_written_key_is_read_without_a_grant_for_some_time() -> None:
    scene = Scene()
    scene.fill()
    scene.turn(Invalidate(0, scene.shard, (b"k",)))
    read = scene.miss(op.get(b"k"))
    assert type(read) is ReadGroup
    scene.turn(Values(read.id, (ROW,)), after_ms=limits.CACHE_BYPASS_MS)
    assert type(scene.miss(op.get(b"k"))) is CachedRead


def test_shard_that_gives_no_lease_gets_plain_reads() -> None:
    scene = Scene()
    scene.fill(b"opens the lease")
    scene.turn(Renewed(scene.renewal().id, 0, 0))
    assert type(scene.miss(op.get_entry(b"k"))) is GetWithTtl


def test_large_value_is_read_again_for_its_pieces() -> None:
    scene = Scene()
    assert scene.turn(Values(scene.miss(op.get(b"k")).id, (pack_row(3, b"", LARGE_HEADER),))) == []
    assert type(scene.one(ReadGroup)) in (ReadGroup, CachedRead)
    assert scene.get() is MISS


def test_read_that_must_ask_for_a_header_asks_for_no_grant() -> None:
    """It has shared its first attempt with a read that needs the whole value."""
    scene, request = Scene(), with_headers(op.get(b"k"))
    assert scene.answer(request) is MISS
    scene.router.submit(request, object(), scene.now_ms + 60_000, scene.now_ms)
    shared = scene.miss(op.get(b"k"))
    assert scene.turn(Values(shared.id, (pack_row(3, b"", LARGE_HEADER),) * len(shared.keys))) == []
    assert ReadGroup in [type(group) for group in scene.sent]


def test_cache_keeps_its_size_and_its_hot_row_and_releases_the_others() -> None:
    scene, keys = Scene(4_096), [b"%d" % number for number in range(30)]
    scene.fill()
    for key in keys:
        scene.fill(key)
        assert scene.get() == b"value"
        assert scene.router.cache.statistics().size_bytes <= 4_096
    scene.fill(b"large", pack_row(3, bytes(1_024)))
    scene.fill(keys[0])
    scene.renewal()
    scene.turn(Renewed(scene.renewal().id, LEASE, LEASE_MS))
    assert scene.get(keys[0]) == b"value"
    assert 5 < scene.router.cache.statistics().keys < 11
    assert scene.router._holder.leases[scene.shard].asked == {}


def test_evicted_key_is_released_with_a_later_renewal() -> None:
    scene = Scene(4_096)
    scene.fill(b"large", pack_row(3, bytes(1_024)))
    scene.renewal()
    scene.renewal()
    assert (scene.one(ReleaseGrants).keys, scene.get(b"large")) == ((b"large",), MISS)


def test_hits_keep_a_lease_and_an_idle_cache_sends_nothing() -> None:
    scene = Scene()
    scene.fill()
    for _ in range(2 * limits.CACHE_IDLE_MS // limits.CACHE_RENEW_MS):
        scene.turn(Renewed(scene.renewal().id, LEASE, LEASE_MS))
        assert scene.get() == b"value"
    scene.renewal()
    scene.turn(after_ms=limits.CACHE_IDLE_MS)
    assert [type(group) for group in scene.sent] == [ReleaseGrants]
    assert (scene.router.next_ms(), scene.router.cache.statistics().size_bytes) == (NEVER, 0)


def test_refused_renewal_ends_the_hits() -> None:
    scene = Scene()
    scene.fill()
    scene.turn(Rejected(scene.renewal().id, Reason.ACCESS_DENIED, 0, "no right"))
    assert scene.get() is MISS


def test_clock_that_goes_back_empties_the_cache() -> None:
    scene = Scene()
    scene.fill()
    scene.turn(after_ms=-5_000)
    assert scene.get() is MISS


def test_close_releases_all_keys() -> None:
    scene = Scene()
    scene.fill()
    ((address, frame),) = scene.router.last_messages()
    assert isinstance(frame, RequestFrame)
    scene.sent = list(frame.groups)
    assert (address, scene.one(ReleaseGrants).keys, scene.get()) == (scene.address, ALL_KEYS, MISS)


@pytest.mark.parametrize(("reply", "named"), [(WantsHits, (b"k",)), (Renewed, ())])
def test_a_renewal_names_each_hit_once_if_the_leader_wants_that(reply: type[Renewed], named: tuple[bytes, ...]) -> None:
    scene = Scene()
    scene.fill(), scene.fill(b"unused")
    scene.turn(reply(scene.renewal().id, LEASE, LEASE_MS))
    scene.get(), scene.get()
    assert (scene.renewal().keys, scene.renewal().keys) == (named, ())
