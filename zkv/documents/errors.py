"""The errors of the document store. They have MongoDB's codes and messages, because drivers act on the code."""

from collections.abc import Mapping
from decimal import DecimalException
from enum import IntEnum
from types import MappingProxyType
from typing import Final

from zkv.errors import Conflict, Effect, TooLarge, ZkvError


class Code(IntEnum):
    """MongoDB's error codes that have a name. Codes without a name are written as numbers."""

    InternalError = 1
    BadValue = 2
    NoSuchKey = 4
    GraphContainsCycle = 5
    HostUnreachable = 6
    FailedToParse = 9
    UserNotFound = 11
    UnsupportedFormat = 12
    Unauthorized = 13
    TypeMismatch = 14
    Overflow = 15
    InvalidLength = 16
    ProtocolError = 17
    AuthenticationFailed = 18
    IllegalOperation = 20
    InvalidBSON = 22
    AlreadyInitialized = 23
    NamespaceNotFound = 26
    IndexNotFound = 27
    PathNotViable = 28
    RoleNotFound = 31
    CannotBackfillArray = 34
    ConflictingUpdateOperators = 40
    CursorNotFound = 43
    NoMatchingDocument = 47
    NamespaceExists = 48
    MaxTimeMSExpired = 50
    DollarPrefixedFieldName = 52
    InvalidIdField = 53
    NotSingleValueField = 54
    EmptyFieldName = 56
    DottedFieldName = 57
    CommandNotFound = 59
    ShardKeyNotFound = 61
    WriteConcernTimeout = 64
    ImmutableField = 66
    CannotCreateIndex = 67
    InvalidOptions = 72
    InvalidNamespace = 73
    UnknownReplWriteConcern = 79
    IndexOptionsConflict = 85
    IndexKeySpecsConflict = 86
    ShutdownInProgress = 91
    UnsatisfiableWriteConcern = 100
    NotExactValueField = 111
    WriteConflict = 112
    CommandNotSupported = 115
    DocumentValidationFailure = 121
    CommandFailed = 125
    CappedPositionLost = 136
    ExceededMemoryLimit = 146
    IncompatibleCollationVersion = 161
    ViewDepthLimitExceeded = 165
    CommandNotSupportedOnView = 166
    OptionNotSupportedOnView = 167
    InvalidPipelineOperator = 168
    CannotIndexParallelArrays = 171
    QueryPlanKilled = 175
    ClientMetadataAppNameTooLarge = 184
    InvalidIndexSpecificationOption = 197
    CannotBuildIndexKeys = 201
    IncompleteTransactionHistory = 217
    QueryFeatureNotAllowed = 224
    TransactionTooOld = 225
    NotImplemented = 238
    SnapshotTooOld = 239
    ConversionFailure = 241
    NoSuchTransaction = 251
    TransactionCommitted = 256
    TransactionTooLarge = 257
    InvalidResumeToken = 260
    OperationNotSupportedInTransaction = 263
    IndexBuildAborted = 276
    ChangeStreamFatalError = 280
    ChangeStreamHistoryLost = 286
    NoQueryExecutionPlans = 291
    QueryExceededMemoryLimitNoDiskUseAllowed = 292
    MechanismUnavailable = 334
    IngressRequestRateLimitExceeded = 462
    BSONObjectTooLarge = 10334
    DuplicateKey = 11000
    InterruptedAtShutdown = 11600
    Interrupted = 11601
    OutOfDiskSpace = 14031
    NoSuchTenant = 90001  # MongoDB has no such code


class DocumentError(ZkvError):
    """A request on documents was refused.

    `what` has MongoDB's words, `details` further fields of its reply, such as `keyPattern` and `keyValue`.
    """

    advice = "correct the request"
    _skips_only_refused = False  # the operation has run to its end, and has written all but the refused documents

    def __init__(
        self,
        what: str,
        code: int = Code.BadValue,
        *,
        details: Mapping[str, object] = MappingProxyType({}),
        effect: Effect = "none",
    ) -> None:
        super().__init__(what, effect=effect)
        self.code = int(code)
        self.details = details

    @property
    def code_name(self) -> str:
        """MongoDB's name of the code. Codes without a name are called `Location` and the number."""
        return Code(self.code).name if self.code in Code._value2member_map_ else f"Location{self.code}"


class UnsupportedArgument(DocumentError, TypeError):
    """A method of `client.documents` got an argument that it does not have, such as one that only pymongo has."""

    advice = "leave it out, or use pymongo with the MongoDB gateway"

    def __init__(self, what: str) -> None:
        super().__init__(what, Code.InvalidOptions)


class InvalidPageToken(DocumentError):
    """The token that `page` got as `after` is damaged, or belongs to another query."""

    advice = "pass the `next` of a page of the same query, or None for the first page"


class InvalidWatchToken(DocumentError):
    """The token that `watch` got as `after` is damaged, or belongs to another collection or tenant."""

    advice = "pass the `token` of a change or a watcher of the same collection, or None to begin now"


class DocumentTooLarge(DocumentError, TooLarge):
    """A document, write or transaction exceeds a limit. The code is BSONObjectTooLarge or TransactionTooLarge."""


class WriteConflict(DocumentError, Conflict):
    """Other writes have changed a document that a transaction or a write has read. The code is WriteConflict."""

    advice = "repeat it"

    def __init__(self, what: str) -> None:
        super().__init__(what, Code.WriteConflict)


class Changed(Conflict):
    """The conflict of a transaction whose read is outdated: another write changed the row or range at `key`."""

    def __init__(self, key: bytes) -> None:
        super().__init__("a row that the transaction has read was changed")
        self.key = key


LIMITS_OF_PYTHON: Final = (RecursionError, MemoryError, OverflowError, DecimalException, UnicodeEncodeError)
FAILURES: Final = (ZkvError, *LIMITS_OF_PYTHON)  # each step of a computation can end with one


def refusal_for(error: BaseException) -> DocumentError:
    """Return MongoDB's error for a request that has exceeded one of the `LIMITS_OF_PYTHON`."""
    if isinstance(error, RecursionError):
        return DocumentError("the request or a value that it computes is too deeply nested", Code.Overflow)
    if isinstance(error, UnicodeEncodeError):  # a Python string can have a lone surrogate
        return DocumentError(f"a string cannot be encoded as BSON: {error}", Code.InvalidBSON)
    if isinstance(error, ArithmeticError):
        return DocumentError("a number or a date is out of range", Code.Overflow)
    return DocumentError("the process has too little memory for the request", Code.ExceededMemoryLimit)


def after_writes(error: BaseException, has_written: bool) -> None:
    """If `has_written`, mark the effect of the error as unknown. Otherwise do nothing.

    The caller then raises the error again. If the error to mark is one of the `LIMITS_OF_PYTHON`, this raises a marked
    DocumentError instead.
    """
    if has_written:
        reported = error if isinstance(error, ZkvError) else refusal_for(error)
        reported.effect = "unknown"
        if reported is not error:
            raise reported from None


def no_javascript(code: int = 31264) -> DocumentError:
    """Return the error for an operator that needs JavaScript, in the words of a MongoDB with `--noscripting`."""
    return DocumentError("Cannot run server-side javascript without the javascript engine enabled", code)
