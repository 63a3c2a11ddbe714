"""The limits of reports in SQL. They hold for each process that calls `app.sql`."""

from zkv.limit_kinds import Evicting, Single

# All reports of a process and their copies use at most this much memory, unless the variable ZKV_SQL_MEMORY_MB sets
# another bound. Half of it keeps copies, of which the least recently used goes first. One query works in an eighth.
# What does not fit spills to a temporary folder. A step that cannot spill, such as `list`, raises TooLarge.
MEMORY_BYTES_MAX: Evicting = 1024 * 1024 * 1024
MEMORY_BYTES_MIN = 256 * 1024 * 1024  # with less, DuckDB cannot sort or group
# A copy counts at least this much. So 102 small copies fit by default, and one more for each further 10 MiB.
COPY_BYTES_MIN: Single = 5 * 1024 * 1024
OPEN_REPORTS_MAX: Single = 16  # At most this many reports load or run at once, each on another copy. Further ones wait.
QUERIES_MAX: Single = 4  # At most this many reports compute or are checked at once. Further ones wait.
# A query of a large copy uses at most this many threads. All other copies then compute in the threads of their callers.
THREADS_MAX: Single = 4
# The decimals of one field have at most this many digits: the most that any has before the point, plus the most that
# any has after it. So has each result. With more, the report raises CodecError or InvalidRequest.
DECIMAL_DIGITS_MAX: Single = 38
STRUCT_LEVELS_MAX: Single = 8  # Nested models are structs down to this level. Deeper and recursive ones are JSON.
PARAMETERS_MAX: Single = 10_000  # A query has at most this many parameters. With more, the report raises TooLarge.
VALUES_MAX: Single = 200_000  # A report has at most this many values, with each item of a list.
# The query and its values have at most this many characters or bytes. Near these three limits, the check needs the
# default memory.
TEXTS_LENGTH_MAX: Single = 8_000_000
# A function such as `repeat`, or `range` outside FROM, builds at most this much from constants. An item of a list
# counts 8 bytes. With more, the report raises TooLarge.
GENERATED_BYTES_MAX: Single = 2_000_000
GENERATED_ROW_BYTES_MAX: Single = 32_000  # It builds at most this much for a row, if it reads a column.
