"""The events that a gateway derives from the states of its cluster, and the users that see them."""

import asyncio
from dataclasses import replace as replace_field
from typing import Any

import pytest
from msgspec.structs import replace

from tests.gateway.access.policies import access_of, rules_of
from tests.gateway.dashboard.large_cluster import TABLE, shard_map, statuses
from tests.gateway.http import memory_gateway
from tests.gateway.http.memory_gateway import MemoryGateway
from zkv.core.access.rules import Right
from zkv.core.raft.messages import Member
from zkv.core.shard.descriptor import ShardState
from zkv.core.shardmap.messages import MapSnapshot, NodeAdminState, NodeState
from zkv.gateway.dashboard import console
from zkv.gateway.dashboard.recent_events import RecentEvents
from zkv.gateway.http import limits
from zkv.monitoring.cluster_state import state_of
from zkv.monitoring.gateways import Gateway, GatewayReport

MAP = shard_map([b"m"], nodes=4)  # shard 1 is on nodes 1 to 3, and node1 leads it


class Watcher:
    """The events of a gateway that has seen MAP at time 0. Each look is a second later."""

    def __init__(self) -> None:
        self.events, self.now_s = RecentEvents(None), -1
        self.look()

    def look(self, snapshot: MapSnapshot = MAP, gateways: list[Gateway] | None = None, **answers: Any) -> list[str]:
        """Return the texts of the new events, in their order."""
        self.now_s += 1
        state = replace_field(state_of(statuses(snapshot) | answers, snapshot), gateways=gateways)
        self.events.add(state, self.now_s)
        return [event["text"] for event in reversed(self.shown()["events"]) if not event["age_s"]]

    def shown(self) -> Any:
        return self.events.shown(lambda table: True, self.now_s)


def with_first_node(snapshot: MapSnapshot = MAP, **fields: Any) -> MapSnapshot:
    return replace(snapshot, nodes=(replace(snapshot.nodes[0], **fields), *snapshot.nodes[1:]))


def with_first_shard(**fields: Any) -> MapSnapshot:
    return replace(MAP, shards=(replace(MAP.shards[0], **fields), *MAP.shards[1:]))


def with_reports(number: int) -> MapSnapshot:
    """Return MAP with the table of the gateways' reports, which has this id."""
    table = replace(MAP.tables[0], table=number, name="gateway-settings")
    shards = [replace(shard, table=number, shard=10 * number + shard.shard) for shard in MAP.shards]
    return replace(MAP, tables=(*MAP.tables, table), shards=(*MAP.shards, *shards))


def coordinator(name: str, **fields: Any) -> dict[str, Any]:
    members = [
        {"name": member, "address": "", "role": "leader" if member == name else "voter", "state": state}
        for member, state in fields.pop("states", {"a": "up", "b": "up"}).items()
    ]
    return {"role": "coordinator", "leading": True, "coordinator": name, "coordinators": members, **fields}


def test_nodes_fail_return_restart_and_leave() -> None:
    watcher = Watcher()
    assert watcher.look(node0={"uptime_s": 50}) == []
    assert watcher.look(node0=None) == []  # only late with its status
    assert watcher.look(node0={"uptime_s": 2}) == ["node0 has restarted"]
    assert watcher.look(with_first_node(state=NodeState.DOWN), node0=None) == ["node0 is down"]
    assert watcher.shown()["events"][0]["is_problem"]
    assert watcher.look(node0={"uptime_s": 1}) == ["node0 is up again"]
    assert watcher.look(with_first_node(admin_state=NodeAdminState.DRAINING)) == ["node0 is being drained"]
    assert watcher.look(replace(MAP, nodes=MAP.nodes[1:])) == ["node0 has left"]
    assert watcher.look() == ["node0 has joined"]


def test_gateways_whose_reports_cannot_be_read_cause_no_event() -> None:
    watcher, report = Watcher(), GatewayReport("g", "0", {})
    looks = [[], [Gateway(report)], None, [Gateway(report, silent_s=60)], [Gateway(report)], []]
    watcher.look(with_reports(90))
    found = [watcher.look(with_reports(90), gateways) for gateways in looks]
    assert found == [[], ["g has started"], [], ["g is down"], ["g is up again"], ["g has stopped"]]


def test_no_gateway_stops_when_a_restore_replaces_the_table_of_reports() -> None:
    watcher, running = Watcher(), [Gateway(GatewayReport("g", "0", {}))]
    watcher.look(with_reports(90), running)
    looks = [(MAP, []), (MAP, []), (with_reports(91), []), (with_reports(91), running)]
    assert [text for look in looks for text in watcher.look(*look)] == [
        "the table was dropped",
        "the table was created",
    ]


def test_coordinators_and_backups() -> None:
    watcher = Watcher()
    watcher.look(coordinator=coordinator("a"))
    assert watcher.look(coordinator=None) == ["no leading coordinator answers"]
    states = {"a": "down", "b": "up"}
    assert watcher.look(coordinator=coordinator("b", states=states)) == ["b leads the coordinators", "a is down"]
    backups = {"full": 7, "continuous": 9}
    assert watcher.look(coordinator=coordinator("b", states=states, backups=backups)) == [
        "a backup of all tables has finished"
    ]
    assert watcher.look(coordinator=coordinator("b", states=states, backups=backups | {"continuous": 14})) == []


def test_an_election_is_an_event_once_it_has_a_winner() -> None:
    watcher, winner = Watcher(), MAP.shards[0].membership.voters[1]
    assert watcher.look(with_first_shard(term=2, leader=0)) == []
    assert watcher.look(with_first_shard(term=2, leader=winner.replica)) == ["node2 was elected leader of shard 1"]


def test_a_move_is_one_event() -> None:
    watcher, members = Watcher(), MAP.shards[0].membership
    voters = (*members.voters, Member(99, "node0", 0))
    assert watcher.look(with_first_shard(membership=replace(members, voters=voters))) == []
    assert watcher.look(with_first_shard(membership=replace(members, voters=(*voters[:2], voters[3])))) == [
        "node0 took over from node3 as replica of shard 1"
    ]


def test_tables_split_merge_and_are_dropped() -> None:
    watcher = Watcher()
    assert watcher.look(shard_map([b"m", b"t"], nodes=4)) == ["splitting has added shard 3"]
    assert watcher.look() == ["merging has removed shard 3"]
    dropping = replace(MAP, shards=(replace(MAP.shards[0], state=ShardState.DROPPING),))
    assert watcher.look(dropping) == ["the table was dropped"]
    assert watcher.look(replace(MAP, tables=(), shards=())) == []
    assert watcher.look() == ["the table was created"]


def test_the_list_is_bounded_and_says_since_when_it_is_complete(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "CONSOLE_EVENTS_MAX", 3)
    watcher = Watcher()
    assert watcher.look(shard_map([b"%03d" % number for number in range(99)], nodes=4)) == [
        "splitting has added shards 3, 4, 5, 6, 7, and 93 more"
    ]
    assert watcher.shown()["known_s"] == 1
    for state in [NodeState.DOWN, NodeState.UP] * 3:
        watcher.look(with_first_node(state=state))
    assert ([event["age_s"] for event in watcher.shown()["events"]], watcher.shown()["known_s"]) == ([0, 1, 2], 3)


def test_users_see_only_the_events_of_what_they_may_read(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(console, "_LOOK_AGE_S", -1)
    users = {"all": (Right.READ, "*"), "one": (Right.READ, TABLE.name), "none": (Right.ADMIN, "other")}
    gateway = MemoryGateway(access_of(rules_of(**users)))

    def texts(user: str) -> list[str]:
        reply = asyncio.run(gateway.send("GET /v1/console/events", user=user))
        return [event["text"] for event in reply.json["events"]]

    assert texts("all") == []
    monkeypatch.setattr(memory_gateway, "MAP", with_first_node(shard_map([b"m", b"t"]), state=NodeState.DOWN))
    assert {user: texts(user) for user in users} == {
        "all": ["node0 is down", "splitting has added shard 3"],
        "one": ["splitting has added shard 3"],
        "none": [],
    }
