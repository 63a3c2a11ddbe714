"""A gateway notices the time that has passed while its machine was suspended."""

import runpy
import time
from pathlib import Path

import pytest

from zkv.net import machine


@pytest.mark.skipif(not hasattr(time, "CLOCK_BOOTTIME"), reason="no clock counts suspended time")
def test_monotonic_clock_includes_suspended_time(monkeypatch: pytest.MonkeyPatch) -> None:
    suspended_s = 0.0
    monkeypatch.setattr(time, "monotonic", lambda: 5.0)
    monkeypatch.setattr(time, "clock_gettime", lambda clock: 5.0 + suspended_s * (clock == time.CLOCK_BOOTTIME))
    monotonic_s = runpy.run_path(str(Path(machine.__file__).with_name("machine.py")))["monotonic_s"]
    before_s, suspended_s = monotonic_s(), 1_800.0
    assert monotonic_s() - before_s == suspended_s
