"""Lets a transaction insert without a read: it assumes that the keys are new and the cached indexes are current.

The assumed rows are conditions of the commit and of any validation, like rows that were read. They are also read with
the next read of documents, and count as reads from then on (rule 88). A wrong assumption is a conflict. So only an
attempt that can be repeated may assume, and its repetition reads.
"""

from collections.abc import Mapping, Sequence
from typing import Any

from zkv.core.client.request import Request
from zkv.core.shard.atomic_batch import AtomicOperation, CheckRange, CheckVersion
from zkv.core.shard.commands import PutIf
from zkv.core.shard.key_layout import Row
from zkv.documents.meter import each
from zkv.documents.store.layout.keys import DOCUMENT, INDEXES, UNIQUE_ENTRY, is_in_bucket, kind_of


class Assuming(Request[Any]):
    """Wraps a request whose rows the transaction may assume: those of `rows` as they are there, the others as absent.

    The operation must show nothing of the answer to its caller.
    """

    __slots__ = ("request", "rows")

    def __init__(self, request: Request[Any], rows: Mapping[bytes, Row | None]) -> None:
        super().__init__()
        self.request = request
        self.rows = rows


def assumed_rows(operations: Sequence[AtomicOperation], unknown: set[bytes]) -> dict[bytes, Row | None]:
    """Return the `unknown` rows as the batch expects them, or none unless all are new keys or index rows.

    An index row has only its version.
    """
    rows: dict[bytes, Row | None] = {}
    for one in each(operations):
        if isinstance(one, CheckRange) or one.key not in unknown:
            continue
        if is_new_key(one):
            rows[one.key] = None
        elif type(one) is CheckVersion and one.version > 0 and is_in_bucket(one.key) and kind_of(one.key) == INDEXES:
            rows[one.key] = Row(one.version, b"")
        else:
            return {}
    return rows


def is_new_key(one: AtomicOperation) -> bool:
    """Whether the operation requires that a document or an entry of a unique index does not exist yet."""
    return (
        (type(one) is PutIf or type(one) is CheckVersion)
        and not one.version
        and is_in_bucket(one.key)
        and kind_of(one.key) in (DOCUMENT, UNIQUE_ENTRY)
    )
