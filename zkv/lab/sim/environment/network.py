"""A simulated network that can delay, lose, duplicate and reorder messages, and cut links in either direction.

Frames are bytes from the real codec. Each channel (messages, bulk, broadcast, ...) between two endpoints is a
connection of its own. It delivers in order, unless `NetworkConditions.ordered` is false. A cut link drops frames, or
holds them and delivers them late after the repair, as TCP does.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from functools import partial
from math import log
from random import Random
from typing import Literal, NamedTuple
from zlib import crc32

from zkv.lab.sim.environment.world import World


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


class Network:
    """Carries frames between named endpoints. A link is one direction between two endpoints.

    Each link has its own random generator, so traffic on one link does not change the delays of another. Each delivered
    frame becomes part of the trace's hash. `weather` has the conditions of all links; `sent` and `lost` count frames.
    """

    def __init__(self, world: World, weather: NetworkConditions) -> None:
        self.weather = weather
        self.sent = 0
        self.lost = 0
        self._world = world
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

    def send(self, source: str, target: str, arrival: ReceivedFrame, *, doubled: bool = True) -> None:
        """Schedule a frame's delivery. The link's cut or conditions may lose, hold, delay or duplicate it.

        With `doubled` False, it is never duplicated, as for a request on one connection.
        """
        self.sent += 1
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
        world, weather = self._world, self.weather
        delay = -log(1.0 - self._rng(source, target).random())  # the formula of `Random.expovariate`
        at_us = world.now_us + weather.latency_us + int(delay * weather.jitter_us)
        if self._slow:
            at_us += self._slow.get((source, target), 0)
        if weather.ordered:
            channel = (source, target, arrival.channel)
            last_us = self._last_us.get(channel, 0)
            if at_us <= last_us:
                at_us = last_us + 1
            self._last_us[channel] = at_us
        world.at(at_us, partial(self._deliver, source, target, arrival, world.now_us))

    def _deliver(self, source: str, target: str, arrival: ReceivedFrame, sent_us: int) -> None:
        if self._broken and self._broken.get((source, target), -1) >= sent_us:
            self.lost += 1
            return
        self._world.trace(f"{source}>{target} {arrival.channel} {crc32(arrival.body)}".encode())
        self._ends[target](arrival)


def both_ways(name: str, others: Iterable[str]) -> list[Link]:
    """The links between one endpoint and others, in both directions."""
    return [link for other in others for link in ((name, other), (other, name))]
