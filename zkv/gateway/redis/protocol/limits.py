"""Sizes and intervals of the Redis gateway.

Read them at the time of use, as `limits.PAGE_BYTES`, so that tests and simulations can set small values.
"""

from zkv import limits as _core
from zkv.limit_kinds import Capped, Evicting, Overflowing, Single

# This limits the size of the arguments of one command, without values above 1 MiB of SET, MSET, APPEND and their
# variants, and without elements above MEMBER_BYTES_MAX. Above it, the client gets a protocol error and its connection
# is closed.
COMMAND_BYTES_MAX: Single = 8 * 1024 * 1024
# This limits the number of arguments of one command. Above it, the client gets a protocol error and its connection is
# closed.
COMMAND_WORDS_MAX: Single = 1024 * 1024
# This limits the size of one inline command, as telnet sends it. Above it, the client gets a protocol error and its
# connection is closed.
INLINE_BYTES_MAX: Single = 64 * 1024
# This limits the size of the messages that a subscriber or a client of MONITOR has not read. Above it, its connection
# is closed.
UNREAD_MESSAGES_BYTES_MAX: Single = 32 * 1024 * 1024

PAGE_BYTES = 4_096  # a larger page of a collection is split
# A branch page stores this much of a member. Among members with a longer common prefix, a search reads more pages.
SEPARATOR_BYTES = 200
PAGES_AHEAD = 64  # the pages that are loaded at once after a command or script has needed several one by one
# The commit that deletes or trims a key deletes at most this many of its pages. The gateway deletes the others in the
# background.
DELETED_PAGES_MAX: Single = 100
# RENAME copies a collection up to this size to its new slot; a larger one leaves its pages where they are.
RENAME_COPIED_BYTES = 256 * 1024
SCANNED_WHOLE_ITEMS = 128  # a scan returns so few items of a collection at once, as Redis does
INDEXED_PENDING_MIN = 500  # a stream with so many pending entries also keeps them by consumer
# A consumer group with 500 pending entries gets an index by consumer. If it was stored with more entries than this, it
# gets the index only when it has fewer, because one commit builds it.
INDEXED_PENDING_MAX: Single = 10_000
UNPAGED_CONSUMERS_MAX: Single = 32  # a consumer group with more consumers keeps them in a paged list

CACHE_BYTES = 32 * 1024 * 1024  # the size of the rows that a gateway keeps
CACHED_ROW_BYTES_MAX: Single = 64 * 1024  # A gateway does not cache a row that is larger than this.

# This is the wait for a reply of the cluster; clients give up after 5 s and send the command again. After this time-
# out, the error is LOADING only if nothing was written, and otherwise UNKNOWN. Large strings, large commits and replies
# that are still arriving get more time.
REQUEST_S = 4.0
QUEUED_S = 0.5  # after a time-out, the commands that have waited longer than this for the same key fail too
LOAD_ROWS_MAX: Single = 1_000  # A gateway loads at most this many rows in one request.
# Commands that found keys absent share one transaction that confirms it, for at most this many rows.
CHECKED_ROWS_MAX: Single = 1_000
SCAN_ROWS_MAX: Single = 1_000  # A gateway scans at most this many rows in one request.
COMMANDS_OF_KEY_MAX: Single = 200  # At most this many commands of different clients on one key share a commit.
# The scripts of other clients can join the commit of a script if they add at most this many keys.
FURTHER_KEYS_MAX: Single = 200
PIPELINE_COMMANDS_MAX: Single = 100  # At most this many commands of a pipeline share a commit.
PIPELINE_SCRIPTS_MAX: Single = 16  # At most this many scripts of a pipeline share a commit.
PIPELINE_SCRIPTS_S = 0.1  # after scripts of a pipeline have run for so long, the next ones get another commit
SHARED_SCRIPT_S = 0.5  # a script whose runs have used so much CPU time runs again only with a commit of its own
# Commands run again this many times for rows that are not loaded. Afterwards they pause for each load.
RESTARTS_MAX: Single = 4
# The commands of a pipeline that share a commit have at most this size together.
PIPELINE_BYTES_MAX: Single = 256 * 1024
SHORTCUT_COMMANDS_MAX: Single = 1_000  # At most this many GETs or SETs of a pipeline share one request to the cluster.
# If the values of the GETs in one request exceed this size, fewer GETs share a request.
SHORTCUT_REPLY_BYTES = 4 * 1024 * 1024
# Fewer GETs also share a request if the values of all requests in progress exceed this size.
SHORTCUT_REPLIES_BYTES = 64 * 1024 * 1024
# If the GETs or SETs that share a request are slow, SLOWLOG lists this many of them. The others took the same time.
SHORTCUT_SLOW_ENTRIES_MAX: Single = 8
SHORTCUT_COMMANDS_MIN = 8  # fewer GETs before a SET, or SETs before a GET, are executed together with it

# After this many conflicts with other writes, the commands of a pipeline that share a commit are executed in two
# halves.
PIPELINE_CONFLICTS_MAX: Single = 2
READ_CONFLICTS_MAX: Single = 8  # After this many conflicts with writes, a command that only reads uses a snapshot.
KEY_WAIT_S = 20.0  # of one request that waits for a change of a key
KEY_WAIT_PAUSE_S = 0.05  # after such a request has failed
READY_POPS_S = 0.5  # a command waits so long for blocked pops that can take an element of its keys
# A command fails with LOADING after this many conflicts with other writes, if it has also tried for 4 s (REQUEST_S).
CONFLICTS_MAX: Single = 30
# A command that has reserved its keys fails with LOADING after this many conflicts in spite of that, if it has also
# tried for 4 s (REQUEST_S).
RESERVED_CONFLICTS_MAX: Single = 3
# Commands that have taken so long reserve their keys after a conflict, even if an outdated cache can be its cause.
UNRESERVED_S = 0.25
DELETED_STRINGS_MIN = 16  # A commit that deletes this many strings does not conflict with their overwrites.
RENEWAL_S = 0.25  # between two renewals of a reservation
RESERVED_READ_ROWS_MAX: Single = 32  # A gateway reads at most this many rows with the request that reserves them.
CONTENDED_S = 2.0  # A gateway takes turns at a key until no other writer has changed it for this long.

# How long a job list of `--redeliver` keeps a popped element without an acknowledgement. Then the next blocking pop
# returns it to the list.
HELD_S = 30.0
# An element is held a second longer for each so many bytes, which must reach the client first.
HELD_BYTES_PER_S = 256 * 1024
IDLE_CHECKS = 10  # a connection that stays open for so many checks, one a second, has acknowledged its elements
# With `--redeliver`, one pop returns at most this many unacknowledged elements to their list.
RETURNED_ELEMENTS_MAX: Single = 100
# With `--redeliver`, one pop returns at most this much of unacknowledged elements to their list, or one larger element.
RETURNED_BYTES_MAX: Single = 256 * 1024
RELEASE_S = 0.05  # acknowledgements of one list are collected for so long
RELEASED_FIELDS_MAX: Single = 500  # With `--redeliver`, one commit records at most this many acknowledgements.
RELEASE_STOP_S = 1.0  # a gateway that stops waits so long for these commits

# DBSIZE reads all rows of a database that has at most this many, so that the count is of one moment and omits each
# expired key.
COUNTED_ROWS_MAX: Single = 1_000
INFO_S = 0.5  # If counting the keys takes longer, INFO shows the last known number.

# FLUSHDB and FLUSHALL delete up to this many rows in one transaction. With more, they drop the tables.
FLUSH_ROWS_MAX: Single = 900
# Outside transactions and scripts, FLUSHDB and FLUSHALL also drop the tables if the rows exceed this size.
FLUSH_BYTES_MAX: Single = 16 * 1024 * 1024
# After this many conflicts with other writes, FLUSHDB and FLUSHALL drop the tables even of a small database.
FLUSH_CONFLICTS_MAX: Single = 10
# After one to two such intervals, a gateway finishes the FLUSHALL of another. Each drop names the id of its table, so a
# slow gateway drops no later table (rule 43). It replies UNKNOWN.
FLUSH_CLAIM_S = 10.0

# This is how long the marker of a watched key that does not exist is kept at least. The deletion of a marker changes
# the key's version, so the EXEC of a slower client fails.
WATCH_S = 600.0
CUT_INTERVAL_S = 10.0  # between two searches for keys that have outgrown their shard
SWEEP_INTERVAL_S = 300.0  # between two checks whether a database needs a pass of the sweeper
SWEEP_BYTES_PER_S = (
    8 * 2**20
)  # During a pass of the sweeper over a database, the nodes read at most this much a second.
SWEEP_BYTES_PER_WRITE = 2_048  # Each write of a row allows the sweeper's next pass over its database to read this much.
SWEEP_QUIET_BYTES_PER_S = 100_000  # Each second since the sweeper's last pass allows the next one to read this much.
SWEEP_FULL_DISK_S = 20.0  # between two passes while full disks refuse writes
RENAMED_PAGES_S = 6 * 3_600.0  # a pass spares renamed pages so long, unless an earlier pass has seen their metadata row
SWEEP_KEYS_S = 2.0  # between two sweeps of the keys whose pages this gateway expects to be left
# A gateway remembers this many keys that need a cleanup in the background. The next full pass of its sweeper finds the
# others.
SWEEP_KEYS_MAX: Single = 10_000
# The sweeper, which cleans up in the background, deletes at most this many rows in one request.
SWEEP_ROWS_MAX: Single = 500
SWEEP_FIELDS_MAX: Single = 200  # The sweeper deletes at most this many expired fields of a hash in one commit.
# The sweeper makes at most this many commits for the expired fields of one hash before it goes on to other keys.
SWEEP_COMMITS_MAX: Single = 20

# This limits the CPU time of one run of a Lua script or function, or of the loading of a library, without its commands
# and without waiting. Above it, the script is killed and writes nothing.
SCRIPT_S_MAX = 2.0
# This limits the gateway's CPU time for the commands of one run of a script. Above it, the script is killed and writes
# nothing.
SCRIPT_COMMANDS_S_MAX = 30.0
# This limits the CPU time of all scripts of one command or transaction, with their commands and their repetitions after
# a conflict or a missing key. Above it, the script is killed and writes nothing.
SCRIPT_ATTEMPTS_S_MAX = 90.0
# The scripts of one command or transaction have a worker for at most this wall-clock time, including their repetitions.
# It matters if the machine is busy or the worker is stopped. Above it, the script is killed and writes nothing.
SCRIPT_WALL_S_MAX = 180.0
# This limits the memory of the Lua values of a script, with garbage. Above it, the script is killed and writes nothing.
SCRIPT_MEMORY_BYTES_MAX: Single = 256 * 1024 * 1024
# This limits the address space of a worker process on Linux, which also bounds the memory outside Lua. Above it, the
# script is killed and writes nothing.
SCRIPT_WORKER_BYTES_MAX: Single = 512 * 1024 * 1024
# This limits the size of the result of a script, one of its commands, or the reply to one. Each item counts 64 bytes
# besides its text. Above it, the script is killed and writes nothing.
SCRIPT_MESSAGE_BYTES_MAX: Single = 32 * 1024 * 1024
# This limits the size of the keys, uncommitted writes, messages and results of the scripts of one command or
# transaction. Each key counts 500 bytes. Above it, the script is killed and writes nothing.
SCRIPT_DATA_BYTES_MAX: Single = 128 * 1024 * 1024
# This limits the size of the sources of the scripts that a gateway keeps, and as much for libraries. Above it, the
# least recently used ones are dropped. EVALSHA of a dropped script replies NOSCRIPT, unless SCRIPT LOAD has stored it.
SCRIPTS_BYTES_MAX: Evicting = 32 * 1024 * 1024
# This limits the size of the rows that the scripts of one user have read while they wait for a worker. Above it, a
# further one gets LOADING.
WAITING_SCRIPTS_BYTES_MAX: Single = 128 * 1024 * 1024
# A gateway runs this many scripts at the same time, each in a process. Further scripts wait.
SCRIPT_WORKERS_MAX: Capped = 4
SCRIPTS_OF_USER_MAX: Single = 3  # A gateway runs this many scripts of one user at the same time. Further scripts wait.
# A gateway runs one script or library this many times at once for one user. Further runs wait.
SCRIPT_RUNS_MAX: Single = 2
SCRIPT_HOLD_S = 0.01  # how long the first run of a script delays other commands that write its keys
SCRIPT_BUSY_S = 0.1  # SCRIPT KILL and FUNCTION KILL spare scripts that have run for less
LUA_STATES = 8  # A worker keeps the Lua states of this many users.
LUA_STATE_BYTES = 16 * 1024 * 1024  # a larger state is collected, and dropped if more than half of this remains
SCRIPTS_KNOWN_S = 0.5  # how long scripts are used without a check; the same for all gateways of a cluster
CLOCK_MARGIN = 1.1  # a factor for waits and leases, because the clocks of two machines run at different rates

MESSAGE_ROW_BYTES = 256 * 1024  # The published messages of different commands share a row up to this size.
# A row that carries published messages between gateways has at most this size. A larger message is sent in parts.
MESSAGE_BYTES_MAX: Single = 1_040_000
# This is the TTL of the row by which a gateway asks for messages. A gateway that renews its row too late can miss
# messages, so it disconnects its subscribers (rule 44).
GATEWAY_TTL_S = 60.0
# This is how long the list of gateways is used; the same for all gateways of a cluster. A change counts as known to all
# gateways after this time. Each trusts its copy only so long, counted from the beginning of its own read, so a slow
# gateway reads again. SCRIPTS_KNOWN_S and EVENT_SETTING_S work in the same way.
GATEWAYS_KNOWN_S = 1.0
SUBSCRIBERS_KNOWN_S = 10.0  # how long the subscribers of a gateway are counted after its last report
# This is the TTL of the row by which a gateway has slots of the Redis Cluster. Each gateway can serve each key, so one
# whose row has expired still answers correctly (rule 69).
CLUSTER_NODE_TTL_S = 1.5
SLOTS_SETTLE_S = 1.0  # after a change of the slots, no client is redirected for so long
EVENT_SETTING_S = 1.5  # how long a read of notify-keyspace-events is used; the same for all gateways of a cluster
EVENT_ROW_BYTES = 64 * 1024
EVENT_ROW_TTL_MS = 1_000
# This is how long the shards keep events for a gateway that lags. A gateway that lags for longer disconnects its
# subscribers, and invalidates all tracked keys (rules 67 and 73).
EVENTS_KEPT_S = 60.0
SENTINEL_TTL_S = 6.0  # the TTL of the row by which the other Sentinels know a gateway

# This limits the number of arguments of one ACL SETUSER. With more, the command is refused.
ACL_WORDS_MAX: Single = 100

# This limits the number of entries of the slow log. A higher slowlog-max-len is refused.
SLOW_COMMANDS_MAX: Evicting = 10_000

# This limits the number of commands between MULTI and EXEC. A further one is refused, and so is EXEC.
TRANSACTION_COMMANDS_MAX: Single = 100_000
# This limits the size of the name of a connection, and the name and version of its client library. A longer one is
# refused.
CLIENT_NAME_BYTES_MAX: Single = 4_096
# This limits the number of keys that one command or transaction names. With more, the command is refused.
KEYS_MAX: Single = 100_000
# This limits the number of keys for which one blocking command waits. With more, the command is refused in place of the
# wait.
AWAITED_KEYS_MAX: Single = 10_000
# A string has at most this size. A command that would make a larger one is refused. After a larger argument, the
# connection is closed.
STRING_BYTES_MAX: Single = _core.LARGE_VALUE_BYTES_MAX - 9
# This limits the size of a string that a command on bits, DUMP, LCS or SORT reads or makes. With a larger one, the
# command is refused.
COMPUTED_STRING_BYTES_MAX: Single = 8 * 1024 * 1024
# This limits the size of the strings above 1 MiB that one command or transaction appends to, changes, renames or
# copies, with the elements that it copies for its reply. Above it, the command is refused and writes nothing.
COPIED_STRINGS_BYTES_MAX: Single = 1024 * 1024 * 1024
PIECE_BYTES = _core.PIECE_BYTES  # a string or page with a longer row is stored in pieces of this size
# A reply holds this much of large strings in memory. Commands that only read stream the further ones.
LOADED_STRINGS_BYTES = 16 * 1024 * 1024
# This limits the size of a member of a set or sorted set, or a field of a hash. A larger one is refused. A larger
# element of a list, value of a hash or value of a stream passes in pieces, up to the size of a string. Without such
# values, a field with its value or an entry of a stream has this limit too.
MEMBER_BYTES_MAX: Single = 8_000_000
# This limits the size of a stored script, or the consumer groups of a stream. A command that would make a larger one is
# refused.
VALUE_BYTES_MAX: Single = 1_000_000
GROUP_NAME_BYTES_MAX: Single = 4_096  # This limits the size of the name of a consumer group. A longer one is refused.
# This limits the size of the reply of one command or transaction, with 16 bytes for each element. Above it, the command
# is refused and writes nothing. Strings above 1 MiB count only in a script, beside a write, or for a subscriber;
# elements above MEMBER_BYTES_MAX only in a script or for a subscriber.
REPLY_BYTES_MAX: Single = 64 * 1024 * 1024
# This limits the size of the values that one command or transaction reads and makes, with 48 bytes for each element
# that it reads. Above it, the command is refused and writes nothing.
EXECUTION_BYTES_MAX: Single = 128 * 1024 * 1024
# This limits the number of repeating members of SRANDMEMBER, HRANDFIELD and ZRANDMEMBER with a negative count. More are
# refused.
RANDOM_MEMBERS_MAX: Single = 1_000_000
# This limits the product of the lengths of the two strings of LCS. Above it, the command is refused.
LCS_CELLS_MAX: Single = 25_000_000
# A command goes through the same elements at most this many times, as in ZUNION, ZINTER or XREAD with a repeated key,
# or the GET options of SORT. Above it, the command is refused, unless it has at most REPEATED_ELEMENTS_MAX elements in
# all.
PASSES_MAX: Single = 32
# A command with more than PASSES_MAX passes over the same elements is refused if it has more elements than this.
REPEATED_ELEMENTS_MAX: Single = 10_000

# This limits the size of a glob pattern, as KEYS, SCAN and PSUBSCRIBE take it. A longer one is refused.
PATTERN_BYTES_MAX: Single = 8_192
# This limits the number of `*`, `?` and `[...]` of a glob pattern. With more, the command is refused.
PATTERN_WILDCARDS_MAX: Single = 256
# If the part of a glob pattern between two stars has a `?` or `[...]`, it matches at most this many bytes. With more,
# the pattern is refused.
PATTERN_PART_BYTES_MAX: Single = 128
# This limits the size of the name of a channel. PUBLISH and SUBSCRIBE refuse a longer one.
CHANNEL_BYTES_MAX: Single = 4_096
# This limits the number of subscribed patterns of one connection. Above it, PSUBSCRIBE is refused. A pattern that is
# slower to test counts several times: `*news*` 8 times, and `*n?ws*` 24 times.
CONNECTION_PATTERNS_MAX: Single = 20_000
# A gateway has at most this many different subscribed patterns, counted as for CONNECTION_PATTERNS_MAX. Above it,
# PSUBSCRIBE is refused.
GATEWAY_PATTERNS_MAX: Capped = 40_000
# This limits the size of the subscribed names of all gateways. Each counts once for each gateway, with 200 further
# bytes; a pattern counts four times. Above it, a subscription is refused.
SUBSCRIPTIONS_BYTES_MAX: Overflowing = 128 * 1024 * 1024
# This limits the size of the keys that one connection tracks, each with 1,024 further bytes. Above it, all are
# invalidated.
TRACKED_BYTES_MAX: Single = 32 * 1024 * 1024

# After so many bytes of replies, the rest of a pipeline waits until they are sent.
PIPELINE_REPLY_BYTES = 16 * 1024 * 1024
BRIEF_S = 0.01  # an execution that takes longer begins again, and pauses for other clients
BRIEF_STEPS = 32  # the steps of a computation between two checks of BRIEF_S
LONG_EXECUTIONS = 4  # This many executions can be paused at the same time, with their memory. Further ones wait.
SCAN_KEYS = 10_000  # SCAN uses this number in place of a larger COUNT.
SCAN_EXTRA_KEYS = 10  # SCAN returns this many keys beyond COUNT, if its reply then ends with a hash slot.
# A gateway remembers the last key for this many SCAN cursors that point into the middle of a hash slot.
SCAN_PLACES_MAX: Evicting = 2_000
SAMPLED_KEYS = 50  # RANDOMKEY picks from a sample of this many keys.
