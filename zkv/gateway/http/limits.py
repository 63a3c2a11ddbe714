"""Limits of HTTP and of the course's routes.

Read them at the time of use, as `limits.HEAD_BYTES_MAX`, so that tests can set small values.
"""

from zkv.limits import BATCH_BYTES_MAX

# The URL, headers and trailers of one request. Above it, the response is 431 and the connection is closed.
HEAD_BYTES_MAX = 32 * 1024
# The time in which the URL and the headers of a request arrive. Then the response is 408 and the connection is closed.
HEAD_S_MAX = 30.0
# The body of one request. Above it, the response is 413 and the connection is closed.
BODY_BYTES_MAX = 2 * BATCH_BYTES_MAX
# The requests of one connection that are in progress. Further ones wait until some are answered.
UNANSWERED_MAX = 64
# The time between two requests. Then the connection is closed.
IDLE_S_MAX = 75.0
