"""The verdict of a run. It passes only if all checks were complete and found no problem."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Literal

import msgspec

from zkv.lab.chaos import application_checks, history_stats
from zkv.lab.chaos.event_log import FaultInterval
from zkv.lab.chaos.gateway_load import GatewayResult
from zkv.testing.checkers import linearizability
from zkv.testing.checkers.check_all import check_all
from zkv.testing.checkers.history import Call
from zkv.testing.checkers.verdict import Status
from zkv.testing.history_file import CLOCK_TOLERANCE

Answer = Literal["yes", "no", "unknown"]

_ANSWERS: dict[Status, Answer] = {Status.PASSED: "yes", Status.VIOLATION: "no", Status.UNKNOWN: "unknown"}
_MS = 1_000_000


class FaultFigures(msgspec.Struct, frozen=True):
    """Statistics of one kind of fault. `whole_after_ms` is the longest time from its end to a healthy cluster."""

    kind: str
    times: int
    longest_pause_ms: int
    whole_after_ms: int


class RunVerdict(msgspec.Struct, frozen=True, kw_only=True):
    """The result of a chaos run. `checks` has the status of each checker, and `failures` a sentence per problem."""

    passed: bool
    seed: int
    seconds: float
    folder: str
    timeline: str  # the path of the plot; "": matplotlib is not installed
    skipped: Mapping[str, str]
    operations: dict[str, dict[str, int]]
    faults: list[FaultFigures]
    quiet_pause_ms: int
    lost: int
    doubled: int
    cache_hits: int
    steady_turns: int
    linearizable: Answer
    checks: dict[str, str]
    failures: list[str]


@dataclass(frozen=True, slots=True)
class RunData:
    """What the run has recorded beside the history.

    `skipped` has the kinds of fault that were left out, with the reasons. `is_recorded` says whether the history is
    complete; in an incomplete one, missing operations would look like violations. `applications` has the records of
    transfers, locks and rows with a TTL. `gateways` is the result of the loads of gateways and of tenants, or None if
    the run had none.
    """

    seed: int
    seconds: float
    folder: Path
    skipped: Mapping[str, str]
    spans: Sequence[FaultInterval]
    failures: Sequence[str]
    is_recorded: bool = True
    applications: Sequence[application_checks.Record] | None = None
    gateways: GatewayResult | None = None
    cache_hits: int = 0
    steady_turns: int = 0

    @property
    def timeline(self) -> Path:
        """The path of the plot."""
        return self.folder / "timeline.png"


def judge_run(calls: Sequence[Call], ran: RunData, shard_of: Callable[[Call], int]) -> RunVerdict:
    """Run all checkers on the history, and return the verdict with their findings and the run's own failures.

    If the history is incomplete, the checkers' results count as UNKNOWN, which fails the run. `shard_of` maps a call to
    its shard, for the longest time in which a shard completed no write.
    """
    verdicts, operations = check_all(calls, drift=CLOCK_TOLERANCE), history_stats.outcomes(calls)
    if ran.applications is not None:
        verdicts += application_checks.check_applications(ran.applications)
        operations |= application_checks.outcomes(ran.applications)
    lost, doubled, unread = (
        history_stats.lost(calls),
        history_stats.duplicated(calls),
        history_stats.without_final_read(calls),
    )
    if not ran.is_recorded:
        verdicts = tuple(replace(verdict, status=Status.UNKNOWN, findings=()) for verdict in verdicts)
        doubled = 0
    failures = [*ran.failures, *(str(verdict) for verdict in verdicts if verdict.status is not Status.PASSED)]
    failures += [f"{lost} acknowledged writes were lost"] if lost else []
    failures += [f"{doubled} writes were applied twice"] if doubled else []
    failures += [f"{unread} keys have no final read"] if unread else []
    failures += [] if ran.spans else ["no fault was injected"]
    failures += (
        []
        if any(history_stats.is_write(call) and history_stats.was_answered(call) for call in calls)
        else ["nothing was written"]
    )
    pauses, quiet = history_stats.longest_pauses(calls, ran.spans, shard_of)
    by_checker = {verdict.checker: verdict.status for verdict in verdicts}
    if ran.gateways is not None:
        operations |= {name: dict(counts) for name, counts in ran.gateways.counts.items()}
        for name, found in ran.gateways.failures.items():
            failures += found if ran.gateways.counts[name].get("done") else [*found, f"{name}: no step has succeeded"]
            by_checker[name] = Status.VIOLATION if found else Status.PASSED
    return RunVerdict(
        passed=not failures,
        seed=ran.seed,
        seconds=round(ran.seconds, 1),
        folder=str(ran.folder),
        timeline=str(ran.timeline),
        skipped=ran.skipped,
        operations=operations,
        faults=[_fault_statistics(kind, ran.spans, pause) for kind, pause in sorted(pauses.items())],
        quiet_pause_ms=quiet // _MS,
        lost=lost,
        doubled=doubled,
        cache_hits=ran.cache_hits,
        steady_turns=ran.steady_turns,
        linearizable=_ANSWERS[by_checker[linearizability.CHECKER]],
        checks={checker: status.value for checker, status in by_checker.items()},
        failures=failures,
    )


def _fault_statistics(kind: str, spans: Sequence[FaultInterval], pause_ns: int) -> FaultFigures:
    intervals = [span for span in spans if span.kind == kind]
    whole_after_ns = max(max(0, span.whole_ns - span.undone_ns) for span in intervals)
    return FaultFigures(kind, len(intervals), pause_ns // _MS, whole_after_ns // _MS)
