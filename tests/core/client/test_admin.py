"""Admin requests: tables, status and the map. A change ends when the client's own map shows it."""

from collections.abc import Callable

import pytest

from tests.core.client.fake_cluster import FakeCluster
from tests.core.client.fake_shards import COORDINATOR
from zkv import errors
from zkv.core.client import admin
from zkv.core.client import operations as ops
from zkv.core.client.admin import remove_coordinator
from zkv.core.message import Message
from zkv.core.protocol import messages as m
from zkv.core.protocol.settings import SetSettings
from zkv.core.shard.commands import EFFECT_DONE, EFFECT_UNKNOWN
from zkv.core.shardmap.messages import MapSnapshot, Partitioner
from zkv.ids import NodeId


@pytest.fixture
def cluster() -> FakeCluster:
    return FakeCluster()


def lose_replies(cluster: FakeCluster, kind: type[Message], *, times: int) -> None:
    """The coordinator executes the first `times` commands of this kind, but its replies are lost."""
    original, left = cluster.reply_to, [times]

    def lossy(address: str, frame: Message) -> Message | None:
        reply = original(address, frame)
        if isinstance(frame, kind) and left[0]:
            left[0] -= 1
            return None
        return reply

    cluster.reply_to = lossy  # type: ignore[method-assign]


def test_created_table_is_usable_at_once(cluster: FakeCluster) -> None:
    assert cluster.result(admin.create_table("new", 5, partitioner="range", splits=("m",))) is None
    shard_map = cluster.router.map_cache.map
    assert shard_map is not None
    assert len(shard_map.shards_of(shard_map.tables_by_name["new"].table)) == 2
    assert cluster.result(ops.put("k", "v", table="new")) == 1


def test_table_creation_ends_without_broadcast(cluster: FakeCluster) -> None:
    cluster.broadcasting = False
    assert cluster.result(admin.create_table("new", 5 << 20)) is None
    assert cluster.result(ops.put("k", "v", table="new")) == 1


def test_creation_with_lost_reply_is_retried_and_recognised(cluster: FakeCluster) -> None:
    lose_replies(cluster, m.CreateTable, times=2)
    assert cluster.result(admin.create_table("new", 5 << 20)) is None
    assert cluster.count(m.CreateTable) == 3
    assert list(cluster.tables) == ["default", "new"]


def test_follower_coordinator_redirects_client_to_leader() -> None:
    cluster = FakeCluster(given=("f:1",))
    cluster.followers["f:1"] = COORDINATOR
    assert cluster.result(admin.create_table("new", 5 << 20)) is None
    assert [address for address, frame in cluster.sent if isinstance(frame, m.CreateTable)][-1] == COORDINATOR
    assert cluster.now_ms < 1_000_500, "the redirect is followed without a timeout"


def test_command_is_retried_after_coordinator_failover(cluster: FakeCluster) -> None:
    original, left = cluster.reply_to, [1]

    def deposed(address: str, frame: Message) -> Message | None:
        reply = original(address, frame)
        if isinstance(frame, m.CreateTable) and left[0]:
            left[0] -= 1
            return m.AdminError(frame.id, "Unavailable", "coordinator c no longer leads", 2)
        return reply

    cluster.reply_to = deposed  # type: ignore[method-assign]
    assert cluster.result(admin.create_table("new", 5 << 20)) is None
    assert cluster.count(m.CreateTable) == 2


def test_coordinators_without_leader_are_polled_slowly() -> None:
    cluster = FakeCluster(given=("f:1", "g:1", "n1:1"))
    cluster.kill(COORDINATOR)
    cluster.followers.update({"f:1": "", "g:1": ""})
    ended = cluster.result(admin.create_table("new", 5), timeout_ms=3_000)
    assert isinstance(ended, errors.Unavailable)
    assert ended.effect == "none"
    asked = [address for address, frame in cluster.sent if isinstance(frame, m.CreateTable)]
    assert set(asked) == {"f:1", "g:1"}
    assert len(asked) < 40


def test_drop_with_lost_reply_succeeds_on_retry(cluster: FakeCluster) -> None:
    cluster.result(admin.create_table("new", 5 << 20))
    lose_replies(cluster, m.DropTable, times=1)
    assert cluster.result(admin.drop_table("new")) is None
    assert list(cluster.tables) == ["default"]


def test_retry_of_drop_spares_later_table_of_that_name(cluster: FakeCluster) -> None:
    cluster.result(admin.create_table("new", 5 << 20))
    first, usual = cluster.tables["new"].table, cluster.reply_to

    def recreate_and_lose_reply(address: str, frame: Message) -> Message | None:
        reply = usual(address, frame)
        if "new" in cluster.tables:
            return reply
        usual(address, m.CreateTable(0, 6 << 20, "new", Partitioner.HASH, 3, 1))
        return None

    cluster.reply_to = recreate_and_lose_reply
    assert cluster.result(admin.drop_table("new")) is None
    assert cluster.tables["new"].table > first


def test_drop_with_outdated_map_drops_the_present_table(cluster: FakeCluster) -> None:
    cluster.result(admin.create_table("new", 5 << 20))
    cluster.broadcasting = False
    cluster.reply_to(COORDINATOR, m.DropTable(0, "new"))
    cluster.reply_to(COORDINATOR, m.CreateTable(0, 6 << 20, "new", Partitioner.HASH, 3, 1))
    lose_replies(cluster, m.DropTable, times=1)
    assert cluster.result(admin.drop_table("new")) is None
    assert list(cluster.tables) == ["default"]


def test_coordinator_error_keeps_its_type(cluster: FakeCluster) -> None:
    cluster.result(admin.create_table("new", 5 << 20))
    twice = cluster.result(admin.create_table("new", 6 << 10))  # the lowest 10 bits are options
    absent = cluster.result(admin.drop_table("absent"))
    assert isinstance(twice, errors.TableExists)
    assert isinstance(absent, errors.NoSuchTable)
    assert twice.effect == absent.effect == "none"


def test_unavailable_command_is_retried_until_deadline(
    cluster: FakeCluster,
) -> None:
    original = cluster.reply_to

    def unable(address: str, frame: Message) -> Message | None:
        if isinstance(frame, m.CreateTable):
            return m.AdminError(frame.id, "Unavailable", "5 replicas need as many nodes, and 3 are up", 0)
        return original(address, frame)

    cluster.reply_to = unable  # type: ignore[method-assign]
    error = cluster.result(admin.create_table("new", 5 << 20))
    assert isinstance(error, errors.Unavailable)
    assert "5 replicas need as many nodes, and 3 are up" in error.what
    assert error.effect == "none"
    assert cluster.count(m.CreateTable) > 3


def test_silent_coordinator_means_unknown_effect(cluster: FakeCluster) -> None:
    cluster.result(ops.get("warm"))
    cluster.run(for_ms=10)
    cluster.silent.add("c:1")
    silent = cluster.result(admin.create_table("new", 5), timeout_ms=2_500)
    cluster.kill("c:1")
    dead = cluster.result(admin.create_table("newer", 6), timeout_ms=500)
    assert isinstance(silent, errors.Timeout)
    assert isinstance(dead, errors.Unavailable)
    assert (silent.effect, dead.effect) == ("unknown", "none")


def test_slow_change_is_not_taken_for_a_silent_coordinator(cluster: FakeCluster) -> None:
    original = cluster.reply_to
    cluster.reply_to = lambda to, frame: None if isinstance(frame, m.SplitTable) else original(to, frame)  # type: ignore[method-assign]
    slow = cluster.result(admin.split_table("default", "m"), timeout_ms=5_000)
    cluster.silent.add(COORDINATOR)
    silent = cluster.result(admin.split_table("default", "m"), timeout_ms=2_500)
    assert (slow.what, slow.effect) == ("the coordinator has not finished the change within 5 s", "unknown")
    assert "`zkv operators`" in slow.advice
    assert silent.what == "no answer from a coordinator within 2.5 s"


def test_change_missing_in_map_has_effect_done(cluster: FakeCluster) -> None:
    cluster.result(ops.get("warm"))
    cluster.run(for_ms=10)
    cluster.broadcasting = False
    original = cluster.reply_to
    cluster.reply_to = lambda to, frame: None if isinstance(frame, m.MapRequest) else original(to, frame)  # type: ignore[method-assign]
    late = cluster.result(admin.create_table("new", 5), timeout_ms=1_000)
    assert isinstance(late, errors.Timeout)
    assert late.effect == "done"


def test_status_has_none_for_silent_processes(cluster: FakeCluster) -> None:
    assert cluster.result(admin.status()) == {name: {"name": name} for name in ("n1", "n2", "n3", "coordinator")}
    cluster.kill("n2:1")
    cluster.silent.add("n3:1")
    assert cluster.result(admin.status()) == {
        "n1": {"name": "n1"},
        "n2": None,
        "n3": None,
        "coordinator": {"name": "coordinator"},
    }


def test_shard_map_equals_map_of_coordinator(cluster: FakeCluster) -> None:
    shard_map = cluster.result(admin.shard_map())
    assert isinstance(shard_map, MapSnapshot)
    assert shard_map == cluster.snapshot()


@pytest.mark.parametrize(
    "options",
    [
        {"name": ""},
        {"name": "a b"},
        {"name": "x" * 65},
        {"name": "t", "partitioner": "list"},
        {"name": "t", "replicas": 0},
        {"name": "t", "replicas": 8},
        {"name": "t", "shards": 0},
        {"name": "t", "splits": ("",)},
    ],
    ids=str,
)
def test_invalid_table_is_rejected_before_sending(options: dict[str, object]) -> None:
    with pytest.raises(errors.InvalidRequest):
        admin.create_table(nonce=1, **options)  # type: ignore[arg-type]


ABOVE_64_BITS = 2**64
INVALID = {
    "an operator beyond 64 bits": lambda: admin.cancel_operator(ABOVE_64_BITS),
    "merges beyond 64 bits": lambda: admin.set_merge_size(ABOVE_64_BITS),
    "splits beyond 64 bits": lambda: admin.set_split_size(ABOVE_64_BITS),
    "splits below the minimum size": lambda: admin.set_split_size(10),
    "requests beyond 64 bits": lambda: admin.set_load_split(ABOVE_64_BITS),
    "a rate beyond 64 bits": lambda: admin.change_settings(bytes_per_s=ABOVE_64_BITS),
    "a rate below the minimum": lambda: admin.change_settings(bytes_per_s=1),
    "a grace period that is not a number": lambda: admin.change_settings(grace_s=float("nan")),
    "an endless grace period": lambda: admin.change_settings(grace_s=float("inf")),
    "a weight of 0": lambda: admin.change_node("n1", "set", weight=0),
    "a negative weight": lambda: admin.change_node("n1", "set", weight=-1),
    "a weight that is not a number": lambda: admin.change_node("n1", "set", weight=float("nan")),
    "a node that UTF-8 cannot encode": lambda: admin.change_node("\udcff", "drain"),
    "a replacement that UTF-8 cannot encode": lambda: admin.plan_node("n1", "replace", heir="\udcff"),
    "a zone that UTF-8 cannot encode": lambda: admin.change_node("n1", "set", zone="\udcff"),
    "a shard below 0": lambda: admin.move_replica(-1, "n1", "n2"),
    "a target that UTF-8 cannot encode": lambda: admin.transfer_leadership(1, "\udcff"),
    "a coordinator that UTF-8 cannot encode": lambda: remove_coordinator("\udcff"),
}


@pytest.mark.parametrize("make", INVALID.values(), ids=INVALID)
def test_invalid_argument_is_rejected_before_sending(make: Callable[[], object]) -> None:
    with pytest.raises(errors.InvalidRequest):
        make()


def test_change_contains_only_given_arguments() -> None:
    assert admin.change_node("n1", "set", zone="a").command == m.ChangeNode(0, NodeId("n1"), "set", zone="a")
    assert admin.change_settings(grace_s=1.5).command == SetSettings(0, {"grace_ms": 1_500})
    assert admin.set_split_size(0).command == SetSettings(0, {"split_bytes": 0})


@pytest.mark.parametrize(
    ("partitioner", "delimiter", "reason"),
    [("hash", "/", "range table"), ("range", "", "one byte"), ("range", "\xe9", "one byte")],
)
def test_unsuitable_delimiter_is_refused(partitioner: str, delimiter: str, reason: str) -> None:
    with pytest.raises(errors.InvalidRequest, match=reason):
        admin.create_table("shop", 5, partitioner=partitioner, delimiter=delimiter)


def test_creation_outlasts_the_wait_of_the_coordinator(cluster: FakeCluster) -> None:
    original, ready_ms = cluster.reply_to, cluster.now_ms + 25_000

    def slow(address: str, frame: Message) -> Message | None:
        if isinstance(frame, m.CreateTable) and cluster.now_ms < ready_ms:
            return m.AdminError(frame.id, "Timeout", "some shards have no leader yet", EFFECT_UNKNOWN)
        return original(address, frame)

    cluster.reply_to = slow  # type: ignore[method-assign]
    error = cluster.result(admin.create_table("new", 5 << 20), timeout_ms=12_000)
    assert (type(error), error.effect) == (errors.Timeout, "unknown")
    assert "within 12 s: some shards have no leader yet" in error.what
    assert cluster.result(admin.create_table("new", 5 << 20), timeout_ms=60_000) is None
    assert cluster.count(m.CreateTable) < 30


def test_drop_outlasts_the_wait_of_the_coordinator(cluster: FakeCluster) -> None:
    cluster.result(admin.create_table("new", 5 << 20))
    original = cluster.reply_to

    def slow(address: str, frame: Message) -> Message | None:
        reply = original(address, frame)
        if isinstance(frame, m.DropTableById) and frame.table_id:
            return m.AdminError(frame.id, "Timeout", "some replicas are not deleted yet", EFFECT_DONE)
        return reply

    cluster.reply_to = slow  # type: ignore[method-assign]
    assert cluster.result(admin.drop_table("new")) is None
