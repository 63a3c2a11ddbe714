"""Says for each kind of row whether a transaction reserves it (rule 74).

Unrelated transactions write the same counts, descriptions, wakeups and expiry records. They do so without a read, so
these rows cause no conflict. A reservation of one would refuse the commits of all the others.
"""

import re
from typing import Final

from zkv.core.formats import apps, tenants, upkeep
from zkv.core.formats.collection_ids import ID_PATTERN
from zkv.core.formats.queues import is_task_bookkeeping

_IN_BUCKET: Final = re.compile(ID_PATTERN + rb"!?[0-9a-f]?/(.)", re.DOTALL)
_TENANT_OR_EXPIRY: Final = re.compile(b"%b[%b%b]" % (tenants.CATALOGUE_PATTERN, tenants.TENANT_ROW, upkeep.EXPIRY))
_USERS_DATA: Final = b"diu"  # documents and index entries
_INDEX_ROW: Final = b"c"


def is_reserved(table: str, key: bytes, *, is_read: bool) -> bool:
    """Whether to reserve a row that a transaction writes, or that it has read if `is_read`.

    Users' data is reserved. One of zkv's own rows is reserved only if a result rests on it, as on the count that
    `count_documents({})` returns. Index rows and tenant rows are never reserved, because all transactions read them.
    """
    if table != apps.TABLE:
        return True
    if found := _IN_BUCKET.match(key):
        return found[1] in _USERS_DATA or (is_read and found[1] != _INDEX_ROW)
    if _TENANT_OR_EXPIRY.match(key):
        return False
    return is_read or not is_task_bookkeeping(key)
