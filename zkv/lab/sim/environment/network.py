"""A simulated network that can delay, lose, duplicate and reorder messages, and cut links in either direction.

Frames are bytes from the real codec. Each channel (messages, bulk, broadcast, ...) between two endpoints is a
connection of its own. It delivers in order, unless `NetworkConditions.ordered` is false. A cut link drops frames, or
holds them and delivers them late after the repair, as TCP does.

After `shape`, hosts have a distance and a rate. A frame then waits for the earlier frames of its connection.
"""

from collections import Counter, deque
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from functools import partial
from math import log
from random import Random
from typing import Literal, NamedTuple
from zlib import crc32

from zkv.lab.sim.environment.world import World
from zkv.testing.links.host_links import HostLink, HostLinks


class ReceivedFrame(NamedTuple):
    """One frame, as its target receives it."""

    channel: str
    sender: bytes  # the routing id that the target's socket would show
    body: bytes


@dataclass(frozen=True, slots=True)
class NetworkConditions:
    """Latency, loss, duplication and order on links that are not cut."""

    latency_us: int = 150
    jitter_us: int = 200  # mean of the random extra delay of each frame
    loss: float = 0.0
    doubled: float = 0.0
    ordered: bool = True


CALM = NetworkConditions()
Link = tuple[str, str]  # source, target
Cut = Literal["drop", "hold"]
_Connection = tuple[str, str, str]  # source, target, channel


@dataclass(slots=True)
class _Queued:
    frame: ReceivedFrame
    sent_us: int
    bytes_left: int


class Network:
    """Carries frames between named endpoints. A link is one direction between two endpoints.

    Each link has its own random generator, so traffic on one link does not change the delays of another. Each delivered
    frame becomes part of the trace's hash. `weather` has the conditions of all links; `sent` and `lost` count frames.
    `sent_bytes` counts by link.
    """

    def __init__(self, world: World, weather: NetworkConditions) -> None:
        self.weather = weather
        self.sent = 0
        self.lost = 0
        self.sent_bytes: Counter[Link] = Counter()
        self._world = world
        self._links: HostLinks | None = None
        self._queues: dict[_Connection, deque[_Queued]] = {}  # only the connections that are transmitting
        self._progress_us: dict[_Connection, int] = {}  # when a part of a long frame last passed
        self._rngs: dict[Link, Random] = {}
        self._ends: dict[str, Callable[[ReceivedFrame], None]] = {}
        self._cuts: dict[Link, Cut] = {}
        self._slow: dict[Link, int] = {}
        self._held: list[tuple[str, str, ReceivedFrame]] = []
        self._last_us: dict[tuple[str, str, str], int] = {}
        self._broken: dict[Link, int] = {}  # when the link last broke: frames in flight at that time are lost

    def connect(self, name: str, receive: Callable[[ReceivedFrame], None]) -> None:
        """Deliver frames for `name` to this callback from now on."""
        self._ends[name] = receive

    def shape(self, link: HostLink, *hosts: str) -> None:
        """Give this distance and rate to the hosts, or to all hosts if none is named. No repair undoes it."""
        self._links = self._links or HostLinks()
        self._links.shape(link, *hosts)

    def round_trip_us(self, source: str, target: str) -> int:
        """Return the round trip that `shape` has set between two endpoints."""
        return 2 * self._links.delay_us(_host_of(source), _host_of(target)) if self._links else 0

    def queued_bytes(self, source: str, target: str, channel: str) -> int:
        """Return the bytes of this connection that still wait for the link."""
        return sum([queued.bytes_left for queued in self._queues.get((source, target, channel), ())])

    def quiet_us(self, source: str, target: str, channel: str) -> int | None:
        """Return the time since this connection last carried a part of a long frame, or None if it never has."""
        progress_us = self._progress_us.get((source, target, channel))
        return None if progress_us is None else self._world.now_us - progress_us

    def discard_queued(self, name: str) -> None:
        """Lose the frames from and to this process that still wait for a link, as its end does."""
        for (source, target, _), queue in self._queues.items():
            if name in (_host_of(source), _host_of(target)):
                self.lost += len(queue)
                queue.clear()

    def send(self, source: str, target: str, arrival: ReceivedFrame, *, doubled: bool = True) -> None:
        """Schedule a frame's delivery. The link's cut or conditions may lose, hold, delay or duplicate it.

        With `doubled` False, it is never duplicated, as for a request on one connection.
        """
        self.sent += 1
        self.sent_bytes[source, target] += len(arrival.body)
        rng, weather = self._rng(source, target), self.weather
        cut = self._cuts.get((source, target))
        if cut == "hold":
            self._held.append((source, target, arrival))
            return
        if cut == "drop" or (weather.loss and rng.random() < weather.loss):
            self.lost += 1
            return
        copies = 2 if doubled and weather.doubled and rng.random() < weather.doubled else 1
        for _ in range(copies):
            self._deliver_later(source, target, arrival)

    def cut(self, links: Iterable[Link], how: Cut) -> None:
        """Cut these links until they are repaired. `how` says whether new frames are dropped, or held until then."""
        self._cuts.update(dict.fromkeys(links, how))

    def slow(self, source: str, target: str, extra_us: int) -> None:
        """Add this delay to every frame from source to target."""
        self._slow[source, target] = extra_us

    def break_link(self, source: str, target: str) -> None:
        """Break and reopen the connection: frames in flight are lost."""
        self._broken[source, target] = self._world.now_us
        self._held = [held for held in self._held if held[:2] != (source, target)]
        for connection, queue in self._queues.items():
            if connection[:2] == (source, target):
                self.lost += len(queue)
                queue.clear()

    def repair(self, links: Iterable[Link]) -> None:
        """Undo the cuts of these links, and deliver the frames that they held. Extra delays stay."""
        repaired = set(links)
        for link in repaired:
            self._cuts.pop(link, None)
        released = [held for held in self._held if held[:2] in repaired]
        self._held = [held for held in self._held if held[:2] not in repaired]
        self._release(released)

    def repair_all(self) -> None:
        """Undo all cuts and extra delays, and deliver the frames that the cut links held."""
        self._cuts.clear()
        self._slow.clear()
        released, self._held = self._held, []
        self._release(released)

    def _rng(self, source: str, target: str) -> Random:
        """The random generator of this link. Traffic on one link does not change the draws of another."""
        rng = self._rngs.get((source, target))
        if rng is None:
            rng = self._rngs[source, target] = self._world.rng(f"link {source} {target}")
        return rng

    def _release(self, released: list[tuple[str, str, ReceivedFrame]]) -> None:
        for source, target, arrival in released:
            self._deliver_later(source, target, arrival)

    def _deliver_later(self, source: str, target: str, arrival: ReceivedFrame) -> None:
        now_us = self._world.now_us
        if self._links is None:
            self._propagate(source, target, arrival, now_us)
            return
        connection = (source, target, arrival.channel)
        is_idle = connection not in self._queues
        self._queues.setdefault(connection, deque()).append(_Queued(arrival, now_us, len(arrival.body)))
        if is_idle:
            self._transmit(self._links, connection)

    def _transmit(self, links: HostLinks, connection: _Connection) -> None:
        """Let the frames that have passed the links travel on, and reserve the links for the next piece."""
        source, target, _ = connection
        queue = self._queues[connection]
        while queue and not queue[0].bytes_left:
            passed = queue.popleft()
            self._propagate(source, target, passed.frame, passed.sent_us)
        if not queue:
            del self._queues[connection]
            return
        hosts = _host_of(source), _host_of(target)
        size, size_max = 0, links.piece_bytes(*hosts)
        for queued in queue:
            taken = min(queued.bytes_left, size_max - size)
            queued.bytes_left -= taken
            size += taken
            if size == size_max:
                self._progress_us[connection] = self._world.now_us
                break
        self._world.at(links.reserve(*hosts, size, self._world.now_us), partial(self._transmit, links, connection))

    def _propagate(self, source: str, target: str, arrival: ReceivedFrame, sent_us: int) -> None:
        world, weather = self._world, self.weather
        delay = -log(1.0 - self._rng(source, target).random())  # the formula of `Random.expovariate`
        at_us = world.now_us + weather.latency_us + int(delay * weather.jitter_us)
        if self._links is not None:
            at_us += self.round_trip_us(source, target) // 2
        if self._slow:
            at_us += self._slow.get((source, target), 0)
        if weather.ordered:
            channel = (source, target, arrival.channel)
            last_us = self._last_us.get(channel, 0)
            if at_us <= last_us:
                at_us = last_us + 1
            self._last_us[channel] = at_us
        world.at(at_us, partial(self._deliver, source, target, arrival, sent_us))

    def _deliver(self, source: str, target: str, arrival: ReceivedFrame, sent_us: int) -> None:
        if self._broken and self._broken.get((source, target), -1) >= sent_us:
            self.lost += 1
            return
        self._world.trace(f"{source}>{target} {arrival.channel} {crc32(arrival.body)}".encode())
        self._ends[target](arrival)


def _host_of(endpoint: str) -> str:
    """Return the name of the process. A client that has crashed has endpoints such as "client1.2"."""
    return endpoint.partition(".")[0]


def both_ways(name: str, others: Iterable[str]) -> list[Link]:
    """The links between one endpoint and others, in both directions."""
    return [link for other in others for link in ((name, other), (other, name))]
