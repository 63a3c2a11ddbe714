"""Lets one host at a time restart a process, also if `zkv install` runs on all hosts at once.

Two hosts that read the cluster's health at the same moment would each count on the other. So a host holds a lock from
before that read until its process is back.
"""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from typing import Final

from zkv.client.client import Client
from zkv.core.client.retry_policy import is_temporary
from zkv.errors import ZkvError

LOCK: Final = "zkv/install"
_TTL_S: Final = 60  # longer than a failover; after a killed installation, the other hosts wait as long
_WAIT_S: Final = 1


@contextmanager
def restart_turn(client: Client, *, is_ready: bool) -> Iterator[str]:
    """Hold the lock during the block, and yield "". Without the lock, yield the reason to wait for it.

    A restart can be the remedy if the cluster refuses the lock, as when it is full, or if it is silent and the process
    is not ready. Then there is no reason to wait, and the health alone decides.
    """
    held, reason = ExitStack(), ""
    try:
        held.enter_context(client.lock(LOCK, ttl_s=_TTL_S, wait_s=_WAIT_S))
    except ZkvError as error:
        if is_temporary(error) and (is_ready or _is_taken(client)):
            reason = f"another host may be restarting a process: {error.what}"
    try:
        yield reason
    finally:
        with suppress(ZkvError):  # the lock then expires
            held.close()


def _is_taken(client: Client) -> bool:
    with suppress(ZkvError):
        return client.get(LOCK) is not None
    return False
