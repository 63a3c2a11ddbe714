"""Limits of the MongoDB gateway. `hello` names the first two, and drivers keep to them."""

from typing import Final

from zkv.limit_kinds import Administered, Evicting, Halved, Single, ThreeQuarters

# This limits the size of one message of a driver. Above it, the connection is closed.
MESSAGE_BYTES_MAX: Single = 48_000_000
# This limits the number of statements of one insert, update or delete. Above it, the error is InvalidLength. Drivers
# split larger writes.
WRITE_BATCH_MAX: Final[Single] = 1_000

# This limits the size of one command without the documents that are sent beside it. Above it, the error is
# BSONObjectTooLarge.
COMMAND_BYTES_MAX: Single = 16 * 1024 * 1024 + 16 * 1024
# This limits the number of sequences of documents that are sent beside one command. Above it, the error is
# FailedToParse.
SEQUENCES_MAX: Single = 2
# A sequence of documents that is sent beside a command has at most this many. Above it, the error is InvalidLength.
SEQUENCE_DOCUMENTS_MAX: Single = 10_000
# This limits the size of the name of the application in `hello`. Above it, `hello` fails.
APPLICATION_BYTES_MAX: Single = 128

# This limits the number of open cursors of one gateway. Above it, a query that would leave one fails with
# ExceededMemoryLimit.
CURSORS_MAX: Halved = 30_000
# This limits the memory of all open cursors and transactions of one gateway. Above it, the command fails with
# ExceededMemoryLimit, and its cursor or transaction ends.
OPEN_BYTES_MAX: ThreeQuarters = 384 * 1024 * 1024
# One user, or one address without a login, gets at most this percentage of the memory and the temporary space
# that the other users have left. Above it, its command fails with ExceededMemoryLimit.
SHARE_PERCENT_MAX: Single = 75
# This limits the size of the temporary files of all queries of one gateway, unless `--temporary-space`
# sets another size. A user gets its part of them (SHARE_PERCENT_MAX). Above it, the command fails with OutOfDiskSpace,
# and its cursor ends.
TEMPORARY_BYTES_MAX: Final[ThreeQuarters] = 16 * 1024**3
# A user without the right to read any documents has at most this much of temporary files. Above it, the command fails
# with OutOfDiskSpace.
TEMPORARY_BYTES_WITHOUT_RIGHTS_MAX: Single = 128 * 1024 * 1024
CURSOR_IDLE_S = 600.0
# This limits the size of the documents in one reply of a cursor. The others follow in its next batch.
BATCH_BYTES_MAX: Single = 16 * 1024 * 1024
FIRST_BATCH = 101  # documents, if the client does not say
NEXT_BATCH = 100_000
AWAIT_MS: Final = 1_000  # how long a request waits for the next event of a change stream, if the client does not say
FIRST_AWAIT_MS: Final = 50  # how long the first request of a change stream waits; then the driver sends the next one
# This limits the time that a change stream waits for an event, whatever its maxAwaitTimeMS. Then it returns an empty
# batch.
AWAIT_MS_MAX: Final = 60_000

SLOW_MS: Final = 100  # from this time on, a command is slow, until `profile` sets another
# This limits the number of slow commands, and the profiled ones, that a gateway keeps. Above it, the oldest are
# dropped.
RECORDED_COMMANDS_MAX: Evicting = 1_024
# This limits the size of one command in `currentOp`, `system.profile` and `getLog`. Above it, the rest is left out.
DESCRIBED_BYTES_MAX: Single = 1_024
# This limits the number of databases that one gateway profiles. Above it, `profile` fails.
PROFILED_DATABASES_MAX: Administered = 1_000
# This limits the number of pairs of a collection and a command that `top` counts. Above it, the oldest are dropped.
TOP_ROWS_MAX: Evicting = 10_000

# This is the timeout of one request to the cluster; a failover of a shard takes 2 s. A time-out rolls nothing back, so
# its error does not claim that nothing was written.
REQUEST_S = 20.0
ORPHANED_WRITE_S = 600.0  # how long a write continues after its connection has closed
BUILD_PROGRESS_S = 1.0  # `currentOp` waits this long for the progress of index builds. Then it leaves them out.
HOUSEKEEPING_S = 10.0  # between two rounds of expiry, of index builds and of garbage collection

SESSION_MINUTES: Final = 30
# This limits the time of one attempt of a retryable write or a commit. Above it, the attempt ends with HostUnreachable,
# because the stored outcome of another attempt could expire. A repetition continues the write.
ATTEMPT_S_MAX = 1_200.0
# A pause this long is a stall; its sum with ATTEMPT_S_MAX is below SESSION_MINUTES. After a stall, a gateway refuses
# retryable writes on its earlier connections, whose outcomes may have expired.
STALL_S: Final = 300.0
# This limits the time that `hello` waits for a change, whatever its maxAwaitTimeMS. Then it replies.
HELLO_WAIT_S_MAX = 60.0
HELLO_STREAM_S = 0.5  # the least time between two replies of a streamed `hello` without a change

# This limits the number of open transactions of one gateway. Above it, a new one fails with ExceededMemoryLimit.
TRANSACTIONS_MAX: Halved = 3_000
# The writes of an idle transaction are only in memory, so the gateway can discard them. A later commit fails.
TRANSACTION_IDLE_S: Final = 60.0
REPETITION_S: Final = 10.0  # so long after a conflict, the next transaction of the session counts as its repetition

# This limits the number of snapshots of `readConcern: snapshot` that one gateway keeps. Above it, the user's least
# recently used one without a cursor ends. If there is none, the read fails with ExceededMemoryLimit.
SNAPSHOTS_MAX: Halved = 48
SNAPSHOT_IDLE_S: Final = 60.0  # with an open cursor, a snapshot stays for CURSOR_IDLE_S
# This limits the age of a snapshot, for which the nodes keep old rows. Above it, the next command fails with
# SnapshotTooOld.
SNAPSHOT_S_MAX = 3_600.0
