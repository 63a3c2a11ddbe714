"""Tunes the memory allocator, the garbage collector and the open files limit of a process.

glibc maps each block above a threshold separately, and returns it to the system when it is freed. By default that
threshold rises with use, so large blocks end up between Python's objects and fragment the heap. A fixed one prevents
that. But each page of a mapped block costs a page fault. A node copies bulk writes through several buffers of the size
of a frame, so its threshold lies above them.
"""

import ctypes
import gc
import resource
from typing import Final

MMAP_THRESHOLD_BYTES: Final = 512 * 1024  # of a gateway: below large replies
SERVER_MMAP_THRESHOLD_BYTES: Final = 4 * 1024 * 1024 + MMAP_THRESHOLD_BYTES  # above the largest batch
_TRIM_FACTOR: Final = 8  # this multiple of the threshold may stay free at the end of the heap
GC_THRESHOLD_OBJECTS: Final = 10_000  # Python's 700 is too low: a turn with hundreds of active shards creates more
_M_TRIM_THRESHOLD: Final = -1  # of malloc.h
_M_MMAP_THRESHOLD: Final = -3
_MACOS_OPEN_FILES_MAX: Final = 10_240  # macOS reports no limit, but grants no more than this


def tune_gc() -> None:
    """Exclude all present objects from garbage collection, and collect less often.

    Reference counting frees almost all objects of a turn. With 300 shards, collections took 7 us per put.
    """
    gc.collect()
    gc.freeze()
    gc.set_threshold(GC_THRESHOLD_OBJECTS)


def tune_malloc(threshold_bytes: int = MMAP_THRESHOLD_BYTES) -> bool:
    """Make the C library map each large block separately. Returns whether it supports that; only glibc does."""
    mallopt = getattr(ctypes.CDLL(None), "mallopt", None)
    if mallopt is None:
        return False
    return bool(
        mallopt(_M_MMAP_THRESHOLD, threshold_bytes) and mallopt(_M_TRIM_THRESHOLD, _TRIM_FACTOR * threshold_bytes)
    )


def raise_open_files_limit() -> int:
    """Raise the limit of open files to the maximum for this user. Returns the new limit."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    for wanted in (hard, _MACOS_OPEN_FILES_MAX):
        try:
            resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
        except OSError, ValueError:
            continue
        return wanted
    return soft
