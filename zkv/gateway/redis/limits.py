"""Sizes and intervals of the Redis gateway.

Read them at the time of use, as `limits.PAGE_BYTES`, so that tests and simulations can set small values.
"""

PAGE_BYTES = 4_096  # a page of a collection with more is split
PAGES_AHEAD = 64  # loaded together with the first page that a command needs; then as many as it has read
DELETED_PAGES_MAX = 500  # in the commit that deletes a key; the sweeper deletes the others

CACHE_BYTES = 32 * 1024 * 1024  # of the rows that a gateway keeps
CACHED_ROW_BYTES_MAX = 64 * 1024

REQUEST_S = 4.0  # for a reply of the cluster; clients give up after 5 s and send the command again
LOAD_ROWS_MAX = 1_000  # in one request
CHECKED_ROWS_MAX = 1_000  # absent rows of different commands in one transaction
SCAN_ROWS_MAX = 1_000  # in one request
COMMANDS_OF_KEY_MAX = 200  # commands of different clients on one key, in one commit
PIPELINE_COMMANDS_MAX = 100  # commands of a pipeline in one commit
PIPELINE_BYTES_MAX = 256 * 1024
READ_AHEAD_BYTES = 32 * 1024 * 1024  # of the commands of a client that does not read its replies yet
PLAIN_COMMANDS_MAX = 1_000  # GETs or SETs of a pipeline in one request
PLAIN_COMMANDS_MIN = 8  # fewer GETs before a SET, or SETs before a GET, are executed together with it

PIPELINE_CONFLICTS_MAX = 2  # then the commands of a pipeline are executed in two halves
READ_CONFLICTS_MAX = 8  # then a command that only reads uses a snapshot
CONFLICTS_MAX = 30  # then a command fails, if REQUEST_S has passed too

FLUSH_ROWS_MAX = 900  # a flush of more rows drops the tables
FLUSH_CONFLICTS_MAX = 10  # then a flush of fewer rows does so too
FLUSH_CLAIM_S = 10.0  # after one to two such intervals, a gateway finishes the FLUSHALL of another

WATCH_S = 600.0  # how long the marker of a watched key that does not exist is kept at least
SWEEP_INTERVAL_S = 300.0  # between two passes of the sweeper
SWEEP_KEYS_S = 2.0  # between two sweeps of the keys whose pages this gateway expects to be left
SWEEP_KEYS_MAX = 10_000  # of such keys; the next pass finds the pages of the others
SWEEP_ROWS_MAX = 500  # deleted in one request

SCRIPTS_KNOWN_S = 0.5  # how long scripts are used without a check; the same for all gateways of a cluster
CLOCK_MARGIN = 1.1  # the clocks of two machines run at different rates

MESSAGE_ROW_BYTES = 256 * 1024  # of the messages of different commands in one row
MESSAGE_BYTES_MAX = 1_040_000  # of one row; larger messages are sent in parts
GATEWAY_TTL_S = 60.0  # of the row by which a gateway asks for messages
GATEWAYS_KNOWN_S = 1.0  # how long the list of gateways is used; the same for all gateways of a cluster

# The commands between MULTI and EXEC. A further one is refused, and so is EXEC.
TRANSACTION_COMMANDS_MAX = 10_000
# The name of a connection, and the name and version of its client library. A longer one is refused.
CLIENT_NAME_BYTES_MAX = 4_096
