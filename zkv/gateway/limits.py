"""Limits that all protocols of a gateway share.

Read them at the time of use, as `limits.READ_CACHE_BYTES`, so that tests can set small values.
"""

from zkv.limit_kinds import Capped, Evicting, Halved, Single

# A gateway accepts this many connections for each protocol, including those in a TLS handshake. A further connection
# gets the protocol's error or is closed.
CONNECTIONS_MAX: Halved = 20_000
# This limits the memory of one connection: input, queued commands, unread replies and messages, and state such as
# subscriptions. Above it, the connection is closed, or a command that adds state is refused.
CONNECTION_BYTES_MAX: Single = 128 * 1024 * 1024
# This limits the memory of one connection before its login, if the cluster has users. Above it, the connection is
# closed.
BEFORE_LOGIN_BYTES_MAX: Single = 1024 * 1024
# This limits the size of one command or request body before a login, if the cluster has users. A larger one is refused.
COMMAND_BEFORE_LOGIN_BYTES_MAX: Single = 64 * 1024
# This limits the memory of all connections of a gateway. Above it, those without a login are closed first, then the
# largest.
GATEWAY_BYTES_MAX: Evicting = 256 * 1024 * 1024
# The connections can always use this much memory. They get more only while zkv.budget has room.
CONNECTIONS_SHARE_BYTES = 64 * 1024 * 1024
# This limits the size of the commands that a client sends before it reads its replies. Above it, the gateway reads no
# more until it does.
READ_AHEAD_BYTES_MAX: Single = 64 * 1024 * 1024
# This is the default of `zkv gateway --cache`. Up to this size, the cached rows are a part of WORK_BYTES_MAX.
READ_CACHE_BYTES = 32 * 1024 * 1024
# A read of more keys than this skips the gateway's cache, which seldom has all of them.
CACHED_READ_KEYS_MAX: Single = 32

# This limits the time until the login of a Redis client, or the first command of a MongoDB client. Then the connection
# is closed.
LOGIN_S_MAX = 30.0
# A connection is closed after it has stalled for this time. It stalls if the client reads no reply while the gateway
# cannot read its input either, or if an incomplete HTTP or MongoDB request gets no further bytes.
STALLED_S_MAX = 30.0
STOP_S_MAX = 5.0  # When a gateway stops, running commands have this time to finish. Then their connections are closed.

HANDSHAKE_S_MAX = 10.0  # This limits the time of a TLS handshake. Then the connection is closed.
# This limits the number of TLS handshakes at the same time. Further connections are closed.
HANDSHAKES_MAX: Capped = 2_000
# This limits the number of TLS handshakes of one client address at the same time. Further connections are closed.
HANDSHAKES_PER_ADDRESS_MAX: Single = 1_000

TIME_SLICE_S = 0.001  # The commands of one connection run for this time before the other connections are served.

# Logins

# A user's name and password have at most this size together. A longer login is refused like a wrong password.
LOGIN_BYTES_MAX: Single = 16 * 1024
# At most this many passwords wait for their check. Further logins are told to try again.
LOGINS_WAITING_MAX: Capped = 1_000
