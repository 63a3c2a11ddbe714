"""Which files can have tests of a suite or of one of its parts, and which tests may be skipped.

The text of a file decides, because an import takes much longer.
"""

import re
import shutil
import sys
from collections.abc import Collection, Mapping
from pathlib import Path

ROOT = Path(__file__).parents[2]

WITNESS_MARKS = ("rule", "promise", "stored_format")
_SLOW_MARKS = frozenset({"slow", "timing", "release"})
_MARKS_OF_FILE = re.compile(r"^pytestmark = .*(?:\n[ \])].*)*", re.MULTILINE)
_MARK = re.compile(r"\bmark\.(\w+)")
_PROGRAM = re.compile(r"`([\w-]+)`")
# No installation helps against these reasons of a skip.
_UNAVOIDABLE_SKIP = re.compile(
    r"\bLinux\b|/proc\b|\broot\b|IPv6|namespaces|small disk|this C library|this system|other systems|no clock counts"
    r"|git history|interpreted build|public test data"
)


def is_plain(marks: Collection[str]) -> bool:
    """Whether a test with these marks runs at each merge even if it is no witness."""
    return _SLOW_MARKS.isdisjoint(marks) and ("cluster" not in marks or "smoke" in marks)


def all_files(root: Path = ROOT) -> list[str]:
    """Return the files of tests, relative to the root of the project."""
    return sorted(path.relative_to(root).as_posix() for path in (root / "tests").rglob("test_*.py"))


def can_have_plain_test(text: str) -> bool:
    return is_plain(_marks_of_file(text)) or "mark.smoke" in text


def has_witness(text: str) -> bool:
    return any(f"mark.{mark}(" in text for mark in WITNESS_MARKS)


def can_have_variant(text: str) -> bool:
    return "release" not in _marks_of_file(text) and any(f"mark.{one}" in text for one in ("slow", "timing", "cluster"))


def _marks_of_file(text: str) -> list[str]:
    return _MARK.findall(" ".join(_MARKS_OF_FILE.findall(text)))


def divided(seconds_of_files: Mapping[str, float], count: int) -> list[list[str]]:
    """Divide the files into parts of about equal duration: each file, longest first, joins the shortest part."""
    parts: list[list[str]] = [[] for _ in range(count)]
    totals_s = [0.0] * count
    for file in sorted(seconds_of_files, key=lambda file: (-seconds_of_files[file], file)):
        shortest = totals_s.index(min(totals_s))
        parts[shortest].append(file)
        totals_s[shortest] += seconds_of_files[file]
    return parts


def may_be_skipped(reason: str) -> bool:
    """Whether a required test may be skipped for this reason: not for a program or package that can be installed."""
    lacks_program = sys.platform == "linux" and not all(map(shutil.which, _PROGRAM.findall(reason)))
    return _UNAVOIDABLE_SKIP.search(reason) is not None and not lacks_program
