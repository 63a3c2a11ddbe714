"""Counts the load of a gateway's clients by owner, and delays the users that exceed their rate limit."""

import asyncio
import time
from collections import deque
from collections.abc import Mapping
from typing import Final

from zkv.core.access.rules import NO_LIMIT, Rate
from zkv.core.load.ledger import Amounts, Load, RecentLoad, Source
from zkv.core.load.owner import NAME_CHARACTERS_MAX, printable
from zkv.core.load.pace import BURST_S, Pace
from zkv.net import machine

_LOOK_S: Final = 0.2  # a waiting request notices a new limit within this time
_SLEEP_S_MIN: Final = 0.002
_TOGETHER_MAX: Final = 32
_CPU_SAMPLES: Final = 128


class UserLine:
    """The requests of one user with a limit, from all protocols. They begin in the order of their arrival.

    A waiting request stays in its connection, which bounds its memory and stops reading.
    """

    def __init__(self, rate: Rate) -> None:
        self.pace = Pace(rate)
        self._first = asyncio.Lock()

    @property
    def together_max(self) -> int:
        """How many commands of a pipeline may begin together."""
        per_s = self.pace.rate.requests_per_s
        return min(max(int(per_s * BURST_S), 1), _TOGETHER_MAX) if per_s else _TOGETHER_MAX

    async def wait(self, requests: int) -> float:
        """Wait until so many requests may begin, and charge them. Returns the seconds of the wait."""
        began_s = machine.monotonic_s()
        async with self._first:
            while (left_s := self.pace.ready_s - machine.monotonic_s()) > 0:
                await asyncio.sleep(min(max(left_s, _SLEEP_S_MIN), _LOOK_S))
            now_s = machine.monotonic_s()
            self.pace.charge(requests, 0, now_s)
        return now_s - began_s


class GatewayLoad:
    """The recent load of one gateway process, and the line of each user with a limit."""

    def __init__(self) -> None:
        self.recent = RecentLoad(machine.monotonic_s())
        self.lines: dict[str, UserLine] = {}
        self._cpu: deque[tuple[float, float]] = deque(maxlen=_CPU_SAMPLES)  # a moment, and the CPU time until then
        self.sample_cpu()

    def set_rates(self, rates: Mapping[str, Rate]) -> None:
        """Apply these limits, also to the requests that wait."""
        for user, line in self.lines.items():
            line.pace.set_rate(rates.get(user, NO_LIMIT))
        self.lines = {user: self.lines.get(user) or UserLine(rate) for user, rate in rates.items()}

    def report(self) -> list[Load]:
        """Return the recent load by owner. Call this regularly, because it also forgets the earlier load."""
        now_s = machine.monotonic_s()
        self.recent.advance(now_s)
        return self.recent.report(now_s)

    def sample_cpu(self) -> None:
        """Note the CPU time of the event loop, for `waited_for`."""
        self._cpu.append((machine.monotonic_s(), time.thread_time()))

    def waited_for(self, seconds: float, delayed_s: float) -> str:
        """Name the main wait of a request that has just taken `seconds`, and `delayed_s` of them for its rate limit."""
        if 2 * delayed_s >= seconds:
            return "rate_limit"
        now_s = machine.monotonic_s()
        since_s, cpu_s = next((one for one in reversed(self._cpu) if one[0] <= now_s - seconds), self._cpu[0])
        return "gateway_cpu" if 2 * (time.thread_time() - cpu_s) >= now_s - since_s else "cluster"


class Meter:
    """What one connection has caused since `settle`. Its protocol calls `use`, and then adds to the fields.

    `written_bytes` counts since the start of the connection. `line` is None unless its user has a limit.
    """

    def __init__(self, load: GatewayLoad, protocol: str) -> None:
        self.host = ""
        self.requests = self.read_bytes = self.written_bytes = 0
        self.busy_s = self.delayed_s = 0.0
        self.line: UserLine | None = None
        self._load = load
        self._protocol = protocol
        self._names = ("", "", "")
        self._settled_bytes = 0

    def use(self, user: str, program: str, table: str) -> None:
        """Count for this user, program and table from now on."""
        if (user, program, table) != self._names:
            self.settle()
            self._names = (user, program[:NAME_CHARACTERS_MAX], table[:NAME_CHARACTERS_MAX])
            self.line = self._load.lines.get(user)

    def settle(self) -> None:
        """Move the counts to the gateway's load, charge the bytes to the user's limit, and adopt a new limit."""
        user, program, table = self._names
        size = self.read_bytes + self.written_bytes - self._settled_bytes
        if size or self.requests:
            source = Source(user, self.host, printable(program), printable(table), self._protocol)
            self._load.recent.present.add(source, Amounts(self.requests, size, self.busy_s, self.delayed_s))
            if self.line is not None:
                self.line.pace.charge(0, size, machine.monotonic_s())
            self.requests, self.read_bytes, self._settled_bytes = 0, 0, self.written_bytes
            self.busy_s = self.delayed_s = 0.0
        self.line = self._load.lines.get(user)

    async def wait(self, requests: int) -> float:
        """Wait until the user's limit lets so many requests begin. Returns the seconds of the wait."""
        delayed_s = 0.0 if self.line is None else await self.line.wait(requests)
        self.delayed_s += delayed_s
        return delayed_s
