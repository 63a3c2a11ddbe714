"""What `app.migrate()` has found."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from itertools import islice
from typing import Final, TypeAlias

from zkv.errors import NotPossible

Progress: TypeAlias = Callable[[str, int, int], object]
_EXAMPLES_MAX: Final = 5


@dataclass
class MigrationFinding:
    """One difference between the code and the cluster.

    - `kind`: "migration", "form", "index" or "schedule"; for a problem "failed", "invalid", "duplicates" or "jobs".
      "weakened" is a problem or a warning about a unique rule or a search. "task" is a task that cannot be used.
    - `subject`: the collection or task. `what`: the step or the problem.
    - `count` of the documents or jobs, and up to five of their ids as `examples`. `detail` is about the first.
    """

    kind: str
    subject: str
    what: str
    count: int = 0
    examples: list[str] = field(default_factory=list)
    detail: str = ""

    def __str__(self) -> str:
        unit = ("job" if self.kind == "jobs" else "document") + ("" if self.count == 1 else "s")
        counted = f" ({self.count:,} {unit}, such as {', '.join(self.examples)})" if self.count else ""
        return f"{self.subject}: {self.what}{counted}" + (f": {self.detail}" if self.detail else "")


@dataclass
class MigrationReport:
    """The result of `App.migrate`.

    - `steps`: what was done, or with `is_check` what is pending.
    - `problems`: what needs a change of the code or the data.
    - `undeclared`: the indexes and schedules that `prune` would drop.
    - `kept`: the fields whose stored values stay although a validator changes them at a read.
    - `warnings`: the unique rules and the searches that the steps turn off.
    """

    is_check: bool
    steps: list[MigrationFinding] = field(default_factory=list)
    problems: list[MigrationFinding] = field(default_factory=list)
    undeclared: list[MigrationFinding] = field(default_factory=list)
    kept: list[MigrationFinding] = field(default_factory=list)
    warnings: list[MigrationFinding] = field(default_factory=list)

    @property
    def passed(self) -> bool:
        """Whether no step is pending and no problem is left."""
        return not self.problems and not (self.is_check and self.steps)


def count_in(findings: list[MigrationFinding], new: MigrationFinding, ids: Iterable[str], count: int = 1) -> None:
    """Count documents or jobs in the finding that is like `new`, which is added if there is none."""
    for found in reversed(findings):
        if (found.kind, found.subject, found.what) == (new.kind, new.subject, new.what):
            break
    else:
        findings.append(found := new)
    found.count += count
    found.examples += islice(ids, _EXAMPLES_MAX - len(found.examples))


def require_complete(report: MigrationReport) -> MigrationReport:
    """Return the report. Raises NotPossible if a run that was no check has left problems."""
    if report.problems and not report.is_check:
        what = "the migration has done all steps but these: " + "; ".join(map(str, report.problems))
        raise NotPossible(what, advice="correct the code or the documents, and migrate again", effect="unknown")
    return report
