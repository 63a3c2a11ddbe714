"""The matrix of uses and events: their names, the cells that cannot be reached, and the matrix as text."""

from collections import Counter
from collections.abc import Iterable, Mapping
from itertools import product
from typing import Final

PLAIN_WRITES: Final = "plain writes"
TRANSACTIONS: Final = "transactions"
LARGE_TRANSACTIONS: Final = "large transactions"
LARGE_VALUES: Final = "large values"
TTLS: Final = "TTLs"
LOCKS: Final = "locks"
QUEUES: Final = "queues"
CACHED_READS: Final = "cached reads"
CHANGEFEEDS: Final = "changefeeds"
RESERVATIONS: Final = "reservations"
MEMOIZED_CALLS: Final = "memoized calls"
NATIVE_USES: Final = (
    PLAIN_WRITES,
    TRANSACTIONS,
    LARGE_TRANSACTIONS,
    LARGE_VALUES,
    TTLS,
    LOCKS,
    QUEUES,
    CACHED_READS,
    CHANGEFEEDS,
    RESERVATIONS,
    MEMOIZED_CALLS,
)
REDIS_TREES: Final = "Redis trees"
DOCUMENTS: Final = "documents"
GATEWAY_USES: Final = (REDIS_TREES, DOCUMENTS)
APPS: Final = "apps"
USES: Final = (*NATIVE_USES, *GATEWAY_USES, APPS)

SPLIT: Final = "split"
MERGE: Final = "merge"
MOVE: Final = "move"
LEADER_CHANGE: Final = "leader change"
ELECTION_TIME: Final = "election time"
DROP: Final = "drop"
RESTORE: Final = "restore"
FLUSH: Final = "flush"
RENAME: Final = "rename"
WRONG_CLOCK: Final = "wrong clock"
QUOTA: Final = "quota"
EVICTION: Final = "eviction"
FULL_DISK: Final = "full disk"
DAMAGED_ROWS: Final = "damaged rows"
BACKUP_POINT: Final = "backup point"
MAJORITY_OUTAGE: Final = "majority outage"
TOTAL_OUTAGE: Final = "total outage"
EVENTS: Final = (
    SPLIT,
    MERGE,
    MOVE,
    LEADER_CHANGE,
    ELECTION_TIME,
    DROP,
    RESTORE,
    FLUSH,
    RENAME,
    WRONG_CLOCK,
    QUOTA,
    EVICTION,
    FULL_DISK,
    DAMAGED_ROWS,
    BACKUP_POINT,
    MAJORITY_OUTAGE,
    TOTAL_OUTAGE,
)

Cell = tuple[str, str]  # use, event

# Why no run can fill a cell.
REASONS: Final[dict[Cell, str]] = {
    **dict.fromkeys(
        product(NATIVE_USES, (FLUSH, RENAME)),
        "only gateways flush and rename, in tables that no other client may write",
    ),
    **dict.fromkeys(product((DOCUMENTS, APPS), (EVICTION,)), "the coordinator refuses a quota that evicts documents"),
    **dict.fromkeys(product((APPS,), (DROP, RESTORE, FLUSH, RENAME)), "the checks of apps need all their orders"),
    **dict.fromkeys(product((*NATIVE_USES, APPS), (WRONG_CLOCK,)), "only gateways and managed jobs decide by dates"),
}


class Matrix:
    """How often each event has hit each use in progress, summed over runs."""

    def __init__(self) -> None:
        self.hits: Counter[Cell] = Counter()

    def add(self, hits: Mapping[str, Mapping[str, int]]) -> None:
        """Add the hits of one run, as `Report.coverage` has them."""
        self.hits.update({(use, event): count for use, row in hits.items() for event, count in row.items()})

    def empty_cells(self) -> list[Cell]:
        """Return the pairs of use and event that were never hit, and for which `REASONS` has no excuse."""
        return [
            (use, event)
            for use in USES
            for event in EVENTS
            if not self.hits[use, event] and (use, event) not in REASONS
        ]

    def as_dict(self) -> dict[str, dict[str, int | str]]:
        """Return, by use and event, the number of hits or the reason why there can be none."""
        return {use: {event: self.hits[use, event] or REASONS.get((use, event), 0) for event in EVENTS} for use in USES}

    def lines(self) -> list[str]:
        """Return the matrix as a text table with a row for each use. A letter refers to a reason below the table."""
        letters = {reason: chr(ord("a") + place) for place, reason in enumerate(dict.fromkeys(REASONS.values()))}
        words = [event.rpartition(" ") for event in EVENTS]
        rows = [["", *[first for first, _, _ in words]], ["", *[last for _, _, last in words]]]
        for use, cells in self.as_dict().items():
            rows.append(
                [use, *[f"({letters[cell]})" if isinstance(cell, str) else str(cell) for cell in cells.values()]]
            )
        widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
        return [
            *[_aligned(row, widths) for row in rows],
            *[f"({letter}) {reason}" for reason, letter in letters.items()],
        ]


def _aligned(row: list[str], widths: Iterable[int]) -> str:
    first, *others = widths
    return "  ".join([row[0].ljust(first), *map(str.rjust, row[1:], others)]).rstrip()
