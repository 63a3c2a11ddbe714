"""Records what the running cached function has used. `zkv.core.apps.memoize.sources` has the rule that needs it.

A context variable has the computation, so the tasks that it starts add to it too, until it ends.
"""

from collections.abc import Callable, Mapping
from contextvars import ContextVar
from typing import Final, TypeAlias

Sources: TypeAlias = dict[tuple[str, bytes], bytes]  # by table and key: the token of the row when it was used


class Computation:
    """One run of a cached function. Its result may be stored only if `sources` show each change that outdates it."""

    def __init__(self) -> None:
        self.sources: Sources = {}
        self.outer = running()
        self._is_untraceable = False
        self._has_ended = False
        self._uncommitted: set[Callable[[], bool]] = set()

    def rely_on(self, sources: Mapping[tuple[str, bytes], bytes] | None) -> None:
        """Add the sources of something that the function has used. None: no row shows when that is outdated."""
        if sources is None:
            self._is_untraceable = True
            return
        for row, token in sources.items():
            if self.sources.setdefault(row, token) != token:  # one of the two is outdated already
                self._is_untraceable = True

    def read_through(self, began_in: "Computation | None", has_uncommitted: Callable[[], bool]) -> None:
        """Note a read of a transaction. One that the function did not begin has earlier reads and foreign writes."""
        if began_in is self:
            self._uncommitted.add(has_uncommitted)
        else:
            self._is_untraceable = True

    def read_from(self, opened_in: "Computation | None") -> None:
        """Note a read of a snapshot. One that the function did not open can be older than an invalidation."""
        if opened_in is not self:
            self._is_untraceable = True

    def end(self) -> Sources | None:
        """Return the sources of the result, or None if it must not be stored."""
        self._has_ended = True
        sources, uncommitted = self.sources.copy(), self._uncommitted.copy()
        self.sources, self._uncommitted = {}, set()  # a task can keep the context for long
        self._is_untraceable |= any(has_uncommitted() for has_uncommitted in uncommitted)
        return None if self._is_untraceable else sources


COMPUTATION: Final[ContextVar[Computation | None]] = ContextVar("zkv.computation", default=None)


def running() -> Computation | None:
    """Return the innermost computation of the running code that has not ended."""
    found = COMPUTATION.get()
    while found is not None and found._has_ended:
        found = found.outer
    return found


def rely_on_row(table: str, key: bytes, token: str) -> None:
    """Make a row a source of the running computation, if there is one."""
    if (computation := running()) is not None:
        computation.rely_on({(table, key): token.encode()})
