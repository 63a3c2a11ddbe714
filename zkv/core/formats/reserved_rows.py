"""Says for each kind of row whether a transaction reserves it (rule 74).

Unrelated transactions write the same counts, descriptions and wakeups. They do so without a read, so these rows cause
no conflict. A reservation of one would refuse the commits of all the others.
"""

import re
from typing import Final

from zkv.core.formats import apps
from zkv.core.formats.queues import is_task_bookkeeping

_IN_BUCKET: Final = re.compile(rb"[0-9a-f]{16}!?[0-9a-f]?/(.)", re.DOTALL)
_USERS_DATA: Final = b"diu"  # documents and index entries
_INDEX_ROW: Final = b"c"


def is_reserved(table: str, key: bytes, *, is_read: bool) -> bool:
    """Whether to reserve a row that a transaction writes, or that it has read if `is_read`.

    Users' data is reserved. One of zkv's own rows is reserved only if a result rests on it, as on the count that
    `count_documents({})` returns. The index row of a bucket is never reserved, because all transactions read it.
    """
    if table != apps.TABLE:
        return True
    if found := _IN_BUCKET.match(key):
        return found[1] in _USERS_DATA or (is_read and found[1] != _INDEX_ROW)
    return is_read or not is_task_bookkeeping(key)
