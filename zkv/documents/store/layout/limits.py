"""The sizes of the store's pages, pieces, batches and caches.

Read them at the time of use, as `limits.PAGE_ROWS`, because tests and the simulator make them small. The limits in the
first section refuse a command or shorten a change event.
No other limit changes a result.
"""

from zkv import limits
from zkv.limit_kinds import Single

# A stored document has at most this much BSON. More fails with error 10334.
DOCUMENT_BYTES_MAX: Single = 16 * 1024 * 1024
# An index orders long values only by their beginning, so a query sorts documents whose values begin alike in memory.
# More BSON than this fails with error 292.
SORT_BYTES_MAX: Single = 100 * 1024 * 1024
# An operation that other writes interfere with is tried this many times. Then it fails with WriteConflict.
ATTEMPTS_MAX: Single = 1_000
# This limits the number of entries of one document in one index. Above it, the error is 67.
INDEX_ENTRIES_MAX: Single = 100_000
# This limits the number of entries that the write of one document adds and removes in all indexes together. Above it,
# the error is 67.
CHANGED_ENTRIES_MAX: Single = limits.TRANSACTION_OPERATIONS_MAX - 1_000
VIEW_LEVELS_MAX: Single = 20  # Views that read other views nest at most this deep. More fails with error 165.
# A collection has at most this many indexes beside the index of `_id`. More fail with error 67.
INDEXES_MAX: Single = 200
INDEX_FIELDS_MAX: Single = 64  # An index has at most this many fields. More fail with error 13103.
# This limits the number of indexes of a sharded collection that one command creates. Above it, the error is 67.
SHARDED_INDEXES_MAX: Single = 60
# The values of a shard key that places a document, as BSON. In other collections, `documentKey` omits larger values.
SHARD_KEY_BYTES_MAX: Single = 32 * 1024
# This limits the number of indexes in the life of a collection, with dropped ones. Above it, the error is 67.
COLLECTION_INDEXES_MAX: Single = 2**16 - 1
INDEX_TTL_S_MAX = 2**31 - 1  # The `expireAfterSeconds` of an index is at most this. More fails with error 67.
# This limits the size of the paths of the changed fields in the event of an update. Above it, a change stream gets the
# event of a replacement.
EVENT_FIELDS_BYTES_MAX: Single = 256 * 1024
# This limits the size of a document as it was before a change. Above it, the event has no `fullDocumentBeforeChange`.
EVENT_BEFORE_BYTES_MAX: Single = 512 * 1024
# This limits the size of the name of a database. Above it, the error is InvalidNamespace.
DATABASE_BYTES_MAX: Single = 63
# This limits the size of the names of a database and a collection together, with the dot. Above it, the error is
# InvalidNamespace.
NAMESPACE_BYTES_MAX: Single = 255

# A retried write finds its first answer even if its collection was dropped or renamed meanwhile, among this many former
# collections of that name. Beyond them, the retry gets TransactionTooOld.
FORMER_COLLECTIONS_MAX: Single = 100

# Reading
PAGE_ROWS = limits.SCAN_PAGE_ROWS_MAX  # One page of a scan or of a pipeline has this many rows.
FIRST_PAGE_ROWS = 100  # A page has this many rows while the number or the size of the matching documents is unknown.
PAGE_BYTES = 16 * 1024 * 1024  # The documents of one page use this much memory.
READ_ROWS = limits.BATCH_OPERATIONS_MAX  # keys of one read
READ_BYTES = 1024 * 1024  # what a read of several documents should return
TALLIED_SKIP_MIN = 300  # The nodes do a skip from this size on. A shorter one is faster without a further request.
RANGES_AT_ONCE = 16  # One round trip reads this many ranges of an index.
CELL_ROWS = 24  # entries of one scan for `$near`; a cell with more is divided
# A query reads at most this many ranges of one index. With more, it reads wider ranges and filters the documents.
RANGES_MAX: Single = 2_000
# A query merges at most this many index scans to get its sort order. With more, it sorts the documents.
MERGED_SCANS_MAX: Single = 200
MERGE_PAGE_ROWS = 20  # If many scans are merged, the first page of each has this many rows.
# Each branch of an `$or` can use an index of its own, if the `$or` has at most this many branches.
BRANCHES_MAX: Single = 1_000
# The query planner considers at most this many plans for one `$or`, for the conditions on one array, and for the paths
# of a wildcard index.
VARIANTS_MAX: Single = 8
TRIAL_ROWS = 100  # entries of each plan that a query of a new shape probes; a plan with fewer needs no rival
TRIAL_RESULTS = 20  # A probe finds this many results, to estimate the cost of a higher limit.
PROBE_FACTOR = 8  # entries of each plan that are probed for each document that the leading plan has read in vain
REPLAN_FACTOR = 10  # a remembered plan that reads so many times more in vain than when it won is measured again
# A running query compares its plan with other plans until it has about this many results, or has read this many rows in
# vain. Then it keeps its plan.
CONTEST_ROWS_MAX: Single = 200_000
UNION_FACTOR = 4  # a union with ranges of `_id` replaces the scan of so many times more documents than it has entries
ENTRIES_PER_DOCUMENT = 8  # This many index entries cost as much as one document that is read by its entry.
SCANNED_PER_DOCUMENT = 2  # This many documents of a scan cost as much as one document that is read by its entry.
SAMPLED_ROWS_MIN = 100  # `$sample` reads a collection with fewer documents, and SAMPLED_FACTOR more for each it wants
SAMPLED_FACTOR = 20
SEGMENT_ROWS = 4  # One draw of `$sample` reads at least this many rows, and more if the map would exceed SEGMENTS.
SEGMENTS = 50_000
SAMPLE_ROWS = 100  # The size of a collection is estimated from this many rows.
MOMENT_ROWS = 900  # a read that needs more documents or index entries is large: see `at_one_moment`
MOMENT_BYTES = 16 * 1024 * 1024  # A read whose documents or index entries exceed this size is large too.
MOMENT_ATTEMPTS = 16  # A small read is tried this many times before it takes a snapshot. It must be at least 1.
CONTENDED_READS = 16  # After a large read has needed a snapshot, so many reads of the same range begin on one.
VALIDATION_SLOTS = 65_536  # `validate` compares indexes with documents by this many checksums.
VALIDATION_ENTRIES = 10_000  # `validate` keeps this many entries in memory to name the differences.
RUN_BYTES = 16 * 1024 * 1024  # A change stream computes this much of a document's states from one stored state.
REGISTRATION_MS = 60_000  # A change stream of one collection records at this interval that it runs.
HELD_CHANGES_BYTES = 64 * 1024 * 1024  # A change stream that waits for a shard reads further changes again later.
CHANGES_AHEAD_BYTES = 8 * 1024 * 1024  # A change stream stops reading its own feed ahead once it holds this much.
CHANGES_AT_ONCE = 25  # After this many changes of a change stream, other operations of the process go on.
COPY_BATCH_ROWS = 10_000  # A batch for the copy of a report is complete with this many documents.
COPY_BATCH_BYTES = 8 * 1024 * 1024  # It is also complete with this size.
COPY_SCANS_AT_ONCE = 64  # One round trip of its load reads pages of at most this many buckets.

# Writing. A log entry also has conditions, counts and the rows of sessions.

# One log entry has this many operations on documents and index entries.
WRITE_OPERATIONS = limits.BATCH_OPERATIONS_MAX - 40
WRITE_BYTES = limits.BATCH_BYTES_MAX - 64 * 1024  # The operations of one log entry have this size.
MODIFY_PAGE_ROWS = limits.BATCH_OPERATIONS_MAX - 10  # documents that `update_many` reads and writes together
EVICTED_ROWS = 300  # documents that the commit of one insert removes from a capped collection; further commits follow
BATCHED_STATEMENTS = 300  # This many statements of one command share a log entry.
SESSION_OUTCOMES = 100  # with so many answers and errors in the row of a session, they move to a further row
QUEUE_WRITES = 100  # This many callers with the same `_id` or query share a commit.
PRESENT_TIME_MS = 86_400_000  # Writes share a search if their filters differ only in bounds this near to the present.
TURNS_MS = 3_000  # After a conflict, writes with the same query take turns with other processes for this long.
BUILD_PAGE_ROWS = 950  # documents whose index entries are built together
BUILD_CONFLICTS = 8  # After this many changed documents in one page, an index build reads a new and smaller page.
# After this long without its builder, another client can continue an index build. Each step has its own conditions, so
# a slow client that has lost its lease replaces nothing (rule 43).
BUILD_LEASE_MS = 5_000
EXPIRY_COLLECTIONS = 250  # One round checks this many collections for writes that affect a TTL index.
EXPIRED_ENTRIES = 800  # If fewer documents have expired, the counts and skips of an app still need only index entries.
EXPIRY_TURN_ROWS = (
    2_000  # After this many expired documents in an index of a tenant, the other tenants get their turns.
)
TIDIED_COLLECTIONS = 50  # One round checks this many collections for abandoned work.
GARBAGE_PAGE_ROWS = 100  # dropped collections and indexes that are listed at once
DROP_REQUESTS = 20  # A drop deletes rows with this many requests. Garbage collection deletes the other rows.
TENANT_DROP_REQUESTS = 200  # The drop of a tenant does so with this many.
LEASE_MS = 30_000  # after so long without its client, others roll back `$out` or a restore
# A commit is tried this many times if it meets locks, or writes of documents that its searches do not find.
COMMIT_ATTEMPTS = 60

# Transactions that are repeated after a conflict

# A repetition remembers this much of the keys that earlier attempts have read, and of those that they have written.
REMEMBERED_KEY_BYTES = 8 * 1024
# The first read asks for its reservation this many times. Then the attempt goes on without one.
RESERVATION_REQUESTS = 3
REPEATED_SNAPSHOTS = 8  # The repeated transactions of one client have this many snapshots at a time.
REPEATED_SNAPSHOT_MS = 100  # Two snapshots of repeated transactions are at least this far apart.
WASTED_SNAPSHOT_MS = 10_000  # After a snapshot that was of no use, the next one waits for this long.

# The entries of a wildcard index store this much of a path. It must not change while a table exists.
WILDCARD_PATH_BYTES = 256

# Large values. Stored headers depend on ROW_BYTES: it must not change while a table exists.
ROW_BYTES = limits.VALUE_BYTES_MAX - 64 * 1024  # larger values are written in pieces of this size, at most 256
PIECES_AT_ONCE = limits.BATCH_BYTES_MAX // limits.VALUE_BYTES_MAX

# Caches
CACHED_COLLECTIONS = 30_000  # A client caches this many collections, and as many states of their declared indexes.
CACHED_DOCUMENT_BYTES = 16 * 1024 * 1024  # The cache of recently written documents has this size.
CACHED_WRITE_OPERATIONS = 20  # the documents of a write with more operations are not cached
CACHED_SEGMENT_BYTES = 16 * 1024 * 1024  # The cache of the maps for `$sample` has this size.
CACHED_LOOKUPS = 20_000  # This many lookups in indexes are cached.
CACHED_LOOKUP_IDS = 3  # a lookup that finds more documents is not cached
CACHED_LARGE_READS = 500
CACHED_PLANS = 5_000  # shapes of queries
CACHED_SESSIONS = 10_000
CACHED_SESSION_BYTES = 64 * 1024  # a larger row of a session is not cached
