"""Commands of the cluster scenarios: a follower of the shard map, and a coordinator with its nodes.

A follower alone (`zkv/core/shardmap/map_follower.py`). Each command prints the state of the follower.

follower [3]                     start a new follower that buffers at most 3 deltas
delta 5 [shard 7 leader 72 term 3] [group 88]    broadcast the delta of version 5
beacon 5 [group 88]              broadcast that the map is at version 5
snapshot 5 [shard 7 ...] [group 88]              deliver a snapshot of the map
redirect shard 7 leader 72 term 3                deliver the descriptor from a rejected request

A coordinator and its nodes (`tests/core/coordinator/fake_cluster.py`). Output: map changes, commands, replies and log.

cluster n1 n2 n3                 start a new cluster
run 500                          advance the time by 500 ms, in turns of 50 ms
create t 3 2, drop t             request a table with 3 replicas and 2 shards; drop it
node n2 drain, node n2 replace n5                drain, undrain, remove or replace a node
plan n2 drain                    print the moves that the change would cause
load 2 3000 at m [version 1]     report 3,000 requests a second for shard 2, with the split key m ("-": none)
hot 100                          allow splits of shards with more than 100 requests a second
tune grace 5000 moves 1          change cluster settings: grace, moves, balance (0 or 1)
cancel 3                         cancel plan 3
join n4                          add a node
kill n1, restart n1, wipe n1     kill a process; restart it; restart it with an empty data directory
coordinator                      restart the coordinator from its disk
term 3 5                         let the leader of shard 3 be elected again, in term 5
lose KIND                        lose the next command of this type (CreateReplica, ChangeMember, ...)
report n1 shard 1 leader 1 term 1 [version 1]    send a report of n1, possibly as a former leader
repeat [split]                   deliver the last membership change, or the last split, once more
shards                           print each shard as the map shows it, and its real state
"""

import msgspec

from tests.core.coordinator.builders import GROUP, delta, shard, snapshot, table
from tests.core.coordinator.fake_cluster import FakeCluster, FakeNode
from zkv.core.coordinator.state.replace_plan import ReplacePlan
from zkv.core.coordinator.state.split_plan import describe_split
from zkv.core.coordinator.state.state import MapCommand
from zkv.core.message import Message
from zkv.core.protocol import messages as m
from zkv.core.protocol.cluster_recovery import SettingsCopy
from zkv.core.protocol.settings import SetSettings
from zkv.core.raft.messages import Membership
from zkv.core.shard.descriptor import ShardDescriptor, ShardState
from zkv.core.shardmap.map_follower import MapFollower
from zkv.core.shardmap.messages import MapVersion, NodeAdminState, NodeInfo, NodeState, Partitioner
from zkv.ids import NodeId, ReplicaId, ShardId


class Script:
    """One scenario, driven by text commands."""

    def __init__(self) -> None:
        self._lines: list[str] = []
        self._follower = MapFollower()
        self._begin(FakeCluster())

    def run(self, command: str) -> list[str]:
        """Run one command. Return its output lines."""
        self._lines = []
        verb, *arguments = command.split()
        getattr(self, f"_do_{verb}")(*arguments)
        return self._lines

    def close(self) -> None:
        """Release nothing: the scenario has no external resources."""

    # Follower

    def _do_follower(self, kept: str = "1024") -> None:
        self._follower = MapFollower(buffered_max=int(kept))
        self._print_follower()

    def _do_delta(self, version: str, *arguments: str) -> None:
        given = _pairs(arguments)
        self._follower.on_broadcast(delta(int(version), group=int(given.get("group", GROUP)), shards=_shards(given)))
        self._print_follower()

    def _do_beacon(self, version: str, *arguments: str) -> None:
        self._follower.on_broadcast(MapVersion(int(_pairs(arguments).get("group", GROUP)), int(version)))
        self._print_follower()

    def _do_snapshot(self, version: str, *arguments: str) -> None:
        given = _pairs(arguments)
        group = int(given.get("group", GROUP))
        whole = snapshot(int(version), group=group, tables=(table(1),), shards=_shards(given))
        self._follower.on_snapshot(whole)
        self._print_follower()

    def _do_redirect(self, *arguments: str) -> None:
        assert self._follower.map is not None
        (info,) = _shards(_pairs(arguments))
        self._lines.append("newer descriptor stored" if self._follower.map.update_shard(info) else "descriptor ignored")
        self._print_follower()

    def _print_follower(self) -> None:
        follower, shard_map = self._follower, self._follower.map
        where = (
            f"map version {shard_map.version} of group {shard_map.incarnation}" if shard_map is not None else "no map"
        )
        known = (
            "".join(f", shard {one.shard} {_led(one)}" for one in shard_map.shards.values())
            if shard_map is not None
            else ""
        )
        wants = ", needs a snapshot" if follower.wants_snapshot else ""
        refused = f", refused {follower.snapshots_refused}" if follower.snapshots_refused else ""
        self._lines.append(f"{where}{known}{wants}{refused}")

    # Coordinator and nodes

    def _begin(self, cluster: FakeCluster) -> None:
        self._cluster = cluster
        self._origin_ms = cluster.now_ms
        self._seen = (0, 0, 0, 0)
        self._lost_kinds: list[str] = []
        cluster.on_order = self._is_delivered

    def _do_cluster(self, *names: str) -> None:
        self._begin(FakeCluster(*names))
        self._cluster.coordinator.default_table.shards = 1

    def _do_run(self, milliseconds: str) -> None:
        for _ in range(int(milliseconds) // 50):
            self._cluster.turn()
            self._note()

    def _do_create(self, name: str, replicas: str, shards: str) -> None:
        self._cluster.ask(m.CreateTable(7, 99, name, Partitioner.RANGE, int(replicas), 0, _splits(int(shards))))
        self._note()

    def _do_drop(self, name: str) -> None:
        self._cluster.ask(m.DropTable(8, name))
        self._note()

    def _do_node(self, name: str, action: str, replacement: str = "") -> None:
        self._cluster.ask(m.ChangeNode(9, NodeId(name), action, NodeId(replacement)))
        self._note()

    def _do_plan(self, name: str, action: str) -> None:
        self._cluster.ask(m.PlanRequest(10, m.ChangeNode(0, NodeId(name), action)))
        answer = self._cluster.answers[-1]
        assert isinstance(answer, m.PlanAnswer)
        self._lines += [
            f"shard {move.shard} would move from {move.source} to {move.target or 'nowhere'}: {move.why}"
            for move in answer.moves
        ]
        self._seen = (*self._seen[:3], len(self._cluster.answers))

    def _do_tune(self, *arguments: str) -> None:
        given = _pairs(arguments)
        names = {"moves": "moves_per_node", "grace": "grace_ms", "balance": "balance"}
        self._cluster.ask(SetSettings(11, {names[word]: int(value) for word, value in given.items()}))
        self._note()

    def _do_hot(self, requests: str) -> None:
        self._cluster.ask(SetSettings(13, {"split_requests": int(requests)}))
        self._note()

    def _do_load(self, shard: str, requests: str, *arguments: str) -> None:
        given, info = _pairs(arguments), self._cluster.groups[ShardId(int(shard))].info
        leader = info.leader_member()
        assert leader is not None
        version, at = int(given.get("version", info.range_version)), given["at"].strip("-").encode()
        size = m.ShardStats(info.shard, version, b"", -1, int(requests), 100, at)
        self._cluster.ask(m.ShardStatsReport(leader.node, (size,)), source=self._cluster.nodes[leader.node].source)
        self._note()

    def _do_cancel(self, plan: str) -> None:
        self._cluster.ask(m.CancelOperator(12, int(plan)))
        self._note()

    def _do_join(self, name: str) -> None:
        self._cluster.join(name)

    def _do_kill(self, name: str) -> None:
        self._cluster.kill(name)

    def _do_restart(self, name: str) -> None:
        self._cluster.restart(name)

    def _do_wipe(self, name: str) -> None:
        self._cluster.wipe(name)

    def _do_coordinator(self) -> None:
        cluster = self._cluster
        cluster.start_coordinator()
        cluster.coordinator.default_table.shards = 1
        for node in cluster.nodes.values():
            node.registered = False
            node.generation += 1

    def _do_term(self, shard: str, term: str) -> None:
        group = self._cluster.groups[ShardId(int(shard))]
        group.info = msgspec.structs.replace(group.info, term=int(term))

    def _do_lose(self, kind: str) -> None:
        self._lost_kinds.append(kind)

    def _do_report(self, name: str, *arguments: str) -> None:
        given = _pairs(arguments)
        cluster = self._cluster
        node, shard_id = cluster.nodes[name], ShardId(int(given["shard"]))
        info = cluster.groups[shard_id].info
        membership = msgspec.structs.replace(
            info.membership, version=int(given.get("version", info.membership.version))
        )
        reported = msgspec.structs.replace(
            info, leader=ReplicaId(int(given["leader"])), term=int(given["term"]), membership=membership
        )
        report = m.ShardReport(reported.leader, reported, is_leader=True, applied=1, rows=-1, bytes=-1)
        cluster.ask(m.NodeHeartbeat(NodeId(name), node.incarnation, node.number + 1, (report,)), source=node.source)
        self._note()

    def _do_repeat(self, what: str = "change") -> None:
        cluster, kind = self._cluster, m.SplitShard if what == "split" else m.ChangeMember
        order = next(order for _, order in reversed(cluster.sent) if isinstance(order, kind))
        before = cluster.groups[order.shard].info
        if isinstance(order, m.SplitShard):
            cluster.split_group(order)
        else:
            cluster.groups[order.shard].change(order)
        after = cluster.groups[order.shard].info
        no_effect = f"no effect: {_members(after.membership)}"
        self._lines.append("takes effect" if after != before else no_effect)

    def _do_shards(self) -> None:
        for info in self._cluster.map.shards:
            actual = self._cluster.groups[info.shard].info
            self._lines.append(
                f"shard {info.shard} {ShardState(info.state).name} {_led(info)} {_members(info.membership)}; "
                f"real state: {_led(actual)} {_members(actual.membership)}"
            )

    def _is_delivered(self, node: FakeNode, order: Message) -> bool:
        kind = type(order).__name__
        if kind not in self._lost_kinds:
            return True
        self._lost_kinds.remove(kind)
        self._lines.append(f"lost: {_message(node.name, order)}")
        return False

    def _note(self) -> None:
        """Print all events since the last call."""
        cluster = self._cluster
        commands, sent, events, replies = self._seen
        at = f"{cluster.now_ms - self._origin_ms:5}"
        for command in cluster.commands[commands:]:
            self._lines += [f"{at} version {command.delta.version}: {line}" for line in _changes(command)]
        for name, message in cluster.sent[sent:]:
            if not isinstance(message, m.HeartbeatAck | m.Registered | SettingsCopy):
                self._lines.append(f"{at} {_message(name, message)}")
        self._lines += [f"{at} reply: {_reply(reply)}" for reply in cluster.answers[replies:]]
        self._lines += [f"{at} log: {event}" for event in cluster.events[events:]]
        self._seen = (len(cluster.commands), len(cluster.sent), len(cluster.events), len(cluster.answers))


def _changes(command: MapCommand) -> list[str]:
    delta = command.delta
    lines = [f"table {info.name}" for info in delta.tables]
    lines += [f"node {info.node} {_state(info)}, incarnation {info.incarnation}" for info in delta.nodes]
    lines += [
        f"shard {info.shard} {ShardState(info.state).name} {_led(info)} {_members(info.membership)}"
        for info in delta.shards
    ]
    lines += [f"table {table} dropped" for table in delta.dropped_tables]
    lines += [f"shard {shard} dropped" for shard in delta.dropped_shards]
    lines += [f"node {node} dropped" for node in delta.dropped_nodes]
    lines += [_plan(plan) for plan in command.operators]
    lines += [f"plan {done} is done" for done in command.finished]
    lines += [f"plan {plan.id}: {describe_split(plan)}" for plan in command.splits]
    lines += [f"split plan {done} is done" for done in command.finished_splits]
    return lines or ["nothing"]


def _state(info: NodeInfo) -> str:
    duty = "" if info.admin_state == NodeAdminState.SERVING else f" {NodeAdminState(info.admin_state).name}"
    return f"{NodeState(info.state).name}{duty}{f' for {info.replacement}' if info.replacement else ''}"


def _plan(plan: ReplacePlan) -> str:
    old = ", ".join(str(member.replica) for member in plan.old_replicas)
    if plan.rolling_back:
        return f"plan {plan.id}: shard {plan.shard} removes {old} on {plan.target.node} again: {plan.why}"
    verb = "continues to replace" if plan.was_added else "replaces"
    where = f"{plan.new_replica.replica} on {plan.new_replica.node}"
    return f"plan {plan.id}: shard {plan.shard} {verb} {old} by {where}: {plan.why}"


def _message(name: str, message: Message) -> str:
    match message:
        case m.CreateReplica():
            text = f"create replica {message.replica} of shard {message.info.shard}, incarnation {message.incarnation}"
        case m.CloseShard():
            text = f"close shard {message.shard}"
        case m.DropShard():
            text = f"drop replica {message.replica} of shard {message.shard}, incarnation {message.incarnation}"
        case m.ChangeMember():
            text = f"shard {message.shard} at v{message.expected}: {message.action} {message.member.replica}"
        case m.TransferLeader():
            text = f"shard {message.shard}: transfer leadership to {message.target}"
        case m.NotifyRemovedReplica():
            text = f"shard {message.shard}: notify removed replica {message.member.replica} on {message.member.node}"
        case m.RegisterRefused():
            text = f"refused: {message.what}"
        case _:
            text = type(message).__name__
    return f"-> {name} {text}"


def _reply(reply: Message) -> str:
    match reply:
        case m.AdminOk():
            return f"#{reply.id} done in version {reply.version}"
        case m.AdminError():
            return f"#{reply.id} {reply.error}: {reply.what}"
        case _:
            return type(reply).__name__


def _members(membership: Membership) -> str:
    voters = ",".join(str(member.replica) for member in membership.voters)
    learners = "".join(f"+{member.replica}" for member in membership.learners)
    return f"members {voters}{learners} v{membership.version}"


def _led(info: ShardDescriptor) -> str:
    return f"leader {info.leader} term {info.term}" if info.leader else f"no leader term {info.term}"


def _pairs(arguments: tuple[str, ...]) -> dict[str, str]:
    return dict(zip(arguments[::2], arguments[1::2], strict=True))


def _shards(given: dict[str, str]) -> tuple[ShardDescriptor, ...]:
    if "shard" not in given:
        return ()
    return (shard(int(given["shard"]), leader=int(given.get("leader", 0)), term=int(given.get("term", 0))),)


def _splits(shards: int) -> tuple[bytes, ...]:
    return tuple(bytes([97 + 26 * number // shards]) for number in range(1, shards))
