"""The watchdog kills a process that is stuck, and no other."""

import signal
import subprocess
import sys

import pytest

PROGRAM = """
import re, time
from zkv.server.probes import Probes
from zkv.server.watchdog import start_watchdog

probes, limit_s = Probes(), 2
start_watchdog(limit_s, probes.ask)
time.sleep(limit_s * 2)  # a recovery
probes.begin()
for _ in range(4):
    time.sleep(limit_s / 2)  # a slow turn
    probes.answer("a replica has not caught up")
print("alive", flush=True)
re.match("(a*)*b", "a" * 99)  # no other thread can run
"""


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="the watchdog needs Linux")
def test_recovery_and_slow_turns_survive_but_an_endless_turn_does_not() -> None:
    done = subprocess.run([sys.executable, "-c", PROGRAM], capture_output=True, text=True, timeout=50, check=False)
    assert (done.stdout, done.returncode) == ("alive\n", -signal.SIGKILL)
    assert " in match" in done.stderr
