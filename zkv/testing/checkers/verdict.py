"""The result of a checker: passed, violation or unknown, with the evidence as text."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from enum import Enum
from typing import Protocol

from zkv.testing.checkers.history import Call


class Status(Enum):
    """The outcome of a check. UNKNOWN means that its budget was exceeded or data is missing; that is not a pass."""

    PASSED = "passed"
    VIOLATION = "violation"
    UNKNOWN = "unknown"


class Finding(Protocol):
    """A key that did not pass. Its text is the evidence."""

    @property
    def key(self) -> str:
        """The key, as the history names it, that did not pass."""

    @property
    def status(self) -> Status:
        """VIOLATION if the key's history is wrong, or UNKNOWN if it could not be checked."""


@dataclass(frozen=True, slots=True)
class Evidence:
    """Why a key failed or could not be checked, and the calls that show it."""

    key: str
    status: Status
    what: str
    shown_by: tuple[Call, ...] = ()

    def __str__(self) -> str:
        calls = "".join(f"\n    {call}" for call in self.shown_by)
        return f"{self.status.value}: key {self.key!r}: {self.what}{calls}"


@dataclass(frozen=True, slots=True)
class Verdict:
    """The result of one checker for a whole history. `calls` and `keys` count what it checked."""

    checker: str
    status: Status
    calls: int
    keys: int
    findings: tuple[Finding, ...] = ()

    def __str__(self) -> str:
        head = f"{self.checker}: {self.status.value}: {self.calls} operations on {self.keys} keys"
        return "\n  ".join([head, *map(str, self.findings)])


def verdict(checker: str, by_key: dict[str, list[Call]], findings: Sequence[Finding]) -> Verdict:
    """Return a checker's verdict: the worst status of the findings, or PASSED if there are none.

    `by_key` has the calls that were checked, which the verdict only counts.
    """
    status = worst(found.status for found in findings)
    return Verdict(checker, status, sum(map(len, by_key.values())), len(by_key), tuple(findings))


def worst(statuses: Iterable[Status]) -> Status:
    """Return the worst status: VIOLATION is worse than UNKNOWN, and that is worse than PASSED."""
    found = set(statuses)
    return next((status for status in (Status.VIOLATION, Status.UNKNOWN) if status in found), Status.PASSED)
