"""The recorded duration of each slow file of tests. It balances the parts of a suite, and never selects a test."""

import json
from collections.abc import Iterable, Mapping
from pathlib import Path

_RECORD = Path(__file__).with_name("durations.json")
RECORDED_FROM_S = 5
_UNRECORDED_S = 1


def seconds_of(files: Iterable[str]) -> dict[str, float]:
    """Return the expected duration of each file."""
    recorded = json.loads(_RECORD.read_text())
    return {file: recorded.get(file, _UNRECORDED_S) for file in files}


def record(measured_s: Mapping[str, float], files: Iterable[str]) -> None:
    """Replace the durations of the measured files, and keep those of the other `files`."""
    durations = seconds_of(files) | dict(measured_s)
    slow = {file: round(seconds) for file, seconds in durations.items() if seconds >= RECORDED_FROM_S}
    _RECORD.write_text(json.dumps(slow, indent=2, sort_keys=True) + "\n")
