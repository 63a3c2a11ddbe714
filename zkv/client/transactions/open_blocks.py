"""Records which threads and tasks are inside the `with` block of a transaction.

`with job:` must not begin inside such a block, for two reasons. It swallows exceptions, so the transaction would commit
the writes of a failed attempt. It also acknowledges the job before the commit, which can still fail.
"""

from collections.abc import Hashable
from typing import Final

from zkv.client import guards
from zkv.errors import InvalidRequest

# By transaction: the identifier of its thread, or its task, and its process.
OPEN_BLOCKS: Final[dict[object, tuple[Hashable, guards.Process]]] = {}


def require_no_transaction(caller: Hashable) -> None:
    """Raise InvalidRequest if the thread or task is inside the block of a transaction."""
    if (caller, guards.current_process()) in list(OPEN_BLOCKS.values()):
        what = "`with job:` cannot begin inside a transaction, which would commit the writes of a failed attempt"
        raise InvalidRequest(what, advice="begin the transaction inside `with job:`")
