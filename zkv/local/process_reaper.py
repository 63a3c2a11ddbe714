"""Kills the processes of a cluster when the process that started them ends, even by kill -9.

The reaper is the leader of the process group that contains all processes of one cluster. Its stdin is a pipe, and only
the owner holds the other end. At end of file it kills the group, and deletes a temporary directory. It runs as a
script without imports from zkv, so it starts in 20 ms.
"""

import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

_END_S = 10.0


class ProcessReaper:
    """Starts a reaper for this process. Children that must not outlive it join the process group `group`.

    The reaper also deletes the directory `temporary`, if one is given.
    """

    def __init__(self, temporary: Path | None) -> None:
        from zkv.net.own_descriptors import kept_from_forks  # the script itself cannot import zkv

        command = [sys.executable, "-S", __file__, "" if temporary is None else str(temporary)]
        # In the owner's session, so that other processes can join the group. In its own group, so that Ctrl-C does not
        # reach them.
        self._process = subprocess.Popen(command, stdin=subprocess.PIPE, process_group=0)
        assert self._process.stdin is not None
        self._pipe = kept_from_forks(self._process.stdin)
        self.group = self._process.pid

    def dismiss(self) -> None:
        """Kill the remaining processes of the process group, and end the reaper. May be called twice."""
        self._pipe.close()
        self._process.wait(_END_S)


def keep_watch(temporary: str) -> None:
    """Wait for the end of stdin, then kill the whole process group, and delete `temporary` unless it is ""."""
    signal.signal(signal.SIGHUP, signal.SIG_IGN)  # sent to an orphaned group with stopped members
    while sys.stdin.buffer.read(4096):
        continue
    group = os.getpgrp()
    if os.fork():
        signal.pause()  # until the forked child, which leaves the group, kills it
    os.setpgid(0, 0)
    os.killpg(group, signal.SIGKILL)
    if temporary:
        shutil.rmtree(temporary, ignore_errors=True)


if __name__ == "__main__":
    keep_watch(sys.argv[1])
