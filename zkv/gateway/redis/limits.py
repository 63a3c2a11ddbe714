"""Sizes and intervals of the Redis gateway.

Read them at the time of use, as `limits.PAGE_BYTES`, so that tests and simulations can set small values.
"""

PAGE_BYTES = 4_096  # a page of a collection with more is split
PAGES_AHEAD = 64  # loaded together with a page that a command needs
DELETED_PAGES_MAX = 500  # in the commit that deletes a key; the sweeper deletes the others

CACHE_BYTES = 32 * 1024 * 1024  # of the rows that a gateway keeps
CACHED_ROW_BYTES_MAX = 64 * 1024

LOAD_ROWS_MAX = 1_000  # in one request
COMMANDS_OF_KEY_MAX = 200  # commands of different clients on one key, in one commit
PIPELINE_COMMANDS_MAX = 100  # commands of a pipeline in one commit
PIPELINE_BYTES_MAX = 256 * 1024
PLAIN_COMMANDS_MAX = 1_000  # GETs or SETs of a pipeline in one request

FLUSH_ROWS_MAX = 10_000  # a flush of a database with more rows drops its table
SWEEP_INTERVAL_S = 300.0  # between two passes of the sweeper
SWEEP_ROWS_MAX = 500  # deleted in one request

MESSAGE_ROW_BYTES = 256 * 1024  # of the published messages in one row
