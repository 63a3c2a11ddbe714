"""Starts a node again in the same process after it has found damaged rows (rule 77).

The error can interrupt a turn anywhere, so the memory is given up as in a crash. The process keeps its id, and needs no
supervisor.
"""

import logging
import os
import sys
from typing import Final, NoReturn

from zkv.server.logs import end_logging
from zkv.storage.errors import REJOIN_ADVICE, CorruptionError, DamagedRows

STABLE_MS: Final = 60_000  # a start was of use if the node has served this long, or has repaired a replica
_RESTARTS_MAX: Final = 3
_RESTARTS_VARIABLE: Final = "_ZKV_DAMAGE_RESTARTS"

log = logging.getLogger("zkv")


def restart(error: DamagedRows, *, was_of_use: bool) -> NoReturn:
    """Replace this process by a new start of its command. Raises CorruptionError if the last starts were of no use."""
    restarts = 0 if was_of_use else int(os.environ.get(_RESTARTS_VARIABLE, "0"))
    if restarts >= _RESTARTS_MAX:
        what = f"the rows are damaged again after {restarts} repairs in a row: {error.what}"
        raise CorruptionError(what, advice=f"check the disk and the memory, and restart; or, {REJOIN_ADVICE}")
    log.error("%s; the node starts again and repairs its rows", error.what)
    end_logging()
    os.execve(
        sys.executable, [sys.executable, *sys.orig_argv[1:]], {**os.environ, _RESTARTS_VARIABLE: str(restarts + 1)}
    )
