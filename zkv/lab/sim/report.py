"""The result of a run, as text and as JSON."""

from dataclasses import asdict, dataclass, field
from typing import Literal

Result = Literal["passed", "failed", "unknown"]


@dataclass(slots=True)
class Report:
    """The result and the statistics of one run.

    The result is "unknown" if a checker has exceeded its budget. That does not count as a pass.
    """

    seed: int
    result: Result = "passed"
    failures: list[str] = field(default_factory=list)
    trace: str = ""  # hash of the run; equal runs have equal hashes
    kinds: list[str] = field(default_factory=list)  # fault kinds that the seed uses
    faults: dict[str, int] = field(default_factory=dict)  # number of injected faults by kind
    # injected faults, as kind and number: "kill 3" is the third "kill"
    strikes: list[str] = field(default_factory=list)
    weather: str = ""
    simulated_ms: int = 0
    healed_ms: int = 0  # from the last fault until the cluster had recovered
    events: int = 0
    frames: int = 0
    turns: int = 0  # the turns of all nodes; `steady_turns` of them took a shortcut
    steady_turns: int = 0
    leaders: int = 0
    operations: int = 0
    cache_hits: int = 0
    outcomes: dict[str, int] = field(default_factory=dict)
    # in a crossed run: how often each event hit a use in progress, by use and event
    coverage: dict[str, dict[str, int]] = field(default_factory=dict)

    def fail(self, why: str) -> None:
        """Record this reason for a failure, and set the result to "failed"."""
        self.result = "failed"
        self.failures.append(why)

    def as_dict(self) -> dict[str, object]:
        """Return the report as a JSON object."""
        return asdict(self)

    @property
    def passed(self) -> bool:
        """Whether all checks passed. `unknown` is not a pass."""
        return self.result == "passed"

    def lines(self) -> list[str]:
        """Return the report as lines of text."""
        faults = ", ".join(f"{kind} {count}" for kind, count in self.faults.items()) or "none"
        outcomes = ", ".join(f"{kind} {count}" for kind, count in sorted(self.outcomes.items()))
        return [
            f"seed {self.seed}: {self.result}, trace {self.trace}",
            f"  {self.simulated_ms / 1000:.1f} s simulated, {self.events} events, {self.frames} frames, "
            f"{self.leaders} elections, recovered {self.healed_ms} ms after the last fault",
            f"  {self.turns} turns of nodes, {self.steady_turns} of them by a shortcut",
            f"  faults: {faults}",
            f"  {self.weather}",
            f"  {self.operations} operations: {outcomes}; {self.cache_hits} cache hits",
            *(f"  FAILED: {failure}" for failure in self.failures),
        ]
