"""Limits of the query language: filters, projections, updates, expressions and pipelines.

Read them at the time of use, as `limits.ARRAY_VALUES_MAX`: tests make them small. Sizes in memory are estimates.
"""

_MIB = 1024 * 1024

# Memory
EXPRESSION_BYTES_MAX = 192 * _MIB  # of memory for the expressions on one document; above it, error 146
# Of BSON in one group, window partition, `$facet` or joined array, and in a sort or all groups with
# `allowDiskUse: false`. Above it, error 292.
STAGE_BYTES_MAX = 100 * _MIB
SPILL_BYTES = 32 * _MIB  # of memory for one sort, `$group` or join; further documents go to a temporary file
SPILL_CHUNK_BYTES = 128 * 1024  # of memory for the documents that are read from such a file at once
SPILL_FILE_BYTES_MAX = 32 * 1024 * _MIB  # of one temporary file; above it, error 14031
JOIN_VALUES = 1_000  # that a join searches with one query
SMALL_OPERATION_BYTES = 4 * _MIB  # an operation that has used no more can use the reserve of zkv.budget

# Values
RESULT_BYTES_MAX = 16 * _MIB + 16 * 1024  # of BSON in a computed document; above it, error 10334
STRING_BYTES_MAX = 16 * _MIB  # of a computed string; above it, error 10334
ARRAY_VALUES_MAX = 4_000_000  # of a computed array; above it, error 146
PADDING_VALUES_MAX = 1_500_000  # nulls that an update adds to an array to reach a position; above it, error 34
DOCUMENT_LEVELS_MAX = 100  # of objects and arrays in a stored document, a filter or a pipeline; above it, error 15
RESULT_LEVELS_MAX = 200  # of objects and arrays in a computed document, and parts of a path; above it, error 15
DATE_FORMAT_CHARACTERS_MAX = 2_000  # of the format of a date; above it, error 2
DATE_CHARACTERS_MAX = 500  # of a date as text without a format; above it, error 238
SORT_FIELDS_MAX = 32  # of one sort order; above it, error 13103
TEXT_SEARCH_BYTES_MAX = 64 * 1024  # of the `$search` of `$text`; above it, error 2
# Of a string that a collation of ICU compares or indexes, in the normal form NFKD. Of many accents on one letter, n
# count as n * n / 2 more. Above it, error 146.
ICU_CHARACTERS_MAX = 500_000
TIBETAN_MARKS_MAX = 100  # combining marks in a row after U+0F71, in a built-in collation; above it, error 2
PIPELINE_STAGES_MAX = 1_000  # of one pipeline; above it, error 7749501

# Lines and polygons on the sphere

# Of one line, or one polygon with its holes. Above it, error 2, or 16755 for a write to a `2dsphere` index.
SHAPE_VERTICES_MAX = 100_000
POLYGON_RINGS_MAX = 4_000  # of one polygon; above it, the same errors
# Pairs of edges that lie side by side, in one polygon or in two that are compared. A star of 2,000 edges can have so
# many; a border has next to none. Above it, the same errors.
EDGE_PAIRS_MAX = 4_000_000
QUERY_VERTICES_MAX = 500_000  # of all shapes in the filters of one query or pipeline; above it, error 2

# Regular expressions
PATTERN_CHARACTERS_MAX = 32_764  # of a regular expression; above it, error 51091
PATTERN_LEVELS_MAX = 50  # of nested groups in a regular expression; above it, error 51091
PATTERN_REPETITIONS_MAX = 65_535  # in a quantifier such as `{2,5}`; above it, error 51091
# Ranges in all character classes of a regular expression; `\p{L}` has about 1,000. Above it, error 51091.
PATTERN_RANGES_MAX = 20_000
# That a regular expression with groups to return, back references or lookarounds can need for one text in the worst
# case. Above it, error 146.
PATTERN_STEPS_MAX = 5_000_000

# On an event loop, a computation pauses after this time, or after this many steps if the clock is simulated.
SLICE_S = 0.002
SLICE_STEPS = 20_000
