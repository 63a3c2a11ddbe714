"""The limits of clients, nodes and coordinators. Names end with the unit. Their relations are asserted on import."""

# Requests. Checked by the client and again by the node.
KEY_BYTES_MAX = 4 * 1024  # of a key; above this: TooLarge
LARGE_VALUE_BYTES_MAX = 512 * 1024 * 1024  # of a value; above this: TooLarge
VALUE_BYTES_MAX = 1024 * 1024  # of a value in one row; a larger one is stored in pieces
PIECE_BYTES = 1024 * 1024  # of one piece of a large value
PIECES_MAX = 512  # of one value
UPLOAD_IDLE_MS = 600_000  # the pieces of an unfinished upload are deleted this long after the last one
REPLACED_PIECES_MS = 2_000  # how long the pieces of a replaced or deleted value can still be read
BATCH_OPERATIONS_MAX = 1_000  # of one request to a shard, and of one transaction on the same key; a batch is split
BATCH_BYTES_MAX = 4 * 1024 * 1024  # of the keys and values of these operations, and of one round of a batch
ROUND_ROWS_MAX = 4_000  # that a batch has in flight; it sends further ones in further rounds, each with the timeout
TRANSACTION_OPERATIONS_MAX = 250_000  # reads and writes of one transaction; above this: TooLarge
TRANSACTION_BYTES_MAX = 64 * 1024 * 1024  # of one transaction, with 24 for each operation; above this: TooLarge
TRANSACTION_SHARDS_MAX = 4_096  # that one transaction uses; above this: TooLarge
PART_OPERATIONS_MAX = BATCH_OPERATIONS_MAX  # a transaction with more is sent in parts of this size
PART_BYTES_MAX = 1024 * 1024  # of one part, unless the operations on one key have more
PART_MS = 50  # each part extends the time after which the locks of its transaction count as abandoned
TIMED_PART_BYTES = 128 * 1024  # so many bytes extend it as much as a further part
PARTS_MS_MAX = 30_000  # the most time that all parts add
TIMEOUT_EXTENSION_MS_MAX = 300_000  # after each part, a commit has its timeout again, up to so much more in all
SPLIT_PREPARED_BYTES = 8 * 1024 * 1024  # a shard with more prepared writes is split after their transactions
PREPARED_BYTES_PER_NODE_MAX = 256 * 1024 * 1024  # of prepared writes; above this, further parts get Overloaded
PREPARED_PER_SHARD_MAX = 4_096  # transactions with locks; above this: Overloaded
SCAN_PAGE_ROWS_MAX = 1_000  # of one page of a scan; the next page follows
SCAN_PAGE_BYTES_MAX = 1024 * 1024  # of one page of a scan; a single row may be larger
TABLE_NAME_CHARACTERS_MAX = 64  # of the name of a table
SHARDS_PER_TABLE_MAX = 4_096  # of a new table; splits add more until the shard map is full
QUOTAS_MAX = 1_000  # tables with a quota; above this: TooLarge
EVICTION_SAMPLE_ROWS = 16_384  # adjacent rows of a shard, of which a quarter can be evicted
REPLICAS_MAX = 7  # of each shard
DEFAULT_REPLICAS = 3  # of each shard, if there are enough nodes
SPLIT_POINTS_BYTES_MAX = 1024 * 1024  # of the split points of a new table
DEADLINE_MS_MAX = 600_000  # of one request of a client
USER_NAME_CHARACTERS_MAX = 64  # of the name of a user or role
ACCESS_POLICY_BYTES_MAX = 1024 * 1024  # of all users and roles, about 5,000 users; each node gets them in one frame
LOG_QUEUE_BYTES_MAX = 4 * 1024 * 1024  # of lines that wait for a log's reader or disk; the oldest ones are dropped
AUDIT_TEXT_BYTES_MAX = 256  # of a name or another text in the audit log; a longer one is cut
TTL_MS_MAX = 100 * 365 * 86_400_000  # of the TTL of a row
ENDS_PER_SHARD_MAX = 100_000  # rows with a TTL in a shard with a replica on a node of 0.2.0; otherwise no limit
KEEP_CHANGES_MS_MAX = 30 * 86_400_000  # how long a shard keeps changes for changefeeds
KEPT_CHANGES_BYTES = 64 * 1024 * 1024  # of one shard; above this, the oldest ones are dropped
KEPT_CHANGES_STEPS = 16  # a sixteenth of them is dropped at a time

# The deletion of expired rows. Replicas apply the first three, so they must be the same on all nodes.
EXPIRE_KEYS_MAX = 1_000  # rows that one log entry deletes
EXPIRE_READ_BYTES = 4 * 1024 * 1024  # of these rows; the next entry has the others
GONE_ROWS_MAX = 10_000  # expired rows, not yet deleted, in a range that a transaction has read; more conflict
EXPIRY_HEAP_KEYS = 100_000  # the earliest expiry times that a node keeps in memory; a scan finds the others
EXPIRY_SCAN_ROWS = 1_000  # that this scan reads in one turn
COUNTED_ROWS = 2_000  # for one request, while a leader counts the keys of a Redis database for the first time
SCAN_TOMBSTONES = 4_000  # about so many deleted rows does a background scan pass in one turn; others 8 times more

# Work queues of the Python client.
QUEUE_NAME_CHARACTERS_MAX = 200  # of the name of a queue; a longer one is refused
QUEUE_DELAY_MS_MAX = 10 * 365 * 86_400_000  # of the delay or the lease of a job; a longer one is refused
QUEUE_BACKOFF_MS_MAX = 3_600_000  # the delay between the attempts of a job doubles up to this
QUEUE_FREE_INTERRUPTS_MAX = 3  # interrupts and cancellations of the blocks of one job; further ones count as attempts
QUEUE_ERROR_CHARACTERS_MAX = 1_000  # of the error in a dead letter; a longer one is cut

# Frames. libzmq refuses larger ones and closes the connection (MAXMSGSIZE, per frame).
FRAME_BYTES_MAX = 8 * 1024 * 1024  # of one message between processes
MAP_BYTES_MAX = 7 * 1024 * 1024  # of the shard map, about 50,000 shards; then no shard is split and no table created
SHARD_MAP_BYTES = 256  # of the shard map that are reserved for each new shard, beside its keys
MAP_BYTES_PER_TURN = 4 * 1024 * 1024  # of whole maps that a coordinator sends in one turn; at least one map is sent
SHARDS_PER_TURN = 2_500  # that a coordinator examines in one turn, for each decision that needs all shards
REGISTRATION_MAP_BYTES_MAX = 64 * 1024  # a larger map is not sent to a node that registers again and has it already
FRAME_GROUPS_MAX = 4_096  # of requests to shards in one message

# Sessions: the results that a shard keeps for each client, so that a retry is applied once (rules 12, 13).
WINDOW_SEQUENCES = 4_096
PARTS_WINDOW_SEQUENCES = 262_144  # of the sessions of transactions in parts
# How far the timestamp of a client id may lie ahead of the leader's clock. It bounds how far a session floor can rise.
CLIENT_ID_AHEAD_MS_MAX = 100 * 365 * 86_400_000
SESSIONS_PER_SHARD_MAX = 16_384  # clients whose results a shard keeps for their retries
SESSION_BYTES_PER_SHARD_MAX = 8 * 1024 * 1024  # of the results that a shard keeps for retries

# Replication.
APPEND_BYTES_MAX = 1024 * 1024  # of the entries in one append; at least one entry is always sent
INFLIGHT_BYTES_PER_PEER_MAX = 4 * 1024 * 1024  # sent by one replica and not acknowledged
UNCOMMITTED_BYTES_PER_SHARD_MAX = 16 * 1024 * 1024  # of writes that wait for a majority; above this: Overloaded
ENTRY_BYTES_MAX = 5 * 1024 * 1024  # of one entry of the Raft log
# Applied entries kept for followers; a follower that needs older ones gets a snapshot
LOG_CACHE_BYTES_PER_NODE_MAX = 32 * 1024 * 1024
SNAPSHOT_CHUNK_BYTES = 128 * 1024
SNAPSHOT_CHUNK_ROWS = 150  # small rows cost CPU by their number: this many take about 1 ms
SNAPSHOT_CREDIT_CHUNKS = 8
# After this many bytes, a node cuts no more chunks in this turn, so that requests are not delayed
SNAPSHOT_TURN_BYTES = 16 * 1024
SNAPSHOT_DIGESTS_PER_CHUNK = 16  # of a chunk that the receiver may have already; each digest is compared separately
RESUME_CREDIT_CHUNKS = 3  # digests compared at a time
PARTIAL_SNAPSHOT_TTL_MS = 600_000  # how long a partial snapshot is kept without a new stream
SNAPSHOT_RATE_BYTES_MIN = 1024 * 1024  # per second; below this rate, a stream would time out between two chunks
SPLIT_LOG_BYTES_MAX = 8 * 1024 * 1024  # log that a checkpoint retains for voters that lack a split
CATCH_UP_LOG_BYTES_MAX = 96 * 1024 * 1024  # log that a node retains while a learner installs a snapshot and catches up

# Replies and memory of a node.
PENDING_WRITE_BYTES_PER_NODE_MAX = 64 * 1024 * 1024  # accepted requests without a reply; above this: Overloaded
REPLY_BYTES_PER_TURN_MAX = 1024 * 1024  # rows for one client; a single reply may be larger
SMALL_REPLY_BYTES = 4 * 1024  # such a reply is also sent after large ones, so that it does not wait for them
READ_BYTES_PER_TURN = 12 * 1024 * 1024  # rows for one client, with those that did not fit; then no more are read
LARGE_READS_IN_FLIGHT = 8  # of a client for one shard, among those that a node has refused before
DRAIN_BYTES_MAX = 256 * 1024  # read from one socket in one turn, so that snapshot chunks do not delay requests
PEER_QUEUE_MESSAGES = 10_000
CLIENT_LANES = 8  # threads of a synchronous client that send and receive by themselves; further ones share frames
LANE_CONNECTIONS_MAX = 64  # of these threads together, beside the client's one connection to each process
CONNECTED_NODES_MAX = 32  # in a cluster with more nodes, a client connects to a node when it first needs it
CONNECTIONS_MAX = 10_000  # to a coordinator or node; half of them from one address
CLIENT_QUEUE_MESSAGES = 512  # replies that one client has not read; further ones are dropped, and the client retries
SEND_BUFFER_BYTES_PER_CLIENT_MAX = 8 * 1024 * 1024  # of replies that one client has not read; further ones are dropped
# Of the unread replies of all clients; above this, each client's buffer shrinks to SEND_BUFFER_BYTES_MIN
SEND_BUFFER_BYTES_MAX = 256 * 1024 * 1024
SEND_BUFFER_BYTES_MIN = 1024 * 1024  # or one larger reply
SEND_BUFFER_BYTES_PER_PEER_MAX = (
    64 * 1024 * 1024
)  # of unsent messages to one node; further ones are dropped and retried
SEND_BUFFER_TRACKED_BYTES = 256 * 1024  # precision with which unread bytes are tracked
UNREAD_REPLY_FRAMES = 16  # that a client takes from one node before it has processed them; the node keeps the others
RECEIVE_BYTES = 4 * 1024 * 1024  # that a client processes of one node in one turn

# Memory of a gateway, or of a program with queries of documents. See zkv.budget.

# The memory of all queries, cursors, transactions, Redis commands and HTTP replies of a process, and of its connections
# above their own share. Above it, large requests get error 146, LOADING or 429.
WORK_BYTES_MAX = 512 * 1024 * 1024
WORK_RESERVE_BYTES = 64 * 1024 * 1024  # the last part of WORK_BYTES_MAX, which only small work can use
SMALL_WORK_BYTES = 64 * 1024

# Time, in milliseconds.
HEARTBEAT_MS = 100
COMMIT_NOTIFY_MS = 100  # a commit without a following append is announced at the next multiple of this
# Entries go to all voters if they are not committed by this time, or much later than usual.
THRIFTY_TIMEOUT_MS = 10
THRIFTY_BYTES_MAX = 64 * 1024  # deferred entries for one voter above this are sent, committed or not
ELECTION_MS_MIN = 600  # a follower waits for this to twice this
LEASE_MS = 500
LEASE_DRIFT_MS = 50  # maximum difference of two clocks over one lease (10 %)
HIBERNATE_AFTER_MS = 1_000  # a shard without requests for this long hibernates: its heartbeats stop
REGISTER_MS = 250  # interval of a node's heartbeats to the coordinator
NODE_DOWN_MS = 1_500  # a node without heartbeats for this long is marked down
GRACE_MS_MAX = 7 * 24 * 3_600_000  # how long a node may be down before its replicas are rebuilt elsewhere

# Read caches. Above a limit, reads are served but not cached.
CACHE_RENEW_MS = 150  # how often a cache renews its leases
CACHE_IDLE_MS = 2_000  # a cache gives up the keys of a shard that it has not read for this long
CACHE_BYTES_MIN = 4_096  # of a cache
CACHE_ROW_BYTES = 384  # what a cache counts for a row, beside its key and value
CACHE_HITS_MIN = 2  # a key that another client writes after fewer hits is not cached for CACHE_BYPASS_MS
CACHE_BYPASS_MS = 10_000
CACHE_BYPASSED_KEYS_MAX = 4_096  # often written keys that a cache remembers
HOLDERS_PER_SHARD_MAX = 64  # caches that have keys of one shard
GRANTS_PER_HOLDER_MAX = 100_000  # keys that one cache has from one node
GRANT_BYTES_PER_NODE_MAX = 64 * 1024 * 1024  # of a node's records of cached keys, with 128 for each key

# Reservations, by which a repeated transaction delays other writes. Above a limit, it runs without one.
RESERVATION_MS = 1_000  # the longest time of a reservation, and the longest wait of a write for reservations
RESERVATION_WAIT_MS = 3_000  # the longest wait of a transaction for its turn
RESERVED_KEYS_MAX = 10_000  # that one attempt of a transaction reserves
RESERVED_RANGES_MAX = 16  # of one request to a shard; more become one range that covers them
RESERVATIONS_PER_SHARD_MAX = 1_024  # held or asked for; the same limit holds for their ranges
RESERVATION_BYTES_PER_NODE_MAX = 32 * 1024 * 1024  # of a node's records of reserved keys, with 128 for each key

# Moving replicas.
MOVES_PER_NODE_MAX = 64  # the highest setting for replicas that move to or from one node at a time
REPAIRS_PER_NODE_MAX = 8  # lost replicas rebuilt on one node at a time, whatever the limit on moves

# Splits of shards of range tables. The cluster settings can change these defaults.
SPLIT_BYTES = 64 * 1024 * 1024  # larger shards are split; this size doubles as the cluster gets more shards
SPLIT_DOUBLING_SHARDS_PER_NODE = 256  # the split size doubles with each this many shards for each node
SPLIT_DOUBLING_SHARDS_MAX = 4_096  # in a larger cluster, it doubles with each this many shards
SPLIT_BYTES_DOUBLED_MAX = 8 * 1024 * 1024 * 1024  # the doubling ends here
SPLIT_BYTES_MIN = 64 * 1024
SPLIT_REQUESTS = 1_000  # per second; shards with more requests may be split

# Merges of shards of range tables. The cluster settings can change these defaults.
MERGE_BYTES = 16 * 1024 * 1024  # larger shards are not merged
HOT_MS = 20_000  # a shard above SPLIT_REQUESTS for this long is split
COLD_MS = 3_600_000  # neighbours that are small and idle for this long are merged

# Leaders of nodes that compete for the cores of a machine gather on one of them.
GATHER_REQUESTS = 100  # per second; with fewer, the nodes of a machine are at rest
GATHER_AFTER_MS = 2_000  # of competition
GATHER_HOLD_MS = 90_000  # without competition; then the leaders spread again
IDLE_CPU_REPORT_MS = 10_000  # between two reports of a node at rest

# Disk.
LOG_SEGMENT_BYTES = 32 * 1024 * 1024
LOG_CHECKPOINT_BYTES = 64 * 1024 * 1024  # log size since the last checkpoint that triggers the next one
DISK_STALL_MS = 1_000  # a flush that takes longer makes the node transfer its leaderships
BOOKKEEPING_BYTES = 1024 * 1024  # a full table accepts bookkeeping on each node up to this plus its quota (rule 53)
FULL_DISK_BOOKKEEPING_BYTES = 8 * 1024 * 1024  # of the reserve that renewals and bookkeeping can use (rule 6)
DISK_RESERVE_BYTES = 64 * 1024 * 1024  # the least free space that a node keeps; it grows with the data (rule 6)

assert LEASE_MS + LEASE_DRIFT_MS < ELECTION_MS_MIN, "a lease must end before another leader can be elected (rule 8)"
assert HEARTBEAT_MS * 3 < LEASE_MS, "one lost heartbeat must not cost the lease"
assert BATCH_BYTES_MAX + VALUE_BYTES_MAX <= ENTRY_BYTES_MAX < FRAME_BYTES_MAX
assert PIECES_MAX * PIECE_BYTES == PIECES_MAX * VALUE_BYTES_MAX == LARGE_VALUE_BYTES_MAX
assert 3 * SPLIT_POINTS_BYTES_MAX + SHARD_MAP_BYTES * SHARDS_PER_TABLE_MAX <= ENTRY_BYTES_MAX, "one entry has a table"
assert MAP_BYTES_MAX + 1024 * 1024 <= FRAME_BYTES_MAX, "the nodes, and the learners of moves, need room too"
assert KEY_BYTES_MAX + VALUE_BYTES_MAX < BATCH_BYTES_MAX
assert FRAME_BYTES_MAX <= SEND_BUFFER_BYTES_PER_CLIENT_MAX, "the largest reply must fit"
assert 0 < RESUME_CREDIT_CHUNKS <= SNAPSHOT_CREDIT_CHUNKS
assert REGISTER_MS * 4 < NODE_DOWN_MS
assert PART_OPERATIONS_MAX <= BATCH_OPERATIONS_MAX <= WINDOW_SEQUENCES
assert TRANSACTION_OPERATIONS_MAX + 2 * TRANSACTION_SHARDS_MAX <= PARTS_WINDOW_SEQUENCES
