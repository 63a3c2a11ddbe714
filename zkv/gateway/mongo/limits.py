"""Limits of the MongoDB gateway. `hello` names the first two, and drivers keep to them."""

from typing import Final

# One message of a driver. Above it, the connection is closed.
MESSAGE_BYTES_MAX = 48_000_000
WRITE_BATCH_MAX: Final = 1_000  # statements of one command

# One command without the documents that are sent beside it. Above it, the error is BSONObjectTooLarge.
COMMAND_BYTES_MAX = 16 * 1024 * 1024 + 16 * 1024
# The documents that are sent beside one command. Above it, the error is InvalidLength.
SEQUENCE_DOCUMENTS_MAX = 10_000
# The name of the application in `hello`. Above it, `hello` fails.
APPLICATION_BYTES_MAX = 128

CURSORS_MAX = 10_000
CURSOR_IDLE_S = 600.0
BATCH_BYTES_MAX = 16 * 1024 * 1024  # of the documents in one reply
FIRST_BATCH = 101  # documents, if the client does not say
NEXT_BATCH = 100_000
AWAIT_MS: Final = 1_000  # how long a request waits for the next event of a change stream, if the client does not say
AWAIT_MS_MAX: Final = 60_000
FIRST_AWAIT_MS: Final = 50  # the same for the first request, after which a driver sends the next one

REQUEST_S = 20.0  # of one request to the cluster; a failover of a shard takes 2 s
ORPHANED_WRITE_S = 600.0  # how long a command that writes goes on after its connection has closed
HOUSEKEEPING_S = 10.0  # between two rounds of expiry, of index builds and of garbage collection

SESSION_MINUTES: Final = 30
# The time that `hello` waits for a change, whatever its maxAwaitTimeMS. Then it replies.
HELLO_WAIT_S_MAX = 60.0
HELLO_STREAM_S = 0.5  # the least time between two replies of a streamed `hello` without a change

TRANSACTIONS_MAX: Final = 1_000
TRANSACTION_IDLE_S: Final = 60.0
