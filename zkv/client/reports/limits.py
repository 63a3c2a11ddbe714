"""The limits of reports in SQL. They hold for each process that calls `app.sql`."""

from zkv.limit_kinds import Evicting, Single

# All reports of a process and their copies use at most this much memory, unless the variable ZKV_SQL_MEMORY_MB sets
# another bound. Half of it keeps copies, of which the least recently used goes first. One query works in an eighth.
# What does not fit spills to a temporary folder. A step that cannot spill, such as `list`, raises TooLarge.
MEMORY_BYTES_MAX: Evicting = 1024 * 1024 * 1024
MEMORY_BYTES_MIN = 256 * 1024 * 1024  # with less, DuckDB cannot sort or group
OPEN_REPORTS_MAX: Single = 16  # At most this many reports load or run at once, each on another copy. Further ones wait.
QUERIES_MAX: Single = 4  # At most this many reports compute at once. Further ones wait.
# A query of a large copy uses at most this many threads. All other copies then compute in the threads of their callers.
THREADS_MAX: Single = 4
# The decimals of one report have at most this many digits: the most that any has before the point, plus the most that
# any has after it. With more, the report raises CodecError or InvalidRequest.
DECIMAL_DIGITS_MAX: Single = 38
STRUCT_LEVELS_MAX: Single = 8  # Nested models are structs down to this level. Deeper and recursive ones are JSON.
