"""Limits of the MongoDB gateway. `hello` names the first two, and drivers keep to them."""

from typing import Final

MESSAGE_BYTES_MAX: Final = 48_000_000
WRITE_BATCH_MAX: Final = 1_000  # statements of one command

CONNECTIONS_MAX: Final = 4_000
PIPELINED_MAX: Final = (
    64  # requests of one connection that wait for their turn; above it or MESSAGE_BYTES_MAX, others stay unread
)
UNSENT_BYTES_MAX: Final = 1024 * 1024  # of one connection; above this, its next request waits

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
STOP_S = 5.0  # how long commands go on when the gateway stops
HOUSEKEEPING_S = 10.0  # between two rounds of expiry, of index builds and of garbage collection

SESSION_MINUTES: Final = 30
HELLO_WAIT_S_MAX: Final = 60.0

TRANSACTIONS_MAX: Final = 1_000
TRANSACTION_IDLE_S: Final = 60.0
