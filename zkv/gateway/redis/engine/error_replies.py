"""Decides which reply a client gets for an error of the cluster: LOADING, UNKNOWN, OOM or READONLY."""

from zkv.errors import NotServing, OutOfDiskSpace, QuotaExceeded, StorageError, Timeout, Unavailable, ZkvError
from zkv.gateway.redis.protocol.replies import RedisError


def error_reply(error: ZkvError) -> RedisError:
    """Return the error reply for an error of the cluster.

    LOADING says that the command has had no effect, so clients may repeat it. UNKNOWN says that a write may have been
    done. OOM says that a quota or a disk is full.
    """
    if error.effect != "none":
        return RedisError(f"UNKNOWN zkv: {error.what}; the write may have been done")
    if isinstance(error, NotServing):
        return RedisError(f"READONLY zkv: {error.what}")
    if isinstance(error, QuotaExceeded):
        return RedisError("OOM command not allowed when used memory > 'maxmemory'.")
    if is_full_disk(error):
        return RedisError(f"OOM command not allowed: {error.what}; {error.advice}")
    return RedisError(f"LOADING zkv: {error.what}")


def is_outage(error: ZkvError) -> bool:
    """Whether the error is Unavailable or Timeout, so that the cluster did not reply."""
    return isinstance(error, Unavailable | Timeout)


def is_full_disk(error: object) -> bool:
    """Whether the error counts as a full disk: OutOfDiskSpace, or any StorageError."""
    return isinstance(error, OutOfDiskSpace | StorageError)


def lacks_room(error: ZkvError) -> bool:
    """Whether a full table or disk has refused a write, which has had no effect."""
    return error.effect == "none" and (isinstance(error, QuotaExceeded) or is_full_disk(error))
