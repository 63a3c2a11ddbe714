"""The twin of a simulated node: a second `Node` that gets the same inputs, but runs only full turns (rule 60).

The node runs each turn first, and the twin gets the answers that the process has given to it. Both must do the same in
every turn, in the same order, and must have equal states after each shortcut turn. The twin changes nothing in the run.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from itertools import tee, zip_longest
from typing import Protocol

from zkv.core.message import Message
from zkv.core.multiraft.kept_log import Contents, FileWork
from zkv.core.multiraft.multiraft import MultiRaft
from zkv.core.multiraft.turn_state import Effects, PeerAddress
from zkv.core.node.node import Node
from zkv.core.node.node_io import NodeIo, Received
from zkv.core.node.stats.cpu_reporter import CpuTimes
from zkv.core.node.turn import run_turn
from zkv.core.node.turn_contract import NodeConditions
from zkv.core.protocol.frames import PeerMessage
from zkv.core.raft.messages import LogBatch
from zkv.core.raft.ready import EntryId
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.ids import ReplicaId
from zkv.lab.sim.environment.storage import SimulatedStore
from zkv.lab.sim.environment.world import InvariantViolation
from zkv.lab.sim.processes.differences import first_difference
from zkv.storage.memory import MemoryEngine


class _Process(NodeIo, Protocol):
    """What a twin needs from the simulated process of its node."""

    name: str
    turns: int


class _Actions:
    """Records in `done` what a node sends and writes in a turn. If there is a `process`, it passes each call on."""

    def __init__(self, process: NodeIo | None) -> None:
        self.done: list[tuple[object, ...]] = []
        self._process = process

    def reply(self, client: bytes, message: Message) -> None:
        self.done.append(("reply", client, message))
        if self._process is not None:
            self._process.reply(client, message)

    def send_to_peers(self, messages: Mapping[PeerAddress, list[PeerMessage]], link: int) -> None:
        self.done += [("send", peer, link, tuple(batch)) for peer, batch in messages.items()]
        if self._process is not None:
            self._process.send_to_peers(messages, link)

    def send_to_coordinator(self, messages: Sequence[Message]) -> None:
        self.done.append(("send to the coordinator", tuple(messages)))
        if self._process is not None:
            self._process.send_to_coordinator(messages)

    def log(self, events: Sequence[str]) -> None:
        self.done.append(("log", tuple(events)))
        if self._process is not None:
            self._process.log(events)

    def refused(self, reason: str) -> None:
        self.done.append(("stop", reason))
        if self._process is not None:
            self._process.refused(reason)

    def follow_map(self) -> None:
        self.done.append(("follow the map",))
        if self._process is not None:
            self._process.follow_map()

    def replies_sent(self) -> None:
        self.done.append(("end the replies",))

    def note_changes(self, effects: Effects) -> None:
        if effects.changes or effects.delete_now or effects.delete_later or effects.flush_engine:
            ranges = tuple(effects.delete_now), tuple(effects.delete_later)
            self.done.append(("apply", dict(effects.changes), *ranges, effects.flush_engine))


class _Answers:
    """The inputs that the node got from its process in one turn, kept for the twin.

    A shortcut turn does not ask for all of them. The defaults are the answers that it assumes.
    """

    def __init__(self, *, flushed: bool) -> None:
        self.received: Received = ((), (), ())
        self.now_ms = 0
        self.has_more = False
        self.conditions = NodeConditions()
        self.flushed = flushed  # a flush has ended, and the twin has not asked yet
        self.holds_back = False
        self.writes: list[tuple[bool, bool]] = []  # `flushed` and `holds_back` after each batch
        self.background_work: list[Callable[[MultiRaft[ShardStateMachine]], object]] = []
        self.disk_state = (False, False)
        self.cpu_times: list[CpuTimes | None] = []


class NodeRecorder(_Actions):
    """The `NodeIo` of the node that has a twin. It passes all calls on, and keeps their answers."""

    def __init__(self, process: NodeIo, store: SimulatedStore, node: Node) -> None:
        super().__init__(process)
        self.answers = _Answers(flushed=False)
        self._io = process
        self._store = store
        self._host = node.host
        self._read_cpu_times = node.registration.cpu.read_times
        node.registration.cpu.read_times = self._cpu_times

    @property
    def store(self) -> "NodeRecorder":
        return self

    def receive(self) -> Received:
        self.answers = answers = _Answers(flushed=self._store.has_flushed)
        requests, commands, broadcasts = self._io.receive()
        own_commands, twins_commands = _twice(commands)
        own_broadcasts, twins_broadcasts = _twice(broadcasts)
        answers.received = (requests, twins_commands, twins_broadcasts)
        return requests, own_commands, own_broadcasts

    def now_ms(self) -> int:
        self.answers.now_ms = self._io.now_ms()
        return self.answers.now_ms

    def has_more(self) -> bool:
        self.answers.has_more = self._io.has_more()
        return self.answers.has_more

    def conditions(self) -> NodeConditions:
        self.answers.conditions = self._io.conditions()
        return self.answers.conditions

    def run_background_work(self, now_ms: int) -> None:
        self.done.append(("run background work",))
        self._store.run_background_work(self, self._exchange_kept, now_ms)

    def disk_state(self, now_ms: int) -> tuple[bool, bool]:
        self.answers.disk_state = self._io.disk_state(now_ms)
        return self.answers.disk_state

    def _cpu_times(self) -> CpuTimes | None:
        self.answers.cpu_times.append(self._read_cpu_times())
        return self.answers.cpu_times[-1]

    # As the store

    @property
    def holds_back(self) -> bool:
        return self._store.holds_back

    def writes_at_once(self, now_ms: int) -> bool:
        return self._store.writes_at_once(now_ms)

    def write(self, effects: Effects, now_ms: int) -> None:
        self._store.write(effects, now_ms)
        if effects.log is not None:
            self.done.append(("write", effects.log))
            self.answers.writes.append((self._store.has_flushed, self._store.holds_back))

    def apply(self, effects: Effects) -> None:
        self.note_changes(effects)
        self._store.apply(effects)

    def flushed(self) -> bool:
        return self._store.flushed()

    # As the owner of the store

    def engine_flush_begins(self) -> None:
        self._call(lambda host: host.engine_flush_begins())

    def engine_flushed(self) -> None:
        self._call(lambda host: host.engine_flushed())

    def checkpoint_points(self) -> dict[ReplicaId, EntryId]:
        return self._call(lambda host: host.checkpoint_points())

    def checkpoint(self, points: Mapping[ReplicaId, EntryId]) -> LogBatch | None:
        return self._call(lambda host: host.checkpoint(points))

    def _exchange_kept(self, loaded: Contents, bytes_max: int) -> FileWork | None:
        return self._call(lambda host: host.log_cache.kept.exchange(loaded, bytes_max))

    def _call[T](self, work: Callable[[MultiRaft[ShardStateMachine]], T]) -> T:
        self.answers.background_work.append(work)
        result = work(self._host)
        self.done.append(("give the store", result))
        return result


class _Replay(_Actions):
    """The `NodeIo` of the twin. It repeats the answers that the node got, and has an engine of its own."""

    def __init__(self, recorder: NodeRecorder, twin: Node, engine: MemoryEngine) -> None:
        super().__init__(None)
        self._recorder = recorder
        self._host = twin.host
        self._engine = engine
        twin.registration.cpu.read_times = self._cpu_times

    @property
    def store(self) -> "_Replay":
        return self

    def receive(self) -> Received:
        return self._recorder.answers.received

    def now_ms(self) -> int:
        return self._recorder.answers.now_ms

    def has_more(self) -> bool:
        return self._recorder.answers.has_more

    def conditions(self) -> NodeConditions:
        return self._recorder.answers.conditions

    def run_background_work(self, now_ms: int) -> None:
        self.done.append(("run background work",))
        self.done += [("give the store", work(self._host)) for work in self._recorder.answers.background_work]

    def disk_state(self, now_ms: int) -> tuple[bool, bool]:
        return self._recorder.answers.disk_state

    def _cpu_times(self) -> CpuTimes | None:
        times = self._recorder.answers.cpu_times
        return times.pop(0) if times else None

    # As the store

    @property
    def holds_back(self) -> bool:
        return self._recorder.answers.holds_back

    def writes_at_once(self, now_ms: int) -> bool:
        raise AssertionError("only shortcut turns ask")

    def write(self, effects: Effects, now_ms: int) -> None:
        answers = self._recorder.answers
        if effects.log is not None:
            self.done.append(("write", effects.log))
            answers.flushed, answers.holds_back = answers.writes.pop(0) if answers.writes else (False, False)

    def apply(self, effects: Effects) -> None:
        self.note_changes(effects)
        if effects.changes:
            self._engine.apply(effects.changes)
        for start, end in effects.delete_now:
            self._engine.delete_range(start, end)
        self._engine.flush()

    def flushed(self) -> bool:
        answers = self._recorder.answers
        flushed, answers.flushed = answers.flushed, False
        return flushed


class Twin:
    """Runs and checks the twin of one start of a node. The node must run its turns with `recorder`.

    `twin` was loaded like `node`, but from `engine`, which is a copy of the engine of `store`.
    """

    def __init__(self, process: _Process, store: SimulatedStore, node: Node, twin: Node, engine: MemoryEngine) -> None:
        self.node = twin
        self.recorder = NodeRecorder(process, store, node)
        self._replay = _Replay(self.recorder, twin, engine)
        self._process = process
        self._original = node
        store.on_drop = engine.delete_range

    def repeat_turn(self, *, stopping: bool, took_shortcut: bool) -> None:
        """Let the twin repeat the turn that the node has just run. Raises InvariantViolation if the two differ.

        Their messages and writes are always compared, and their whole states only with `took_shortcut`.
        """
        run_turn(self.node, self._replay, stopping=stopping)
        own, twins = self.recorder.done, self._replay.done
        if own != twins:
            action, expected = next(pair for pair in zip_longest(own, twins) if pair[0] != pair[1])
            self._fail(f"it does {action}, not {expected}")
        own.clear()
        twins.clear()
        if took_shortcut and (difference := first_difference(self._original, self.node)):
            self._fail(f"node{difference}")

    def check_next_ms(self, next_ms: int) -> None:
        """Raise InvariantViolation unless the twin also asks for its next turn at `next_ms`."""
        if (expected := self.node.next_ms()) != next_ms:
            self._fail(f"it asks for a turn at {next_ms} ms, not {expected} ms")

    def _fail(self, difference: str) -> None:
        process = self._process
        raise InvariantViolation(f"{process.name} differs from its twin in turn {process.turns}: {difference}")


def _twice[T](messages: Iterable[T]) -> tuple[Iterable[T], Iterable[T]]:
    """Split an iterator of lazily decoded messages in two, so that the node and its twin can each read them all."""
    one, other = tee(messages) if messages else ((), ())
    return one, other
