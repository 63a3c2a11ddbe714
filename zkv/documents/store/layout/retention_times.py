"""How long the store keeps the outcomes of retryable writes and commits, and the changes for change streams."""

from typing import Final

SESSION_TTL_MS: Final = 1_800_000  # drivers end a session that was not used for this time
# The TTL of a transaction's outcome. An application can repeat a commit by itself, also after its session has ended.
# An attempt ends much sooner, and requires a version of the outcome's row. So no commit follows an expired abort.
OUTCOME_TTL_MS: Final = 86_400_000
# The TTL of a session's row before its first commit. It is short: each commit that a full table refuses leaves one.
PLACEHOLDER_TTL_MS: Final = 60_000
KEEP_CHANGES_S: Final = 86_400.0  # an interrupted change stream can resume within this time
MOVE_TTL_MS: Final = 3_600_000  # a query can pause for this long, and still find the documents that have moved
