"""The recorded seconds of the tests, and the budgets that they must keep.

`durations.json` has these entries for each file:

| entry | the seconds of |
|---|---|
| `quick` | its tests of the quick suite |
| the name of a test | a slow witness, or a plain test that takes too long for the quick suite |
| `variants` | its other tests, which the gate runs in turns |
| `release` | its tests that only the full suite runs |

A run of three workers on two fast cores takes about a quarter of their sum, and one on slow cores half of it. A
recording is scaled to the earlier record, so the seconds keep this meaning on any machine.

The scale is the median ratio to that record, which needs 30 recorded entries. A smaller recording is stored as it is.
"""

import json
import statistics
from collections.abc import Iterable, Mapping
from pathlib import Path

QUICK, VARIANTS, RELEASE = "quick", "variants", "release"

QUICK_BUDGET_S = 310  # with the installation and the collection, three minutes
GATE_BUDGET_S = 4_000  # of plain tests, witnesses and turns; with the other steps of `.ci/run`, twenty minutes
LONG_S = 0.2  # a plain test leaves the quick suite if its cases together take so long
UNRECORDED_FILE_S = 1
UNRECORDED_SLOW_S = 20  # for a slow witness, and for the variants of a file

type Record = dict[str, dict[str, float]]

_COMPARED_MIN = 30
_PATH = "tests/suites/durations.json"


def load(root: Path) -> Record:
    path = root / _PATH
    return json.loads(path.read_text()) if path.exists() else {}


def save(root: Path, record: Record) -> None:
    """Write one line for each file that still exists."""
    rounded = {file: {name: round(s, 2) for name, s in sorted(record[file].items())} for file in sorted(record)}
    lines = [f"  {json.dumps(file)}: {json.dumps(own)}" for file, own in rounded.items() if (root / file).exists()]
    (root / _PATH).write_text("{\n" + ",\n".join(lines) + "\n}\n")


def scale_to(record: Record, measured: Mapping[str, Mapping[str, float]]) -> float:
    """Return the factor that converts measured seconds into recorded ones: the median for the entries that both have.

    Few entries cannot tell a slower machine from slower tests, so their factor is 1.
    """
    pairs = [(record.get(file, {}).get(name, 0), s) for file, own in measured.items() for name, s in own.items()]
    ratios = [recorded / seconds for recorded, seconds in pairs if recorded >= LONG_S and seconds]
    return statistics.median(ratios) if len(ratios) >= _COMPARED_MIN else 1


def seconds_of(record: Record, files: Iterable[str], without: Iterable[str] = ()) -> dict[str, float]:
    """Return the expected seconds of each file, without those of the named entries."""
    left_out = set(without)
    entries = {file: record.get(file, {QUICK: UNRECORDED_FILE_S}) for file in files}
    return {file: sum(s for name, s in own.items() if name not in left_out) for file, own in entries.items()}


def quick_seconds(record: Record, files: Iterable[str]) -> float:
    return sum(record[file].get(QUICK, 0) if file in record else UNRECORDED_FILE_S for file in files)


def gate_seconds(record: Record, files: Iterable[str], slow_witnesses: Mapping[str, set[str]]) -> float:
    """Return the seconds of the tests that run at each merge. `slow_witnesses` has their names for each file."""
    unrecorded = sum(len(names - record.get(file, {}).keys()) for file, names in slow_witnesses.items())
    return sum(seconds_of(record, files, without=(VARIANTS, RELEASE)).values()) + unrecorded * UNRECORDED_SLOW_S
