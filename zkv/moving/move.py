"""What all sources of `zkv import --from` share: the options, the report and the order of the steps."""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final, NamedTuple, Protocol

from zkv.errors import NotPossible, ZkvError

LISTED_MAX: Final = 100  # a report names at most this many differences, and as many refused items
_CAUGHT_UP_S: Final = 15.0  # with a lower lag, the import has caught up; idle MongoDB shards report every 10 s
_SETTLE_S: Final = 5.0  # at least this time passes between two calls of `Move.settle`
_SETTLE_FACTOR: Final = 10  # that pause is also at least this many times as long as the last call
_LAST_ROUNDS: Final = 3  # at the end, `Move.settle` is tried this often before the rest counts as refused


class Options(NamedTuple):
    """The flags `--follow`, `--verify`, `--replace`, `--skip-unsupported` and `--dry-run` of an import."""

    follows: bool = False
    verifies: bool = False
    replaces: bool = False
    skips_unsupported: bool = False
    is_dry_run: bool = False

    @property
    def only_verifies(self) -> bool:
        """Whether the command only compares both sides, and imports nothing."""
        return self.verifies and not self.follows

    @property
    def writes(self) -> bool:
        """Whether the run writes data to zkv, because it is neither a dry run nor only a comparison."""
        return not self.only_verifies and not self.is_dry_run


@dataclass
class Report:
    """What an import has done so far. The numbers count items of one `unit`, such as documents.

    `total` is an estimate. `lag_s` is the age of the newest state of the source that is completely applied. `refused`
    lists the items of the source that zkv did not accept, and `notes` says what is never imported.
    """

    unit: str = "items"
    stage: str = "checking"
    total: int = 0
    copied: int = 0
    changes: int = 0
    lag_s: float | None = None
    is_complete: bool = False
    notes: list[str] = field(default_factory=list)
    unsupported: list[str] = field(default_factory=list)
    existing: list[str] = field(default_factory=list)
    refused: list[str] = field(default_factory=list)
    compared: int | None = None
    different: int = 0
    differences: list[str] = field(default_factory=list)

    def add_difference(self, text: str) -> None:
        """Count a difference between the source and zkv, and list its text if it is among the first LISTED_MAX."""
        self.different += 1
        if len(self.differences) < LISTED_MAX:
            self.differences.append(text)


class Display(Protocol):
    """Shows an import to the user."""

    def say(self, line: str) -> None:
        """Show a message."""

    def progress(self) -> None:
        """Show the progress, because the numbers of the report have changed."""


class Run(NamedTuple):
    """The context of one run of the command. `is_stopped` returns True once the user has pressed Ctrl-C."""

    options: Options
    report: Report
    display: Display
    is_stopped: Callable[[], bool]
    clock: Callable[[], float]

    def add_unsupported(self, findings: list[str]) -> None:
        """Add each new finding of something that zkv does not support to the report, and show it to the user.

        If there is a finding, this raises NotPossible unless the user has given `--skip-unsupported`.
        """
        for finding in findings:
            if finding not in self.report.unsupported:
                self.report.unsupported.append(finding)
                self.display.say(f"not supported: {finding}")
        if findings and not self.options.skips_unsupported:
            advice = "remove it from the source, or add --skip-unsupported to import the rest"
            raise NotPossible("the source has something that zkv does not support", advice=advice)

    def add_existing(self, names: list[str]) -> None:
        """Add the names of data in zkv that the import would overwrite to the report, and show them to the user.

        If there is a name, this raises NotPossible unless the user has given `--replace`.
        """
        self.report.existing += names
        for name in names:
            self.display.say(f"exists in zkv{' and is replaced' if self.options.replaces else ''}: {name}")
        if names and not self.options.replaces:
            raise NotPossible("the import would overwrite data in zkv", advice="add --replace to overwrite it")


class Move(Protocol):
    """The import from one source, as the steps that `run_move` calls.

    An implementation stores its progress, so the process can be killed at any time and the import continued later.
    """

    def check(self) -> None:
        """Examine the source and zkv before the import, without changing data.

        It passes unsupported data to `Run.add_unsupported`, and data that would be overwritten to `Run.add_existing`.
        Both raise NotPossible unless the options allow it.
        """

    def begin(self) -> None:
        """Prepare zkv for the first `advance`, as a new import or as the continuation of the stored one."""

    def set_goal(self) -> None:
        """Record the source's current position as the goal that `advance` must reach."""

    def advance(self) -> bool:
        """Do a short piece of work. Returns whether all is copied, and all changes up to the goal are applied."""

    def settle(self) -> bool:
        """Try again what zkv has refused, and set `refused` of the report. Returns whether nothing is left to do."""

    def finish(self) -> None:
        """Store that the import is complete."""

    def verify(self) -> None:
        """Compare both sides, and report the differences."""


def run_move(move: Move, run: Run) -> None:
    """Run the steps of an import that the options ask for: check, copy, follow the changes, and verify.

    A dry run only checks, and `--verify` without `--follow` only compares. With both options, the comparison comes
    last, and only if the import has become complete. `run.report` has the result, also after a ZkvError.
    """
    if not run.options.only_verifies:
        move.check()
        if run.options.is_dry_run:
            return
        try:
            _import(move, run)
        except ZkvError as error:
            raise error.with_effect("unknown") from error
    if run.options.only_verifies or (run.options.verifies and run.report.is_complete):
        run.report.stage, run.report.compared = "verifying", 0
        move.verify()


def _import(move: Move, run: Run) -> None:
    move.begin()
    if _catch_up(move, run, run.is_stopped):
        if run.options.follows:
            _follow(move, run)
        _finish(move, run)


def _catch_up(move: Move, run: Run, is_stopped: Callable[[], bool]) -> bool:
    """Advance the import until zkv has the state that the source had at this call, and update the report's lag.

    Returns False if `is_stopped` has ended it before that.
    """
    began_s = run.clock()
    move.set_goal()
    while not is_stopped():
        is_reached = move.advance()
        if is_reached or run.report.lag_s is not None:
            run.report.lag_s = run.clock() - began_s
        run.display.progress()
        if is_reached:
            return True
    return False


def _follow(move: Move, run: Run) -> None:
    settle_s, has_caught_up = 0.0, False
    while _catch_up(move, run, run.is_stopped):
        if (began_s := run.clock()) >= settle_s:
            is_settled = move.settle()
            settle_s = run.clock() + max(_SETTLE_S, _SETTLE_FACTOR * (run.clock() - began_s))
            if is_settled and not has_caught_up and (run.report.lag_s or 0) + run.clock() - began_s < _CAUGHT_UP_S:
                has_caught_up = True
                run.display.say("caught up. To switch: stop all writes to the source, then press Ctrl-C here")
    run.display.say("applying the last changes; press Ctrl-C again to stop immediately")


def _finish(move: Move, run: Run) -> None:
    is_settled = False
    for _ in range(_LAST_ROUNDS):
        _catch_up(move, run, lambda: False)
        if is_settled := move.settle():
            move.finish()
            break
    run.report.is_complete = is_settled
