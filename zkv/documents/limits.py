"""Limits of the query language: filters, projections, updates, expressions and pipelines.

Read them at the time of use, as `limits.ARRAY_VALUES_MAX`: tests make them small. Sizes in memory are estimates.
"""

from zkv.limit_kinds import Single

_MIB = 1024 * 1024

# Memory

# The expressions on one document use at most this much memory. More fails with error 146.
EXPRESSION_BYTES_MAX: Single = 192 * _MIB
# One group of `$group`, window partition, `$facet` or joined array has at most this much BSON. With `allowDiskUse:
# false`, so has a whole sort or `$group`. More fails with error 292.
STAGE_BYTES_MAX: Single = 100 * _MIB
SPILL_BYTES = 32 * _MIB  # One sort, `$group` or join uses this much memory. Further documents go to a temporary file.
SPILL_CHUNK_BYTES = 128 * 1024  # The documents that are read from a temporary file at once use this much memory.
# The temporary file of one sort, `$group` or join has at most this size. More fails with error 14031.
SPILL_FILE_BYTES_MAX: Single = 32 * 1024 * _MIB
JOIN_VALUES = 1_000  # A join searches this many values with one query.
SMALL_OPERATION_BYTES = 4 * _MIB  # an operation that has used no more can use the reserve of zkv.budget

# Values

# A computed document has at most this much BSON. More fails with error 10334.
RESULT_BYTES_MAX: Single = 16 * _MIB + 16 * 1024
STRING_BYTES_MAX: Single = 16 * _MIB  # A computed string has at most this size. More fails with error 10334.
ARRAY_VALUES_MAX: Single = 4_000_000  # A computed array has at most this many values. More fail with error 146.
# An update adds at most this many nulls to an array to reach a position. More fail with error 34.
PADDING_VALUES_MAX: Single = 1_500_000
# A stored document, a filter or a pipeline nests objects and arrays at most this deep. More fails with error 15.
DOCUMENT_LEVELS_MAX: Single = 100
# A computed document nests objects and arrays at most this deep, and a path has at most this many parts. More fails
# with error 15.
RESULT_LEVELS_MAX: Single = 200
# The format of a date has at most this many characters. More fail with error 2.
DATE_FORMAT_CHARACTERS_MAX: Single = 2_000
# A date that is parsed without a format has at most this many characters. More fail with error 238.
DATE_CHARACTERS_MAX: Single = 500
SORT_FIELDS_MAX: Single = 32  # A sort order has at most this many fields. More fail with error 13103.
TEXT_SEARCH_BYTES_MAX: Single = 64 * 1024  # The `$search` of `$text` has at most this size. More fails with error 2.
SEARCH_CHARACTERS_MAX: Single = 256  # The text of `search` has at most this many characters. More fail with error 2.
# An ICU collation compares or indexes strings of at most this many characters, counted in the normal form NFKD. A run
# of n accents on one letter counts n * n / 2 more. A longer string fails with error 146.
ICU_CHARACTERS_MAX: Single = 500_000
# A built-in collation accepts at most this many combining marks in a row after U+0F71. More fail with error 2.
TIBETAN_MARKS_MAX: Single = 100
PIPELINE_STAGES_MAX: Single = 1_000  # A pipeline has at most this many stages. More fail with error 7749501.

# Lines and polygons on the sphere

# A line, or a polygon with its holes, has at most this many vertices. More fail with error 2, or with 16755 in a write
# to a `2dsphere` index.
SHAPE_VERTICES_MAX: Single = 100_000
# A polygon has at most this many rings. More fail with error 2, or with 16755 in a write to a `2dsphere` index.
POLYGON_RINGS_MAX: Single = 4_000
# One polygon, or two that are compared, have at most this many pairs of edges that lie side by side. A star of 2,000
# edges can reach this; the border of a country has almost none. More fail with error 2, or with 16755 in a write to a
# `2dsphere` index.
EDGE_PAIRS_MAX: Single = 4_000_000
# All shapes in the filters of one query or pipeline have at most this many vertices together. More fail with error 2.
QUERY_VERTICES_MAX: Single = 500_000

# Regular expressions

# A regular expression has at most this many characters. More fail with error 51091.
PATTERN_CHARACTERS_MAX: Single = 32_764
# A regular expression nests parentheses at most this deep. More fails with error 51091.
PATTERN_LEVELS_MAX: Single = 50
# A number in a quantifier such as `{2,5}` is at most this large. More fails with error 51091.
PATTERN_REPETITIONS_MAX: Single = 65_535
# All character classes of a regular expression have at most this many ranges together; `\p{L}` has about 1,000. More
# fail with error 51091.
PATTERN_RANGES_MAX: Single = 20_000
# A regular expression with captures to return, back references or lookarounds may need at most this many steps for one
# text in the worst case. More fail with error 146.
PATTERN_STEPS_MAX: Single = 5_000_000

# On an event loop, a computation pauses after this time, or after this many steps if the clock is simulated.
SLICE_S = 0.002
SLICE_STEPS = 20_000
