"""A private network and private mounts for this process and its children. They are removed when the last process ends.

Linux only. Requires root, or a system that permits user namespaces.
"""

import ctypes
import os
import shutil
import subprocess
import sys
from pathlib import Path

_NEW_MOUNTS, _NEW_USER, _NEW_NETWORK = 0x0002_0000, 0x1000_0000, 0x4000_0000
_NEEDED = ("ip", "tc", "nsenter", "unshare", "mount")


def enter() -> str:
    """Move this process to new, empty network and mount namespaces. Returns "", or the reason why that is impossible.

    Must be called before this process has a thread or a socket.
    """
    if sys.platform != "linux":
        return f"{sys.platform} has no network namespaces"
    missing = [name for name in _NEEDED if shutil.which(name) is None]
    if missing:
        return f"there is no {', '.join(missing)} on the PATH"
    user, group = os.getuid(), os.getgid()
    flags = _NEW_MOUNTS | _NEW_NETWORK | (0 if user == 0 else _NEW_USER)
    library = ctypes.CDLL(None, use_errno=True)
    if library.unshare(flags) != 0:
        return f"the system does not permit this user to create namespaces: {os.strerror(ctypes.get_errno())}"
    if user != 0:
        Path("/proc/self/setgroups").write_text("deny")
        Path("/proc/self/uid_map").write_text(f"0 {user} 1")
        Path("/proc/self/gid_map").write_text(f"0 {group} 1")
    run("mount", "--make-rprivate", "/")
    run("ip", "link", "set", "lo", "up")
    return ""


def run(*command: str, stdin: str = "") -> None:
    """Run a system command. Raises CalledProcessError with its stderr output."""
    completed = subprocess.run(command, input=stdin, capture_output=True, text=True, check=False)
    if completed.returncode:
        error = subprocess.CalledProcessError(completed.returncode, command)
        error.add_note(completed.stderr.strip())
        raise error


def succeeds(*command: str) -> bool:
    """Whether a system command succeeds."""
    return subprocess.run(command, capture_output=True, check=False).returncode == 0
