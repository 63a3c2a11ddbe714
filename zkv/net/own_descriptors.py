"""Keeps descriptors that stand for this process from its forked children.

Other processes take the end of a pipe, or the release of a file lock, for the end of its owner. A forked child would
keep the descriptor open, and could also write to it in the owner's name.
"""

import os
import weakref
from contextlib import suppress
from typing import Final, Protocol, TypeVar


class _File(Protocol):
    def fileno(self) -> int: ...


F = TypeVar("F", bound=_File)
_FILES: Final["weakref.WeakSet[_File]"] = weakref.WeakSet()


def kept_from_forks(file: F) -> F:
    """Return the file or socket. In each child that is forked later, its descriptor is one of /dev/null."""
    os.set_inheritable(file.fileno(), False)
    _FILES.add(file)
    return file


def _after_fork() -> None:
    """Replace the descriptors. If they were closed, their objects would later close other files with these numbers."""
    for file in _FILES:
        with suppress(ValueError, OSError):  # it is closed
            descriptor = file.fileno()
            with open(os.devnull, "r+b", buffering=0) as nothing:
                os.dup2(nothing.fileno(), descriptor, inheritable=False)
    _FILES.clear()


os.register_at_fork(after_in_child=_after_fork)
