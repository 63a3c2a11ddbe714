"""All errors that zkv raises to its callers.

A `ZkvError` reports a fault of the caller, a peer or the environment. A failed assertion is a bug in zkv and stops the
process.
"""

from typing import Literal, Self

Effect = Literal["none", "done", "unknown"]

DISK_FULL_ADVICE = "delete rows, drop a table or enlarge the disk; writes then resume by themselves"

_EFFECT_WORDS: dict[Effect, str] = {
    "none": "nothing was written",
    "done": "the write took effect",
    "unknown": "the write may or may not have taken effect",
}


class ZkvError(Exception):
    """Base class of all errors of zkv.

    `effect` states whether a write took effect: "none", "done" or "unknown". For reads it is always "none". `advice`
    states what to do next. `results` is set if a batch failed in part. It maps each key to its result or ZkvError.
    """

    advice = "see `zkv status`"

    def __init__(self, what: str, *, effect: Effect = "none", advice: str | None = None) -> None:
        self.what = what
        self.effect: Effect = effect
        if advice is not None:
            self.advice = advice
        self.results: dict[bytes, object] = {}
        super().__init__(what)

    def with_effect(self, effect: Effect) -> Self:
        """Return a copy of this error with another `effect`.

        An operation of several requests uses it to state the effect of the whole operation. The original is not
        changed, because other calls can have got the same error object.
        """
        error = type(self).__new__(type(self), *self.args)
        error.__dict__.update(self.__dict__, effect=effect)
        return error

    def __str__(self) -> str:
        return f"{self.what}; {_EFFECT_WORDS[self.effect]}; {self.advice}"


class Unavailable(ZkvError):
    """No node replied that could serve the request, or the shard has no leader."""

    advice = "check `zkv status` and try again"


class Timeout(ZkvError):
    """The deadline passed before a reply arrived, or before a lock was free.

    With the effect "done", the change is committed, but was not confirmed in time, such as by all replicas that `w`
    asks for.
    """

    advice = "check `zkv status` and try again; if a write may have taken effect, read its key first"


class ConditionFailed(ZkvError):
    """A condition did not hold, the operation does not apply to the stored value, or a lock or lease was lost.

    Conditions are `if_version` and `if_absent`. `version` is the version of the row when the operation was applied. It
    is None if there was no row.
    """

    advice = "read the row and decide again"

    def __init__(self, what: str, *, version: int | None = None) -> None:
        super().__init__(what)
        self.version = version


class LeaseLost(ConditionFailed):
    """The worker no longer holds this job of a work queue: its lease has expired, or the job is finished."""

    advice = "leave the job; if it is not finished, it is claimed again. A longer lease_s avoids this"


class JobFailed(ZkvError):
    """A job has no result, because it was cancelled or is a dead letter. The latter has `error` and `traceback`."""

    advice = "remove the cause, and retry the job with `zkv queues requeue`"

    def __init__(self, what: str, *, error: str = "", traceback: str = "", advice: str | None = None) -> None:
        super().__init__(what, advice=advice)
        self.error = error
        self.traceback = traceback

    def __str__(self) -> str:
        return f"{self.what}; {self.advice}"  # the effects of the job are unknown


class ResultGone(ZkvError):
    """A job's result is not stored: it has expired, the table was full, or no such job was queued."""

    advice = "read it sooner, or raise the task's result_ttl_s"

    def __str__(self) -> str:
        return f"{self.what}; {self.advice}"  # the effects of the job are unknown


class Conflict(ZkvError):
    """Another write has changed what the transaction read, or another transaction uses the same rows.

    `client.transact` then repeats the transaction.
    """

    advice = "repeat the transaction"


class SnapshotGone(ZkvError):
    """A node has dropped the rows of a snapshot, because it was restarted or the client was silent for a minute."""

    advice = "take a new snapshot"


class HistoryGone(ZkvError):
    """A changefeed asks for changes that a shard has dropped, because they are too old or too many."""

    advice = "read the rows, and begin a new changefeed"


class ValueReplaced(ZkvError):
    """A large value was replaced or deleted before all of it was read from a file or a changefeed."""

    advice = "read the key again"


class TooLarge(ZkvError):
    """A key, value or batch exceeds its limit (`zkv.limits`)."""

    advice = "send less at once"


class QuotaExceeded(ZkvError):
    """The table is above its quota, and the write would add bytes. Reads and deletions still work."""

    advice = "delete rows, or raise the quota with `zkv table set NAME --max-bytes N`"


class NoSuchTable(ZkvError):
    """The table does not exist."""

    advice = "create it with `zkv table create NAME`, or see `zkv tables`"


class NoSuchTenant(ZkvError):
    """The tenant was not created, or was dropped."""

    advice = "create it with `app.tenants.create`, or see `zkv tenants list APP`"


class TableExists(ZkvError):
    """A table of that name exists with other settings, or another caller created it."""

    advice = "choose another name, or see `zkv table show NAME`"


class NotPossible(ZkvError):
    """The current state of the cluster does not allow the change."""

    advice = "see `zkv nodes` and `zkv operators`"


class NotServing(ZkvError):
    """The cluster is a standby, or refuses writes because it is being switched to its standby."""

    advice = "connect to the cluster that serves; `zkv standby status` shows the role of this one"


class AccessDeniedError(ZkvError):
    """The user has no right to do this, or the login is refused. The text names the user, the right and the table."""

    advice = "ask an administrator to change it (`zkv role grant`), or log in as another user"


class Overloaded(ZkvError):
    """A node or gateway cannot take the request now, because one of its queues or its memory is full.

    `retry_ms` is the node's hint how long to wait before a retry.
    """

    advice = "slow down and try again"

    def __init__(self, what: str, *, effect: Effect = "none", retry_ms: int = 100, advice: str | None = None) -> None:
        super().__init__(what, effect=effect, advice=advice)
        self.retry_ms = retry_ms


class OutOfDiskSpace(Overloaded):
    """The disks of a shard are full, and the write needs space. The text contains "disk full".

    A retry fails too, until space is freed. Reads and deletions still work.
    """

    advice = DISK_FULL_ADVICE


class ProtocolError(ZkvError):
    """The peer runs an incompatible version, belongs to another cluster, or sent an invalid message."""

    advice = "check the address and the versions of both sides"


class ClusterReplaced(ProtocolError):
    """Another cluster answers at the client's addresses, and its own does not. A client never changes its cluster."""

    advice = "if the cluster was rebuilt, connect again, or restart the program or gateway; otherwise start the old one"


class InvalidRequest(ZkvError):
    """The call is invalid: a wrong type, name or combination of options."""

    advice = "correct the call"


class CodecError(InvalidRequest):
    """A codec cannot encode a value, or cannot decode a stored one. `table` and `key` name the row."""

    def __init__(self, what: str, *, table: str = "", key: bytes | str = b"", advice: str | None = None) -> None:
        super().__init__(what, advice=advice)
        self.table = table
        self.key = key


class Forked(InvalidRequest):
    """A forked child uses a future, lock, lease, iterator, snapshot or transaction of its parent. Nothing is sent."""

    advice = "create it in the child; the client itself works there"


class StorageError(ZkvError):
    """A process cannot use its data directory: it is damaged, locked or of another owner, or a flush failed."""

    advice = "see docs/operate/emergencies.md"

    def __str__(self) -> str:
        return f"{self.what}; {self.advice}"  # not the reply to a request, so it has no effect to state


class StartError(ZkvError):
    """A process cannot start: a port is in use, an address is wrong, or two settings conflict.

    The argument `passes` sets `is_temporary`. It means that the cause can go away by itself, as when the host does not
    have its address yet.
    """

    advice = "correct the setting and start again"

    def __init__(self, what: str, *, advice: str | None = None, passes: bool = False) -> None:
        super().__init__(what, advice=advice)
        self.is_temporary = passes

    def __str__(self) -> str:
        return f"{self.what}; {self.advice}"  # no effect to state, as above


class BadFrame(Exception):
    """Bytes from the network that are not a valid frame. The receiver counts and drops them, and never replies."""
