"""What `app.migrate()` has found."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from itertools import islice
from typing import Final, TypeAlias

from zkv.errors import NotPossible

Progress: TypeAlias = Callable[[str, int, int], object]
TENANTS: Final = "$tenants"  # `Progress` gets it in place of a collection, which cannot have this name
_EXAMPLES_MAX: Final = 5


@dataclass
class MigrationFinding:
    """One difference between the code and the cluster.

    - `kind`: "migration", "form", "index" or "schedule"; for a problem "failed", "invalid", "duplicates" or "jobs".
      "weakened" is a problem or a warning about a unique rule or a search. "task" is a task that cannot be used.
      "misread" is a problem about stored values that a validator changes at a read, so that filters miss them.
      "placement" is a step or a problem about whether a collection is `per_tenant`.
      "calls" is a warning about documents that refuse some writes or a rebuild, or that reads miss.
    - `subject`: the collection or task. `what`: the step or the problem.
    - `count` of the documents or jobs, and up to five of their ids as `examples`. `detail` is about the first.
    - `tenants`: the names of all tenants with this finding. `examples` and `detail` are from the first of them.
    """

    kind: str
    subject: str
    what: str
    count: int = 0
    examples: list[str] = field(default_factory=list)
    detail: str = ""
    tenants: list[str] = field(default_factory=list, repr=False)

    def __str__(self) -> str:
        unit = ("job" if self.kind == "jobs" else "document") + ("" if self.count == 1 else "s")
        counted = f" ({self.count:,} {unit}, such as {', '.join(self.examples)})" if self.count else ""
        return f"{self.subject}: {self.what}{counted}{self._place()}" + (f": {self.detail}" if self.detail else "")

    def _place(self) -> str:
        names = ", ".join(map(repr, self.tenants[:_EXAMPLES_MAX]))
        if len(self.tenants) > _EXAMPLES_MAX:
            return f" in {len(self.tenants):,} tenants, such as {names}"
        return f" in the tenant{'s' if self.tenants[1:] else ''} {names}" if names else ""


@dataclass
class MigrationReport:
    """The result of `App.migrate`.

    - `steps`: what was done, or with `is_check` what is pending.
    - `problems`: what needs a change of the code or the data.
    - `undeclared`: the indexes and schedules that `prune` would drop.
    - `kept`: the fields whose stored values stay although a validator converts them from another type at a read.
    - `warnings`: the unique rules and the searches that the steps turn off, and what a check has found about calls.
    - `tenants`: the number of tenants that the run has covered.
    """

    is_check: bool
    steps: list[MigrationFinding] = field(default_factory=list)
    problems: list[MigrationFinding] = field(default_factory=list)
    undeclared: list[MigrationFinding] = field(default_factory=list)
    kept: list[MigrationFinding] = field(default_factory=list)
    warnings: list[MigrationFinding] = field(default_factory=list)
    tenants: int = field(default=0, repr=False)

    @property
    def passed(self) -> bool:
        """Whether no step is pending and no problem is left."""
        return not self.problems and not (self.is_check and self.steps)


def count_in(findings: list[MigrationFinding], new: MigrationFinding, ids: Iterable[str], count: int = 1) -> None:
    """Count documents or jobs in the finding that is like `new`, which is added if there is none."""
    found = _like(findings, new)
    found.count += count
    found.examples += islice(ids, _EXAMPLES_MAX - len(found.examples))


def add_all(report: MigrationReport, other: MigrationReport) -> None:
    """Add the findings of another collection."""
    for findings, new_ones in zip(_lists(report), _lists(other), strict=True):
        findings += new_ones


def add_tenant(report: MigrationReport, name: str, own: MigrationReport) -> None:
    """Add the findings of one tenant to the equal ones of the others."""
    for findings, new_ones in zip(_lists(report), _lists(own), strict=True):
        for new in new_ones:
            new.tenants = [name]
            if (found := _like(findings, new)) is not new:
                found.count += new.count
                found.tenants += [] if found.tenants[-1] == name else [name]


def _lists(report: MigrationReport) -> list[list[MigrationFinding]]:
    return [report.steps, report.problems, report.undeclared, report.kept, report.warnings]


def _like(findings: list[MigrationFinding], new: MigrationFinding) -> MigrationFinding:
    wanted = (new.kind, new.subject, new.what, not new.tenants)
    for found in reversed(findings):
        if (found.kind, found.subject, found.what, not found.tenants) == wanted:
            return found
    findings.append(new)
    return new


def require_complete(report: MigrationReport) -> MigrationReport:
    """Return the report. Raises NotPossible if a run that was no check has left problems."""
    if report.problems and not report.is_check:
        what = "the migration has done all steps but these: " + "; ".join(map(str, report.problems))
        raise NotPossible(what, advice="correct the code or the documents, and migrate again", effect="unknown")
    return report
