"""Faults that show only where two mechanisms meet. The seeds are those of `zkv sim --crossed`, with no further plan."""

from tests.mutants.mutant import Edit, Mutant

_CROSSED = ("crossed",)
_MEMOIZED = (*_CROSSED, "memoized calls")

FAULTS = (
    Mutant(
        "drop does not close the shards",
        "38",
        "a drop undoes an acknowledged transaction in another table",
        (
            Edit(
                "zkv/core/coordinator/admin/drops.py",
                "changeset.close_table(table)\n        for table in self._closings.forgotten",
                "self._begin_deletion(changeset, table)\n        for table in self._closings.forgotten",
            ),
        ),
        seeds=300,
        include=_CROSSED,
    ),
    Mutant(
        "drop does not wait for commit records",
        "38",
        "a drop undoes an acknowledged transaction whose participant is down",
        (
            Edit(
                "zkv/core/coordinator/operators/closing.py",
                "if report is not None and not report.commits:",
                "if report is not None:",
            ),
        ),
        seeds=300,
        include=_CROSSED,
    ),
    Mutant(
        "full table refuses the clock of a queue",
        "53",
        "a failed job ends the worker that could empty the queue",
        (
            Edit(
                "zkv/core/formats/tables.py",
                "return QueueLayout() if delimiter == DELIMITER else Layout()",
                "return Layout()",
            ),
            Edit(
                "zkv/core/apps/queues/held_job.py",
                "isinstance(failure, LeaseLost | QuotaExceeded)",
                "isinstance(failure, LeaseLost)",
            ),
        ),
        seeds=300,
        include=_CROSSED,
    ),
    Mutant(
        "memoized result is stored without its claim",
        "cached-results",
        "a call returns a result from before an acknowledged invalidation",
        (Edit("zkv/core/apps/memoize/entry.py", "if_version=self._held(), ", ""),),
        include=_MEMOIZED,
    ),
    Mutant(
        "new generation of memoized results repeats a token",
        "cached-results",
        "a result from before the invalidation of its group counts again",
        (Edit("zkv/core/apps/memoize/groups.py", 'b"%d %b %b" % (self._reads, owner, key)', "key"),),
        include=_MEMOIZED,
    ),
    Mutant(
        "derived result ignores the tokens of its sources",
        "cached-results",
        "an outer result counts again once its invalidated source is computed again",
        (Edit("zkv/core/apps/memoize/sources.py", " if _digest(key, sources) == self.digest else None", ""),),
        include=_MEMOIZED,
    ),
    Mutant(
        "result of an unstored result is stored",
        "cached-results",
        "an outer result outlives an invalidation that arrives during the inner computation",
        (
            Edit(
                "zkv/core/apps/memoize/entry.py",
                "is_covered = inner.sources is None and self.is_same_call(inner)",
                "is_covered = inner.sources is None",
            ),
        ),
        include=_MEMOIZED,
    ),
)
