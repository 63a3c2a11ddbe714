"""The commands of the shard scenarios: three nodes (`tests/core/node/three_nodes.py`), one shard, and clients.

cluster                     start n1, n2 and n3 with replicas 11, 12 and 13; n1 is the leader and holds a lease
write n1 7 PUTS [WITH...]   send n1 a client's write group: operations from number 7 on, separated by commas,
                            `k=v`, `k=v if 3`, `k=v for 500`, `k+2`, `-k`, `-k if 3`. WITH: `retry`, `lowest=5`,
                            `w=1`, `w=all`, `range=1`, `client=b`, `budget=300`, `unforwarded`, `shard=2`
prepare n1 7 a 1 PUTS [..]  send n1 a part of a transaction that commits in the shard of key a, with its number 1
commit n1 1 x z PUTS [..]   send n1 the part that commits, while keys from x to z may be locked elsewhere
read n2 k [any] [range=2]   send n2 a read group
run 50                      advance the time by so many ms, in steps of 5
slow n2, fast n2, flush n2  flushes end only by command; they end by themselves again; end the flush in flight
pause n1, resume n1         pause and resume the process
cut n1 [n2], heal           lose all messages between n1 and all others, or n2, in both directions; end all cuts
hold n1 n2, pass n1 n2      hold the frames from n1 to n2; let new frames pass, and overtake the held ones
release                     deliver all held frames
crash n1 [empty]            power failure and restart; `empty`: with a new data directory
sync n1                     flush the rows to disk, as the engine does from time to time
full n1, free n1            the disk is full; it has space again
map n1 leader 12 term 3     n1's map names another leader; `map`: send all nodes the current map
member n1 learn 14 n2 1     the coordinator sends n1 a membership change, for membership version 1
transfer n1 12              and a leader transfer
split n1 m 1                and a split of its shard at m, for membership version 1. The new shard 2 has replicas 21, 22
                            and 23. `split n1 t 1 2` splits shard 2; the new shard 3 has replicas 31, 32 and 33
merge n1 7 [MAX]            and merge 7, of shard 2 into shard 1, with their current versions. A source of more than MAX
                            bytes is not merged
repeat n1, abort n1         the same merge command again; a command to abort the merge
create n2 14                a command to create a replica; `drop n2 12`: to delete one
compact n1                  drop the applied entries from n1's memory
limit NAME 100              change a limit until the end of the scenario
status, rows                show the state of all nodes

The output has log records, snapshots, forwarded groups, replies, deletions, events and changes of the leader. Raft's
own messages are left out: see `raft/`.
"""

import re
from typing import cast

import msgspec
from shard_output import describe, members

from tests.core.node.three_nodes import CLUSTER, NAMES, SHARD, Machine, Trio
from tests.core.shard.atomic_groups import atomic_group
from zkv import limits
from zkv.core.node.turn_contract import Turn
from zkv.core.protocol import messages as m
from zkv.core.protocol.versions import PROTOCOL_VERSION
from zkv.core.raft.messages import Member, Membership
from zkv.core.shard.atomic_batch import AtomicOperation, PutWithTtl
from zkv.core.shard.commands import (
    MAJORITY,
    Delete,
    Increment,
    Operation,
    Put,
    PutIf,
    ReadGroup,
    WriteGroup,
)
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shard.key_layout import unpack_row_with_ttl
from zkv.core.shard.merge.entries import (
    Merge,
)
from zkv.core.shard.space_map import scan
from zkv.core.shard.split import Split
from zkv.core.shard.transactions.records import CommitShard, Participant
from zkv.ids import NodeId, ReplicaId, ShardId

RIGHT = ShardId(2)  # created by a split of the shard

_PUT = re.compile(r"^(\w+)=(\w*)(?: if (\d+))?$")
_PUT_WITH_TTL = re.compile(r"^(\w+)=(\w*) for (\d+)$")
_ADD = re.compile(r"^(\w+)\+(-?\d+)$")
_DELETE = re.compile(r"^-(\w+)(?: if (\d+))?$")


class ScriptedCluster(Trio):
    """Three nodes, with a network that can hold frames back."""

    def __init__(self) -> None:
        self.holding: set[tuple[str, str]] = set()
        self.held: list[tuple[str, bytes]] = []
        super().__init__()

    def release(self) -> None:
        """Deliver all held frames."""
        self.holding.clear()
        for target, body in self.held:
            self.machines[target].inbox.append(body)
        self.held.clear()

    def _send(self, machine: Machine, target: NodeId, incarnation: int, messages: list[object]) -> None:
        before = len(self.machines[target].inbox) if target in self.machines else 0
        super()._send(machine, target, incarnation, messages)
        if (machine.name, target) in self.holding and len(self.machines[target].inbox) > before:
            self.held.append((target, self.machines[target].inbox.pop()))


class Script:
    """One scenario: three nodes that text commands drive."""

    def __init__(self) -> None:
        self._lines: list[str] = []
        self._last_leaders: str = ""
        self._saved_limits: dict[str, int] = {}
        self._do_cluster()

    def run(self, command: str) -> list[str]:
        """Execute one command. Returns its effects, one on each line."""
        self._lines = []
        verb, _, rest = command.partition(" ")
        getattr(self, f"_do_{verb}")(*rest.split())
        return self._lines

    def close(self) -> None:
        """Restore the limits."""
        for name, value in self._saved_limits.items():
            setattr(limits, name, value)

    # Commands

    def _do_cluster(self) -> None:
        self._cluster = cluster = ScriptedCluster()
        leader = cluster.leader()
        if leader != "n1":
            self._send_command(leader, m.TransferLeader(SHARD, ReplicaId(11)))
            cluster.run(lambda: cluster.leads("n1"))
        for machine in cluster.machines.values():
            machine.node.from_coordinator(m.Registered(CLUSTER, cluster.map(), PROTOCOL_VERSION))
        cluster.pass_ms(190)  # to the middle between two heartbeats
        self._origin_ms = cluster.now_ms
        self._last_leaders = self._leaders()
        cluster.watch = self._log_turn
        self._lines = []

    def _do_write(self, name: str, first: str, *words: str) -> None:
        text, options = _options(words)
        if " for " in text:
            self._send_part(name, first, words, None)
            return
        operations = cast(tuple[Operation, ...], tuple(_operation(one.strip()) for one in text.split(",")))
        copies = int(options.get("w", "-1").replace("all", "0"))
        group = WriteGroup(
            int(first),
            ShardId(int(options.get("shard", SHARD))),
            int(options.get("range", "1")),
            int(options.get("budget", "5000")),
            _client(options.get("client", "a")),
            int(first),
            int(options.get("lowest", "1")),
            copies,
            "retry" in options,
            operations,
        )
        self._send_group(name, group, forwarding="unforwarded" not in options)

    def _do_prepare(self, name: str, first: str, key: str, sequence: str, *words: str) -> None:
        self._send_part(name, first, words, CommitShard(self._cluster.info.table, key.encode(), int(sequence), 1))

    def _do_commit(self, name: str, first: str, start: str, end: str, *words: str) -> None:
        self._send_part(name, first, words, Participant(self._cluster.info.table, start.encode(), end.encode()))

    def _send_part(self, name: str, first: str, words: tuple[str, ...], role: CommitShard | Participant | None) -> None:
        text, options = _options(words)
        batch = atomic_group(
            int(first),
            ShardId(int(options.get("shard", SHARD))),
            int(options.get("range", "1")),
            5_000,
            _client(options.get("client", "a")),
            int(first),
            int(options.get("lowest", "1")),
            MAJORITY,
            "retry" in options,
            tuple(_operation(one.strip()) for one in text.split(",")),
            role if isinstance(role, CommitShard) else None,
            (role,) if isinstance(role, Participant) else (),
        )
        self._cluster.queue(name, batch)

    def _do_read(self, name: str, *words: str) -> None:
        options = {word.partition("=")[0]: word.partition("=")[2] for word in words if "=" in word}
        keys = tuple(word.encode() for word in words if word not in ("any", "unforwarded") and "=" not in word)
        shard = ShardId(int(options.get("shard", SHARD)))
        group = ReadGroup(900, shard, int(options.get("range", "1")), 5_000, "any" in words, keys)
        self._send_group(name, group, forwarding="unforwarded" not in words)

    def _do_run(self, milliseconds: str) -> None:
        for _ in range(int(milliseconds) // 5):
            self._cluster.turn(5)
            self._log_leaders()

    def _do_slow(self, name: str) -> None:
        self._cluster.machines[name].slow_disk = True

    def _do_fast(self, name: str) -> None:
        self._cluster.machines[name].slow_disk = False

    def _do_flush(self, name: str) -> None:
        assert self._cluster.machines[name].in_flight is not None, f"no flush of {name} is in flight"
        self._cluster.finish_flush(name)

    def _do_pause(self, name: str) -> None:
        self._cluster.machines[name].paused = True

    def _do_resume(self, name: str) -> None:
        self._cluster.machines[name].paused = False

    def _do_cut(self, name: str, *others: str) -> None:
        for other in others or self._cluster.others(name):
            self._cluster.cut(name, other)

    def _do_heal(self) -> None:
        self._cluster.heal()

    def _do_hold(self, source: str, target: str) -> None:
        self._cluster.holding.add((source, target))

    def _do_pass(self, source: str, target: str) -> None:
        self._cluster.holding.discard((source, target))

    def _do_release(self) -> None:
        self._cluster.release()

    def _do_crash(self, name: str, word: str = "") -> None:
        self._cluster.crash(name, empty=word == "empty")
        self._last_leaders = self._leaders()

    def _do_sync(self, name: str) -> None:
        self._cluster.machines[name].rows.flush()

    def _do_full(self, name: str) -> None:
        self._cluster.machines[name].node.set_disk_state(full=True)

    def _do_free(self, name: str) -> None:
        self._cluster.machines[name].node.set_disk_state(full=False)

    def _do_map(self, name: str = "", _leader: str = "", replica: str = "0", _term: str = "", term: str = "0") -> None:
        cluster = self._cluster
        if not name:
            cluster.map_version += 1
            for machine in cluster.machines.values():
                cluster.tell_map(machine)
            return
        shard_map = cluster.machines[name].node.follower.map
        assert shard_map is not None
        held = shard_map.shards[SHARD]
        descriptor = msgspec.structs.replace(held, leader=ReplicaId(int(replica)), term=int(term))
        assert shard_map.update_shard(descriptor), f"{name} already has a newer descriptor: {held}"

    def _do_member(self, name: str, action: str, replica: str, node: str, expected: str) -> None:
        member = Member(ReplicaId(int(replica)), NodeId(node), self._cluster.machines[node].incarnation)
        self._send_command(name, m.ChangeMember(SHARD, int(expected), action, member))

    def _do_transfer(self, name: str, replica: str) -> None:
        number = ReplicaId(int(replica))
        self._send_command(name, m.TransferLeader(RIGHT if number > 20 else SHARD, number))

    def _do_split(self, name: str, at: str, expected: str, number: str = "1") -> None:
        shard = int(number)
        nodes = [(NodeId(own), machine.incarnation) for own, machine in self._cluster.machines.items()]
        members = tuple(Member(ReplicaId(10 * (shard + 1) + place), *home) for place, home in enumerate(nodes, 1))
        split = Split(at.encode(), shard, int(expected), ShardId(shard + 1), Membership(1, members))
        self._send_command(name, m.SplitShard(ShardId(shard), split))

    def _do_merge(self, name: str, number: str, bytes_max: str = "1000000") -> None:
        self._merge = self._plan_merge(int(number), int(bytes_max))
        self._send_command(name, m.MergeShard(self._merge))

    def _do_repeat(self, name: str) -> None:
        self._send_command(name, m.MergeShard(self._merge))

    def _do_abort(self, name: str) -> None:
        self._send_command(name, m.MergeShard(self._merge, abort=True))

    def _plan_merge(self, number: int, bytes_max: int) -> Merge:
        left, right = self._latest_descriptor(SHARD), self._latest_descriptor(RIGHT)
        versions = (left.range_version, right.range_version, right.membership.version)
        return Merge(number, SHARD, RIGHT, left.end, right.end, *versions, right.membership, bytes_max, 1)

    def _latest_descriptor(self, shard: ShardId) -> ShardDescriptor:
        held = [machine.node.host.hosted.get(shard) for machine in self._cluster.machines.values()]
        infos = [one.machine.descriptor for one in held if one is not None and one.machine is not None]
        return max(infos, key=lambda info: info.range_version)

    def _do_create(self, name: str, replica: str) -> None:
        self._send_command(
            name, m.CreateReplica(self._cluster.machines[name].incarnation, ReplicaId(int(replica)), self._cluster.info)
        )

    def _do_drop(self, name: str, replica: str) -> None:
        number = ReplicaId(int(replica))
        shard = RIGHT if number > 20 else SHARD
        self._send_command(name, m.DropShard(self._cluster.machines[name].incarnation, shard, number))

    def _do_compact(self, name: str) -> None:
        for hosted in self._cluster.machines[name].node.host.hosted.values():
            hosted.replica.compact(hosted.replica.applied)

    def _do_limit(self, name: str, value: str) -> None:
        self._saved_limits.setdefault(name, getattr(limits, name))
        setattr(limits, name, int(value))

    def _do_status(self) -> None:
        for name, machine in self._cluster.machines.items():
            held = [f"{'stopped, ' if machine.paused else ''}data directory {machine.incarnation}"]
            for hosted in machine.node.host.hosted.values():
                replica = hosted.replica
                held.append(
                    f"replica {replica.id} {replica.role.name} term {replica.term} last {replica.last.index}@"
                    f"{replica.last.term} on disk {replica.log.persisted} committed {replica.committed} "
                    f"applied {replica.applied} members {members(replica.membership)} "
                    f"space {hosted.machine.spaces.space if hosted.machine else '-'}"
                )
            self._lines.append(f"{name}: {'; '.join(held)}")

    def _do_rows(self) -> None:
        for name, machine in self._cluster.machines.items():
            for hosted in machine.node.host.hosted.values():
                if hosted.machine is not None:
                    found = scan(machine.rows, hosted.machine.row_ranges())
                    rows = [(key[9:].decode(), unpack_row_with_ttl(value)[0]) for key, value in found]
                    text = " ".join(f"{key}={row.value.decode()}@{row.version}" for key, row in rows)
                    which = "" if hosted.shard == SHARD else f" shard {hosted.shard}:"
                    self._lines.append(f"{name}:{which} {text or 'no rows'}; counter {hosted.machine.counter}")

    # Helpers

    def _send_group(self, name: str, group: WriteGroup | ReadGroup, *, forwarding: bool) -> None:
        self._cluster.queue(name, group, forwarding=forwarding)

    def _send_command(self, name: str, order: m.NodeCommand) -> None:
        self._cluster.machines[name].node.from_coordinator(order)

    def _log_turn(self, name: str, turn: Turn) -> None:
        self._lines += [f"{self._at()} {name} {line}" for line in describe(turn)]

    def _log_leaders(self) -> None:
        leaders = self._leaders()
        if leaders != self._last_leaders:
            self._last_leaders = leaders
            self._lines.append(f"{self._at()} = {leaders or 'no leader'}")

    def _at(self) -> str:
        return f"{self._cluster.now_ms - self._origin_ms:5}"

    def _leaders(self) -> str:
        leaders = []
        for name in NAMES:
            for shard, hosted in sorted(self._cluster.machines[name].node.host.hosted.items()):
                if hosted.replica.role.name == "LEADER":
                    which = "" if shard == SHARD else f" shard {shard} in"
                    leaders.append(f"{name} leads{which} term {hosted.replica.term}")
        return ", ".join(leaders)


def _operation(text: str) -> AtomicOperation:
    if found := _PUT_WITH_TTL.match(text):
        return PutWithTtl(found[1].encode(), found[2].encode(), int(found[3]))
    if found := _PUT.match(text):
        key, value, version = found[1].encode(), found[2].encode(), found[3]
        return Put(key, value) if version is None else PutIf(key, value, int(version))
    if found := _ADD.match(text):
        return Increment(found[1].encode(), int(found[2]))
    found = _DELETE.match(text)
    assert found is not None, f"invalid operation: {text!r}"
    return Delete(found[1].encode(), -1 if found[2] is None else int(found[2]))


def _options(words: tuple[str, ...]) -> tuple[str, dict[str, str]]:
    """The text of the operations, and the options of the request."""
    names = ("retry", "unforwarded", "lowest=", "w=", "range=", "client=", "budget=", "shard=")
    options = [word for word in words if word.startswith(names)]
    text = " ".join(word for word in words if word not in options)
    return text, {word.partition("=")[0]: word.partition("=")[2] for word in options}


def _client(letter: str) -> bytes:
    """A client id with the letter as its creation time: a is older than b."""
    return bytes(5) + letter.encode() + b"client id" + letter.encode()
