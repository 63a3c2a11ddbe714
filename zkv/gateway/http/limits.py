"""Limits of HTTP and of the course's routes.

Read them at the time of use, as `limits.HEAD_BYTES_MAX`, so that tests can set small values.
"""

from zkv.limit_kinds import Evicting, Overflowing, Single
from zkv.limits import BATCH_BYTES_MAX

# This limits the size of the URL, headers and trailers of one request. Above it, the response is 431 and the connection
# is closed.
HEAD_BYTES_MAX: Single = 32 * 1024
# This limits the time in which the URL and the headers of a request arrive. Then the response is 408 and the connection
# is closed.
HEAD_S_MAX = 30.0
# This limits the size of the body of a request, except of a PUT or a transaction. Above it, the response is 413 and the
# connection is closed.
BODY_BYTES_MAX: Single = 2 * BATCH_BYTES_MAX
# This limits the number of requests of one connection that are in progress. Further ones wait until some are answered.
UNANSWERED_MAX: Single = 64
IDLE_S_MAX = 75.0  # A connection without a request for this time is closed.
# This limits the time that a request still runs after its client has closed its side. Then the connection is closed.
HALF_CLOSED_S_MAX = 5.0

# Replies

LOADED_VALUE_BYTES = 4 * 1024 * 1024  # A larger value is streamed to the client while it is read.
# This limits the size of the rows in the reply of a batch, a transaction or a page of a list. Above it, further reads
# of a batch get 413, a transaction gets 413 and has no effect, and a page ends with a cursor.
REPLY_BYTES_MAX: Single = 16 * 1024 * 1024
# This limits the size of the rows of all batches, transactions and pages in progress. Above it, large ones get 429, and
# a page ends early.
REPLIES_IN_PROGRESS_BYTES_MAX: Overflowing = 128 * 1024 * 1024
SMALL_REPLY_BYTES = 64 * 1024  # A reply up to this size is not refused because of the replies of other clients.
READS_IN_FLIGHT = 128  # One batch or transaction has this many reads in flight. Further reads wait.

# Headers
PREFERRED_WAIT_S_MAX = 300.0  # A request with `Prefer: wait` waits for at most this time, even if it asks for more.
IDEMPOTENCY_KEY_BYTES_MAX: Single = 255  # An Idempotency-Key has at most this size. A longer one gets 400.
# The response for an Idempotency-Key is kept for this time. A later repetition runs again.
IDEMPOTENCY_KEY_S_MAX = 86_400.0

# Transactions

# A transaction fails if it takes longer than this, including its repetitions. A large transaction gets up to 30 s more.
TRANSACTION_S_MAX = 5.0
# The body of a transaction has at most this size. A larger body gets 413.
TRANSACTION_BODY_BYTES_MAX: Single = 96 * 1024 * 1024

# The console
DASHBOARD_WARNINGS_MAX: Single = 20  # The console shows at most this many problems. `zkv status` lists all.
# The console shows at most this many changes in progress, such as moves of replicas.
DASHBOARD_OPERATORS_MAX: Single = 100
CONSOLE_PAGE_ITEMS = 50  # A page of the console has this many rows, keys, elements or documents.
CONSOLE_SEARCH_S = 0.5  # After this time, a search of the console begins no further read, and returns its cursor.
CONSOLE_QUERY_S_MAX = 10.0  # A query of the console on documents fails after this time.
# The console edits values and documents up to this size. Larger ones can only be deleted.
CONSOLE_VALUE_BYTES_MAX: Single = 256 * 1024
# The console saves at most this many characters as one value, including escapes. More get 413.
CONSOLE_TEXT_MAX: Single = 2_000_000
CONSOLE_SHOWN_BYTES = 16 * 1024  # The console shows this much of a larger value.
CONSOLE_HISTORY_S = 3_600.0  # A gateway keeps the request rates for the console for this time.
CONSOLE_SAMPLE_S = 10.0  # A gateway samples the request rates at this interval.
# A gateway keeps this many events of the cluster for the console. It drops older ones.
CONSOLE_EVENTS_MAX: Evicting = 500
# The console counts at most this many rows for each state of a queue's jobs. It marks a larger count with "+".
CONSOLE_COUNTED_JOBS_MAX: Single = 10_000

# The course's routes

# The course's routes count the keys of a table exactly if it has at most this many rows. Otherwise an answer is marked
# `estimated`.
COURSE_COUNTED_ROWS_MAX: Single = 5_000
# The course's routes count the keys of a table exactly if it has at most this size. Otherwise an answer is marked
# `estimated`.
COURSE_COUNTED_BYTES_MAX: Single = 1024 * 1024
# `/join`, `/leave` and transfers wait this long for replicas to move. Then `complete` is false, and the moves go on.
COURSE_MOVES_WAIT_S_MAX = 45
# An array or object for `/put` has at most this size, including its spaces. A larger one gets 413.
COURSE_JSON_BYTES_MAX: Single = 2 * 1024 * 1024
