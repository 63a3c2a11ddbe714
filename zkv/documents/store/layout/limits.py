"""The sizes of the store's pages, pieces, batches and caches.

Read them at the time of use, as `limits.PAGE_ROWS`: tests and the simulator make them small. None of them changes a
result, except the first ones, which refuse a command, and those of snapshots.
"""

from zkv import limits

DOCUMENT_BYTES_MAX = 16 * 1024 * 1024  # the BSON of one stored document; above it, error 10334
# The BSON of documents whose long values begin alike, in a query that an index sorts. Above it, error 292.
SORT_BYTES_MAX = 100 * 1024 * 1024
ATTEMPTS_MAX = 1_000  # the attempts of an operation that other writes interfere with; then it fails with WriteConflict
# The entries of one document in one index. Above it, error 67.
INDEX_ENTRIES_MAX = 100_000
# The entries that the write of one document adds and removes in all indexes together. Above it, error 67.
CHANGED_ENTRIES_MAX = limits.TRANSACTION_OPERATIONS_MAX - 1_000
VIEW_LEVELS_MAX = 20  # of views that read other views; above it, error 165
INDEXES_MAX = 200  # the indexes of a collection beside that of `_id`; above it, error 67
INDEX_FIELDS_MAX = 64  # the fields of one index; above it, error 13103
# The indexes of a sharded collection that one command creates. Above it, error 67.
SHARDED_INDEXES_MAX = 60
# The indexes in the life of a collection, with dropped ones. Above it, error 67.
COLLECTION_INDEXES_MAX = 2**16 - 1
INDEX_TTL_S_MAX = 2**31 - 1  # the `expireAfterSeconds` of an index; above it, error 67
# The paths of the changed fields in the event of an update. Above it, a change stream gets the event of a replacement.
EVENT_FIELDS_BYTES_MAX = 256 * 1024
# A document as it was before a change. Above it, the event has no `fullDocumentBeforeChange`.
EVENT_BEFORE_BYTES_MAX = 512 * 1024
# The name of a database. Above it, the error is InvalidNamespace.
DATABASE_BYTES_MAX = 63
# The names of a database and a collection together, with the dot. Above it, the error is InvalidNamespace.
NAMESPACE_BYTES_MAX = 255

# The collections that have lost one name, in which the repetition of a retryable write still finds its first answer.
# Above it, the repetition gets TransactionTooOld.
FORMER_COLLECTIONS_MAX = 100

# Reading
PAGE_ROWS = limits.SCAN_PAGE_ROWS_MAX  # of one page of a scan or of a pipeline
FIRST_PAGE_ROWS = 100  # while it is unknown how many documents match, or how large they are
PAGE_BYTES = 16 * 1024 * 1024  # of the documents of one page in memory
READ_ROWS = limits.BATCH_OPERATIONS_MAX  # keys of one read
READ_BYTES = 1024 * 1024  # what a read of several documents should return
RANGES_AT_ONCE = 16  # of an index, in one round trip
CELL_ROWS = 24  # entries of one scan for `$near`; a cell with more is divided
RANGES_MAX = 2_000  # of an index, for one query
MERGED_SCANS_MAX = 200  # that are merged into the order of a query; with more, its documents are sorted
MERGE_PAGE_ROWS = 20  # of the first page of each of many merged scans
BRANCHES_MAX = 1_000  # of an `$or` for which each branch gets an index
VARIANTS_MAX = 8  # of the plans for one `$or`, for the conditions on one array, and for the paths of a wildcard index
TRIAL_ROWS = 100  # entries of each plan that a query of a new shape probes; a plan with fewer needs no rival
TRIAL_RESULTS = 20  # that a probe finds, to estimate the cost of a higher limit
PROBE_FACTOR = 8  # entries of each plan that are probed for each document that the leading plan has read in vain
REPLAN_FACTOR = 10  # a remembered plan that reads so many times more in vain than when it won is measured again
CONTEST_ROWS_MAX = 200_000  # probed entries of one plan, and the results after which a query keeps its plan
UNION_FACTOR = 4  # a union with ranges of `_id` replaces the scan of so many times more documents than it has entries
ENTRIES_PER_DOCUMENT = 8  # that cost as much as one document that is read by its entry
SCANNED_PER_DOCUMENT = 2  # the same for the documents of a scan
SAMPLED_ROWS_MIN = 100  # `$sample` reads a collection with fewer documents, and SAMPLED_FACTOR more for each it wants
SAMPLED_FACTOR = 20
SEGMENT_ROWS = 4  # that one draw of `$sample` reads, at least; more if the map would have over SEGMENTS
SEGMENTS = 50_000
SAMPLE_ROWS = 100  # from which the size of a collection is estimated
MOMENT_ROWS = 900  # a read that needs more documents or index entries is large: see `at_one_moment`
MOMENT_BYTES = 16 * 1024 * 1024  # the same for their size
MOMENT_ATTEMPTS = 16  # of a small read, before it takes a snapshot; at least 1
# The rows that a large read takes from a snapshot, with those that it skips, or 20 times the rows that it needs. Above
# it, a read that has not asked for one moment shows none.
SNAPSHOT_ROWS_MAX = 100_000
SNAPSHOT_FACTOR = 20
# The rows of such a snapshot in memory. Above it, a read that has not asked for one moment shows none.
SNAPSHOT_BYTES_MAX = 100 * 1024 * 1024
SNAPSHOT_BLOCK_BYTES = 16 * 1024  # of the rows that `readConcern: snapshot` reads from its temporary file at once
VALIDATION_SLOTS = 65_536  # of the sums by which `validate` compares indexes with documents
VALIDATION_ENTRIES = 10_000  # that it keeps in memory to name the differences
RUN_BYTES = 16 * 1024 * 1024  # of the states of a document that a change stream computes from one stored state
CHECKPOINT_MS = 60_000  # between two positions that a change stream stores for `startAtOperationTime`
CHANGES_AT_ONCE = 25  # of a change stream; between these, other operations of the process go on

# Writing. A log entry also has conditions, counts and the rows of sessions.
WRITE_OPERATIONS = limits.BATCH_OPERATIONS_MAX - 40  # on documents and index entries in one log entry
WRITE_BYTES = limits.BATCH_BYTES_MAX - 64 * 1024  # of these operations
MODIFY_PAGE_ROWS = limits.BATCH_OPERATIONS_MAX - 10  # documents that `update_many` reads and writes together
EVICTED_ROWS = 300  # documents that the commit of one insert removes from a capped collection; further commits follow
BATCHED_STATEMENTS = 300  # of one command in one log entry
SESSION_OUTCOMES = 100  # with so many answers and errors in the row of a session, they move to a further row
QUEUE_JOBS = 100  # changes of one document by several callers in one log entry
BUILD_PAGE_ROWS = 450  # documents whose index entries are built together
GARBAGE_PAGE_ROWS = 100  # dropped collections and indexes that are listed at once
DROP_REQUESTS = 20  # with which a drop deletes rows; garbage collection deletes the others
LEASE_MS = 30_000  # after so long without its client, others finish an index build or roll back `$out`
COMMIT_ATTEMPTS = 60  # of a transaction that meets locks, or writes of documents that its searches do not find
RECHECKED_BYTES = 16 * 1024  # of rows that a transaction checks one by one; above this, it checks their buckets

# Transactions that are repeated after a conflict
REMEMBERED_KEY_BYTES = 8 * 1024  # of the keys that earlier attempts have written; the next one shares further keys
RESERVATION_REQUESTS = 3  # for the first read; then the attempt goes on without a reservation
REPEATED_SNAPSHOT_ROWS = 10_000  # that one without writes takes from a snapshot, unless a reservation was too short
REPEATED_SNAPSHOTS = 8  # of one client at a time
REPEATED_SNAPSHOT_MS = 100  # between two of them
WASTED_SNAPSHOT_MS = 10_000  # the same after one that was of no use

WILDCARD_PATH_BYTES = 256  # of a path in the entries of a wildcard index; it must not change while a table exists

# Large values. Stored headers depend on ROW_BYTES: it must not change while a table exists.
ROW_BYTES = limits.VALUE_BYTES_MAX - 64 * 1024  # larger values are written in pieces of this size, at most 256
PIECES_AT_ONCE = limits.BATCH_BYTES_MAX // limits.VALUE_BYTES_MAX

# Caches
CACHED_DOCUMENT_BYTES = 16 * 1024 * 1024  # of all recently written documents
CACHED_WRITE_OPERATIONS = 20  # the documents of a write with more operations are not cached
CACHED_SEGMENT_BYTES = 16 * 1024 * 1024  # of the maps for `$sample`
CACHED_LOOKUPS = 20_000  # in indexes
CACHED_LOOKUP_IDS = 3  # a lookup that finds more documents is not cached
CACHED_LARGE_READS = 500
CACHED_PLANS = 5_000  # shapes of queries
CACHED_SESSIONS = 10_000
CACHED_SESSION_BYTES = 64 * 1024  # a larger row of a session is not cached
