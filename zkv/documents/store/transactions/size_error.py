"""Gives MongoDB's error to a transaction that `core.client.transactions.size_limit` refuses.

`overlay` checks each write with it, and `conflict_checks` the reads. A document that needs several rows is refused by
`writing.commits`.
"""

from zkv.core.client.transactions.size_limit import require_transaction_size
from zkv.documents.errors import Code, DocumentTooLarge
from zkv.errors import TooLarge


def require_size(count: int, size: int) -> None:
    """Raise TransactionTooLarge if no commit can have so many operations or bytes."""
    try:
        require_transaction_size(count, size)
    except TooLarge as error:
        raise DocumentTooLarge(error.what, Code.TransactionTooLarge) from None
