"""The event loop of a simulated process. `node`, `coordinator` and `client` define its turns.

Each message passes through the process's inbox and the real codec, and each turn takes time. A process can be killed,
paused, stopped cleanly, and restarted with the same data directory or an empty one. A paused process still receives.
"""

import random
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import NamedTuple

from zkv.core.cluster_clock import Reading
from zkv.core.multiraft.link_monitor import BULK_LINK, RAFT_LINK
from zkv.core.raft.ready import Timing
from zkv.lab.sim.environment.network import Network, ReceivedFrame
from zkv.lab.sim.environment.storage import DiskSpeed, SimulatedDataDir, SimulatedStore
from zkv.lab.sim.environment.world import Clock, InvariantViolation, World

ROUTER, BULK, REPLIES, BROADCAST, WORDS = "router", "bulk", "replies", "broadcast", "words"
_TURN_US = (30, 120)  # the least and greatest duration of a turn without messages
_TURN_BITS = (_TURN_US[1] - _TURN_US[0]).bit_length()
CHANNEL_OF_LINK = {RAFT_LINK: ROUTER, BULK_LINK: BULK}  # from the kind of a link to receiving socket
COORDINATOR = "coordinator"


class _Pause(NamedTuple):
    """The state at the start of a pause in the middle of a turn."""

    at_us: int
    arrived: int  # number of frames in the inbox
    now_ms: int  # on the process's clock


class Process:
    """An event loop. It runs a turn after a message, after a flush, and at the next deadline of its core.

    Real processes also run a turn at least every 100 ms. The simulator skips those, since they change nothing. It also
    handles heartbeats without new content outside of turns. Quiet periods are therefore cheap to simulate.
    """

    def __init__(self, world: World, network: Network, name: str, clock: Clock) -> None:
        self.world = world
        self.network = network
        self.name = name
        self.clock = clock
        self.alive = False
        self.paused = False
        self.starts = 0
        self.turns = 0
        self.timer_slack_us = 0  # after a turn without a message, the next timer is due no sooner; it saves turns
        self.read_us = 0  # simulated time of the last turn's clock reading
        self.drained_us = 0  # simulated time at which the last turn received its messages
        self._rng = world.rng(f"process {name}")
        self._draw_bits = self._rng.getrandbits
        self._inbox: list[ReceivedFrame] = []
        self._pause: _Pause | None = None  # set while a turn is paused in the middle
        self._steps_before_pause = 0  # how many steps of the turn (receive, read the clock) ran before the pause
        self._wake_us = -1  # when the next turn is due
        self._needs_turn = False  # for another reason than a frame
        self._idle_until_ms = 0  # on the process's clock: no turn is due before
        self._idle_until_us = -1
        self._busy_until_us = 0
        self.watch: Callable[[], None] = lambda: None  # called after each turn
        self._lifecycle_listeners: list[Callable[[], None]] = []  # called after each start and end
        network.connect(name, self.deliver)

    def start(self) -> None:
        """Start the process with the data on its disk."""
        raise NotImplementedError

    def turn(self) -> None:
        """Run one turn. It calls `drain` and `now_ms` once each, in the order of the real process."""
        raise NotImplementedError

    def drain(self) -> list[ReceivedFrame]:
        """Take all frames from the inbox.

        If `pause` has interrupted the turn after this step, take only the frames that had arrived before the pause.
        """
        pause = self._step()
        self.drained_us = self.world.now_us if pause is None else pause.at_us
        count = len(self._inbox) if pause is None else pause.arrived
        arrivals, self._inbox = self._inbox[:count], self._inbox[count:]
        return arrivals

    def now_ms(self) -> int:
        """Read the process's clock for a turn.

        If `pause` has interrupted the turn after this step, return the time at which the pause began.
        """
        pause = self._step()
        if pause is not None:
            self.read_us = pause.at_us
            return pause.now_ms
        self.read_us = self.world.now_us
        self.clock.jumped = False
        return self.clock.now_ms()

    def _step(self) -> _Pause | None:
        """Count a step of a turn (`drain` or `now_ms`). Return the pause if the step counts as before it, else None.

        A turn that `pause` interrupts runs only at `resume`, so its first steps must see the state at the start of the
        pause.
        """
        if self._steps_before_pause == 0:
            return None
        self._steps_before_pause -= 1
        return self._pause

    def handle_idle_frames(self, arrivals: list[ReceivedFrame], now_ms: int) -> bool:
        """Handle frames without news outside of a turn, and return True.

        If any frame needs a turn, change nothing and return False. This base class always does so.
        """
        del arrivals, now_ms
        return False

    def next_ms(self) -> int:
        """Return the time, on the process's clock, of the next turn if no message arrives."""
        raise NotImplementedError

    def on_lifecycle_change(self, wake: Callable[[], None]) -> None:
        """Call `wake` after each start and end of the process, as a lost connection would show it."""
        self._lifecycle_listeners.append(wake)

    def deliver(self, arrival: ReceivedFrame) -> None:
        """Put a frame into the inbox and wake the process. The frame is lost if the process is down."""
        if self.alive:
            self._inbox.append(arrival)
            self._wake(0)

    def wake(self) -> None:
        """Run a turn as soon as possible."""
        self._needs_turn = True
        self._wake(0)

    def _wake(self, delay_us: int) -> None:
        at_us = self.world.now_us + delay_us
        if at_us < self._busy_until_us:
            at_us = self._busy_until_us
        if (self._wake_us < 0 or at_us < self._wake_us) and self.alive and not self.paused:
            self._wake_us = at_us
            self.world.at(at_us, partial(self._due, self.starts, at_us))

    def pause(self) -> None:
        """Simulate SIGSTOP: between two turns, or within one, after it has read its clock, its inbox or both.

        It does nothing if the process is down or paused, or its clock has jumped since it last read it.
        """
        if not self.alive or self.paused or self.clock.jumped:
            return  # undetectable, so excluded from the guarantees: a clock that goes back during a pause
        self._steps_before_pause = self._rng.randrange(3)
        if self._steps_before_pause:
            self._pause = _Pause(self.world.now_us, len(self._inbox), self.clock.now_ms())
        self.paused = True
        self._wake_us = -1

    def resume(self) -> None:
        """Simulate SIGCONT: finish a turn that the pause interrupted, and go on. Does nothing unless paused."""
        if not self.paused:
            return
        self.paused = False
        if self._pause is not None:
            self._turn()
            self._pause = None
        self.wake()

    def began(self) -> None:
        """Mark the process as running with an empty inbox, count the start, and wake it and its listeners."""
        self.alive = True
        self.paused = False
        self.starts += 1
        self._inbox.clear()
        self._pause, self._steps_before_pause = None, 0
        self._wake_us = -1
        self._busy_until_us = 0
        self.wake()
        for wake in self._lifecycle_listeners:
            wake()

    def ended(self) -> None:
        """Mark the process as down, drop its inbox and its next turn, and tell the listeners."""
        self.alive = self.paused = False
        self.network.discard_queued(self.name)
        self._inbox.clear()
        self._pause, self._steps_before_pause = None, 0
        self._wake_us = -1
        for wake in self._lifecycle_listeners:
            wake()

    def _due(self, start: int, at_us: int) -> None:
        if at_us == self._wake_us and start == self.starts and self.alive and not self.paused:
            self._wake_us = -1
            world = self.world
            now_ms = self.clock.now_ms()
            is_idle = not self._needs_turn and not self.clock.jumped and now_ms < self._idle_until_ms
            if is_idle and self._idle_until_us > world.now_us and self.handle_idle_frames(self._inbox, now_ms):
                self.drained_us = self.read_us = world.now_us
                self._inbox = []
                self._wake_us = self._idle_until_us  # the event for this time exists already
            else:
                self._turn()

    def _turn(self) -> None:
        self.turns += 1
        slack_us = 0 if self._inbox or self._needs_turn else self.timer_slack_us
        self._needs_turn = False
        duration_us = self._draw_bits(_TURN_BITS)
        while duration_us >= _TURN_US[1] - _TURN_US[0]:  # same values as `randrange`, but faster
            duration_us = self._draw_bits(_TURN_BITS)
        self._busy_until_us = self.world.now_us + _TURN_US[0] + duration_us + 10 * len(self._inbox)
        self.turn()
        self.watch()
        if self.alive:
            self._idle_until_ms = self.next_ms()
            wait_us = self.clock.until_us(self._idle_until_ms)
            self._wake(wait_us if wait_us > slack_us else slack_us)
            self._idle_until_us = self._wake_us


@dataclass(slots=True)
class HostMachine:
    """The machine of a process: its data directory, disk speed and Raft timing, and its former data directories."""

    data_dir: SimulatedDataDir
    speed: DiskSpeed
    timing: Timing
    lost_data_dirs: list[SimulatedDataDir] = field(default_factory=list)


class StatefulProcess(Process):
    """A process with durable data, which survives its end."""

    store: SimulatedStore

    def __init__(self, world: World, network: Network, name: str, clock: Clock, machine: HostMachine) -> None:
        super().__init__(world, network, name, clock)
        self.machine = machine
        self._stopping_ms: int | None = None

    @property
    def broken(self) -> bool:
        """Whether the process refuses its data directory permanently."""
        return bool(self.machine.data_dir.start_error)

    def _refuse(self, reason: str, *, permanent: bool) -> None:
        """Log why the process does not start. With `permanent`, it never starts with this data directory again.

        A permanent refusal of an undamaged directory raises InvariantViolation.
        """
        data_dir = self.machine.data_dir
        self.world.log(f"{self.name}: does not start: {reason}")
        if permanent and not data_dir.was_damaged:
            raise InvariantViolation(f"{self.name} refuses an undamaged data directory: {reason}")
        if permanent:
            data_dir.start_error = reason

    def read_clock(self) -> dict[str, object]:
        """Return the metric `clock`. Each process has a clock of its own."""
        return {"clock": Reading(self.name, self.name, self.clock.wall_s())._asdict()}

    def kill(self, *, power: bool = False) -> None:
        """Simulate `kill -9`, or with `power` a power failure of the machine."""
        if self.alive:
            self.store.crash(power=power)
            self.ended()

    def stop(self) -> None:
        """Simulate SIGTERM: the process transfers its leaderships and ends."""
        if self.alive and self._stopping_ms is None:
            self._stopping_ms = self.clock.now_ms()
            self.wake()

    def lose_disk(self, empty: SimulatedDataDir) -> None:
        """Give the ended process the data directory `empty`. The old one is kept in `lost_data_dirs`."""
        assert not self.alive
        self.machine.lost_data_dirs.append(self.machine.data_dir)
        self.machine.data_dir = empty


def open_store(
    process: Process, machine: HostMachine, rng: random.Random, failed: Callable[[], None]
) -> SimulatedStore:
    """Open the machine's data directory, and return a store for the process. `failed` is called if a flush fails."""
    return SimulatedStore(process.world, machine.data_dir, rng, machine.speed, wake=process.wake, failed=failed)


def rng_of(parent: random.Random) -> random.Random:
    """Return a new random generator, seeded from `parent`."""
    return random.Random(parent.getrandbits(64))
