"""The commands of the client scenarios: one client's router with fake nodes.

`tests/core/client/fake_cluster.py` has a range table. Shard 1 has the keys below m and its leader is n1. Shard 2 has
the other keys and its leader is n2. The coordinator is c. The output shows what the client sends and its calls return.

cluster [through n3] [window 8]  start again, connected and with a map; `through`: the client sends only to this node
put k v, get k, add k 2, putif k v 3, mput k=v x=y, each [in 300]    a call with a timeout of 300 ms (default 5,000)
run 100                          let 100 ms pass
next WHAT                        the fault of the next write group: `reply-lost` (the group is applied),
                                 `request-lost`, or `REASON none|done|unknown` (rejected)
next REASON none late            the same, but the rejection takes 500 ms
lead 2 n3 [silently]             n3 becomes the leader of shard 2 in the next term; `silently`: the map does not change
map                              publish all descriptors in the map
split 1 at f                     split shard 1 at f; the upper half becomes the next shard
silence n1, kill n1, restart n1  the node stops replying; it stops and its connections break; it is healthy again
broadcast off|on, beacon         stop or resume broadcasts; broadcast the version of the map
applied                          list every application of an operation, in order
"""

from collections.abc import Callable

from tests.core.client.fake_cluster import Call, FakeCluster
from tests.core.client.fake_shards import COORDINATOR, REPLY_LOST, REQUEST_LOST
from zkv import limits
from zkv.core.client import operations as op
from zkv.core.client.operations import Receipt
from zkv.core.message import Message
from zkv.core.protocol import messages as m
from zkv.core.protocol.frames import ReplyFrame, RequestFrame
from zkv.core.shard.commands import (
    Delete,
    Increment,
    Operation,
    PutIf,
    ReadGroup,
    Reason,
    Rejected,
    ScanGroup,
    WriteGroup,
)
from zkv.core.shard.request_groups import Group, GroupReply
from zkv.core.shardmap.messages import MapDelta, Partitioner
from zkv.errors import ZkvError
from zkv.ids import NodeId

_FUTURE_MS = int.from_bytes(b"\x0f" * 6, "big")  # a creation time in the future
_EFFECTS = {"none": 0, "done": 1, "unknown": 2}


class Script:
    """The client of one scenario, controlled by text commands."""

    def __init__(self) -> None:
        self._lines: list[str] = []
        self._saved_limits: dict[str, int] = {}
        self._do_cluster()

    def run(self, command: str) -> list[str]:
        """Run one command and return its output."""
        self._lines = []
        verb, *words = command.split()
        getattr(self, f"_do_{verb}")(*words)
        return self._lines

    def close(self) -> None:
        """Restore the limits."""
        for name, value in self._saved_limits.items():
            setattr(limits, name, value)

    # Commands

    def _do_cluster(self, *words: str) -> None:
        given = dict(zip(words[::2], words[1::2], strict=True))
        if "window" in given:
            self._saved_limits.setdefault("WINDOW_SEQUENCES", limits.WINDOW_SEQUENCES)
            limits.WINDOW_SEQUENCES = int(given["window"])
        through = given.get("through")
        addresses = (f"{through}:1",) if through else (COORDINATOR,)
        self._cluster = FakeCluster(
            partitioner=Partitioner.RANGE, splits=(b"m",), given=addresses, direct=through is None
        )
        self._calls: list[tuple[str, Call]] = []
        self._faults: list[Callable[[str, Group], GroupReply | str]] = []
        self._cluster.fault = self._fault
        self._cluster.run(for_ms=200)
        self._origin_ms = self._cluster.now_ms
        self._logged = len(self._cluster.sent)

    def _do_put(self, key: str, value: str, *words: str) -> None:
        self._ask(f"put {key}", op.put(key, value), words)

    def _do_putif(self, key: str, value: str, version: str, *words: str) -> None:
        self._ask(f"putif {key}", op.put(key, value, if_version=int(version)), words)

    def _do_add(self, key: str, by: str, *words: str) -> None:
        self._ask(f"add {key}", op.increment(key, int(by)), words)

    def _do_get(self, key: str, *words: str) -> None:
        self._ask(f"get {key}", op.get(key), words)

    def _do_mput(self, *words: str) -> None:
        pairs = dict(word.split("=") for word in words if "=" in word)
        self._ask(f"mput {' '.join(pairs)}", op.mput(pairs), tuple(word for word in words if "=" not in word))

    def _do_run(self, milliseconds: str) -> None:
        end_ms = self._cluster.now_ms + int(milliseconds)
        while self._cluster.now_ms < end_ms:
            self._cluster.run(for_ms=1)
            self._log_changes()

    def _do_next(self, what: str, effect: str = "", late: str = "") -> None:
        def fault(address: str, group: Group) -> GroupReply | str:
            if what in (REPLY_LOST, REQUEST_LOST):
                return what
            floor = b"\x0f" * 6 if what == Reason.SESSION_EXPIRED.name else b""
            rejection = Rejected(group.id, Reason[what], _EFFECTS[effect], "injected", 10, None, floor)
            if not late:
                return rejection
            node = NodeId(address.partition(":")[0])
            self._cluster.reply(address, ReplyFrame(self._cluster.version, node, (rejection,)), after_ms=500)
            return REQUEST_LOST

        self._faults.append(fault)

    def _do_lead(self, shard: str, node: str, silently: str = "") -> None:
        self._cluster.set_leader(int(shard), node, publish=not silently)

    def _do_map(self) -> None:
        cluster = self._cluster
        infos = tuple(shard.info for shard in cluster.shards.values())
        cluster.publish(MapDelta(1, cluster.version + 1, shards=infos))

    def _do_split(self, shard: str, _at: str, key: str) -> None:
        self._cluster.split(int(shard), key.encode())

    def _do_silence(self, node: str) -> None:
        self._cluster.silent.add(f"{node}:1")

    def _do_kill(self, node: str) -> None:
        self._cluster.kill(f"{node}:1")

    def _do_restart(self, node: str) -> None:
        self._cluster.silent.discard(f"{node}:1")
        self._cluster.restart(f"{node}:1")

    def _do_broadcast(self, word: str) -> None:
        self._cluster.broadcasting = word == "on"

    def _do_beacon(self) -> None:
        self._cluster.beacon()

    def _do_applied(self) -> None:
        self._lines += [f"shard {shard}: {_operation(operation)}" for shard, operation in self._cluster.effects]

    # Shared

    def _ask(self, name: str, request: op.KeyRequest[object], words: tuple[str, ...]) -> None:
        timeout_ms = int(words[1]) if words[:1] == ("in",) else 5_000
        sent = op.with_receipt(request) if request.single else request
        self._calls.append((name, self._cluster.ask(sent, timeout_ms=timeout_ms)))

    def _fault(self, address: str, group: Group) -> GroupReply | str | None:
        if not isinstance(group, WriteGroup) or not self._faults:
            return None
        reply = self._faults.pop(0)(address, group)
        what = reply if isinstance(reply, str) else reply.reason.name if isinstance(reply, Rejected) else "?"
        self._lines.append(f"{self._at()}   {address[:-2]} {what} #{group.id}")
        return reply

    def _log_changes(self) -> None:
        """Log what was sent and which calls ended since the last call."""
        for address, message in self._cluster.sent[self._logged :]:
            self._lines += [f"{self._at()} -> {address[:-2]} {line}" for line in _message(message)]
        self._logged = len(self._cluster.sent)
        for name, call in [entry for entry in self._calls if entry[1].done]:
            self._lines.append(f"{self._at()} {name}: {_outcome(call.outcome)}")
        self._calls = [entry for entry in self._calls if not entry[1].done]

    def _at(self) -> str:
        return f"{self._cluster.now_ms - self._origin_ms:5}"


def _message(message: Message) -> list[str]:
    match message:
        case RequestFrame():
            forwarding = ", forwarding" if message.forwarding else ""
            return [f"{_group(group)} (map {message.map_version}{forwarding})" for group in message.groups]
        case m.MapRequest():
            return ["map request"]
        case m.Hello():
            return ["hello"]
        case _:
            return [type(message).__name__]


def _group(group: Group) -> str:
    match group:
        case WriteGroup():
            last = group.first + len(group.operations) - 1
            numbers = f"{group.first}" if last == group.first else f"{group.first}-{last}"
            retry = " retry" if group.retry else ""
            text = ", ".join(map(_operation, group.operations))
            created_ms = int.from_bytes(group.client[:6], "big")
            client = "" if created_ms < _FUTURE_MS else " with a new client id,"
            return f"#{group.id} shard {group.shard} range {group.range_version}:{client} {numbers}{retry} {text}"
        case ReadGroup():
            keys = " ".join(key.decode() for key in group.keys)
            return f"#{group.id} shard {group.shard} range {group.range_version}: reads {keys}"
        case ScanGroup():
            return f"#{group.id} shard {group.shard}: scans"


def _operation(operation: Operation) -> str:
    key = operation.key.decode()
    match operation:
        case Delete():
            return f"-{key}"
        case Increment():
            return f"{key}+{operation.by}"
        case PutIf():
            return f"{key}={operation.value.decode()} if {operation.version}"
        case _:
            return f"{key}={operation.value.decode()}"


def _outcome(outcome: object) -> str:
    match outcome:
        case ZkvError():
            return f"{type(outcome).__name__}, effect {outcome.effect}: {outcome.what}"
        case Receipt():
            result = outcome.result.decode() if isinstance(outcome.result, bytes) else outcome.result
            return f"{result} (version {outcome.version}, shard {outcome.shard} on {outcome.node})"
        case _:
            return str(outcome)
