"""Replies to commands that failed: which error code and labels drivers get for each error of zkv."""

from enum import Enum
from typing import Any, Final

from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.layout.retryable_writes import StoredRefusal
from zkv.errors import (
    AccessDeniedError,
    Conflict,
    InvalidRequest,
    NoSuchTable,
    NoSuchTenant,
    NotServing,
    OutOfDiskSpace,
    Overloaded,
    QuotaExceeded,
    Timeout,
    TooLarge,
    Unavailable,
    ZkvError,
)
from zkv.gateway.mongo.owners_and_user_shares import Killed

_CODES: Final[dict[type[ZkvError], Code]] = {
    AccessDeniedError: Code.Unauthorized,
    Killed: Code.Interrupted,
    Unavailable: Code.HostUnreachable,
    Timeout: Code.HostUnreachable,
    OutOfDiskSpace: Code.OutOfDiskSpace,
    StoredRefusal: Code.OutOfDiskSpace,
    Overloaded: Code.IngressRequestRateLimitExceeded,
    QuotaExceeded: Code.OutOfDiskSpace,
    NoSuchTable: Code.NamespaceNotFound,
    NoSuchTenant: Code.NoSuchTenant,  # drivers would take NamespaceNotFound for an empty list
    NotServing: Code.IllegalOperation,  # after NotWritablePrimary, drivers repeat a transaction for two minutes
    Conflict: Code.WriteConflict,
    TooLarge: Code.BSONObjectTooLarge,
    InvalidRequest: Code.BadValue,
}
_REFUSED_NOW: Final = Unavailable | Timeout | Overloaded | NotServing

# After these codes, a driver repeats a retryable write. They report a network error, an election or a shutdown.
_RETRYABLE: Final = frozenset({6, 7, 89, 91, 189, 262, 9001, 10107, 11600, 11602, 13435, 13436})

# After these codes, a driver resumes a change stream. The further ones are read errors that another member can avoid.
_RESUMABLE: Final = _RETRYABLE | {63, 133, 150, 234, 13388}

# After these, a driver may repeat the whole transaction: other transactions interfered.
_TRANSIENT: Final = frozenset({24, 112, 246, 251, 267})


class Repetition(Enum):
    """What a driver may send again after a temporary error."""

    NONE = "nothing, or a read"
    STREAM = "the change stream, from its last event on"
    WRITE = "the write: it takes effect once"
    COMMIT = "the commit: it takes effect once"
    TRANSACTION = "the whole transaction"


def error_reply(
    error: ZkvError, repetition: Repetition = Repetition.NONE, *, has_time_limit: bool = False
) -> dict[str, Any]:
    """Return the reply to a command that raised `error`.

    `has_time_limit` says that the client's own `maxTimeMS` has expired. A timeout is then MaxTimeMSExpired.
    """
    if not isinstance(error, DocumentError):
        error = _refusal_for(error, repetition, has_time_limit=has_time_limit)
    reply: dict[str, Any] = {"ok": 0.0, "errmsg": error.what, "code": error.code, "codeName": error.code_name}
    labels = _labels(error.code, repetition)
    return reply | dict(error.details) | ({"errorLabels": labels} if labels else {})


def _refusal_for(error: ZkvError, repetition: Repetition, *, has_time_limit: bool) -> DocumentError:
    code = next((code for kind, code in _CODES.items() if isinstance(error, kind)), Code.InternalError)
    if isinstance(error, Timeout) and has_time_limit:
        code = Code.MaxTimeMSExpired
    elif code == Code.IngressRequestRateLimitExceeded and error.effect != "none" and repetition == Repetition.NONE:
        code = Code.HostUnreachable  # the code of an overload tells drivers to send the command again
    elif code == Code.OutOfDiskSpace and error.effect != "none" and repetition == Repetition.COMMIT:
        code = Code.HostUnreachable  # drivers take a lasting error of a commit for an abort
    if _leaves_outcome_open(error, repetition):
        error = ZkvError(error.what, effect="unknown", advice=error.advice)  # an earlier attempt may have committed
    if isinstance(error, NoSuchTable):  # a command creates the table if it needs one
        error = ZkvError("the table of all collections was dropped during the command", effect=error.effect)
    return DocumentError(str(error), code, effect=error.effect)


def _leaves_outcome_open(error: ZkvError, repetition: Repetition) -> bool:
    """Whether the error describes only this attempt of a command that a driver may have sent before."""
    if isinstance(error, OutOfDiskSpace | QuotaExceeded):  # only one attempt of a commit has the transaction's writes
        return repetition == Repetition.WRITE
    return isinstance(error, _REFUSED_NOW) and repetition in (Repetition.WRITE, Repetition.COMMIT)


def _labels(code: int, repetition: Repetition) -> list[str]:
    if code == Code.IngressRequestRateLimitExceeded:
        return ["SystemOverloadedError", "RetryableError"]
    is_in_transaction = repetition in (Repetition.COMMIT, Repetition.TRANSACTION)
    if is_in_transaction and code in _TRANSIENT:
        return ["TransientTransactionError"]
    if repetition == Repetition.STREAM:
        return ["ResumableChangeStreamError"] if code in _RESUMABLE else []
    if repetition == Repetition.NONE or code not in _RETRYABLE:
        return []
    return ["TransientTransactionError" if repetition == Repetition.TRANSACTION else "RetryableWriteError"]
