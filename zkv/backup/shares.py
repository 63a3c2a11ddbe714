"""Divides a large backup or point into *shares*, which different processes can read, in any order (rule 122).

No key is in two shares, and a share has the same rows at each read. Each part of a full backup is a share. The segments
of a point form further ones.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager, nullcontext
from functools import partial
from typing import Protocol

from zkv.backup import part_saving
from zkv.backup.archives import Archive, PartedArchive
from zkv.backup.format import Content, Header, NeedsRows, PieceSize
from zkv.backup.locations import CountedReads, Location
from zkv.backup.parts import Head
from zkv.backup.points.point_shares import PointShares
from zkv.backup.points.stored import PointArchive
from zkv.backup.processes import default_processes, started


class Shares(Protocol):
    """The shares of one backup or point. An instance can be pickled while it is closed.

    `sizes` has the stored bytes of each share. No other backup or point has the same `identity`. More processes than
    `useful_processes` would mostly repeat each other's reads.
    """

    header: Header
    identity: str
    sizes: list[int]
    useful_processes: int

    def skim(self, number: int, needs_rows: NeedsRows) -> Iterator[Content | PieceSize]:
        """Read and verify one share, as `skim_archive` does. The shares are cheapest in their order."""

    def tell(self) -> int:
        """Return how many stored bytes of its share the last `skim` has passed."""

    def close(self) -> None:
        """Delete temporary files. A later read begins anew."""


class _Parts:
    def __init__(self, location: Location, head: Head) -> None:
        self.header = head.header
        self.identity = head.parts[0].name
        self.sizes = [part.size for part in head.parts]
        self.useful_processes = len(head.parts)
        self._location, self._head = location, head
        self._reads = CountedReads(location)

    def skim(self, number: int, needs_rows: NeedsRows) -> Iterator[Content | PieceSize]:
        self._reads = CountedReads(self._location)
        return self._head.skim_part(number, self._reads.reading, needs_rows)

    def tell(self) -> int:
        return self._reads.tell()

    def close(self) -> None:
        self._reads = CountedReads(self._location)


class Sharing:
    """Does some work for each share, in `processes` processes. None chooses the number, and 1 means this process.

    `tell` and `size` serve a progress bar.
    """

    def __init__(self, shares: Shares, processes: int | None) -> None:
        self.shares = shares
        self.size = sum(shares.sizes)
        is_small = len(shares.sizes) <= part_saving.PARTS_ALONE
        self._processes = processes or (1 if is_small else min(default_processes(), shares.useful_processes))
        self._passed = 0

    def tell(self) -> int:
        """Return the stored bytes of the shares for which the last call of `run` has no more work."""
        return self._passed

    def run[State, Result](
        self,
        numbers: Sequence[int],
        work: Callable[[int, Shares, State], Result],
        done: Callable[[int, Result], None],
        state: State,
        setup: Callable[[], AbstractContextManager[State]] | None = None,
    ) -> None:
        """Do the `work` for each of these shares, and pass its result to `done` in this process, in any order.

        The work gets `state`. In another process, it gets the state that `setup` provides there, or else a copy.
        """
        self._passed = self.size - sum([self.shares.sizes[number] for number in numbers])
        tasks, count = iter([partial(_work, work, number) for number in numbers]), min(self._processes, len(numbers))
        with ExitStack() as stack:
            if count > 1:
                both = partial(_with_shares, self.shares, setup or partial(nullcontext, state))
                results = stack.enter_context(started(count, both)).results(lambda idle: next(tasks, None))
            else:
                own = stack.enter_context(closing(self.shares)), state
                results = (task(own) for task in tasks)
            for number, result in results:
                self._passed += self.shares.sizes[number]
                done(number, result)


@contextmanager
def _with_shares[State](
    shares: Shares, setup: Callable[[], AbstractContextManager[State]]
) -> Iterator[tuple[Shares, State]]:
    with closing(shares), setup() as state:
        yield shares, state


def _work[State, Result](
    work: Callable[[int, Shares, State], Result], number: int, both: tuple[Shares, State]
) -> tuple[int, Result]:
    return number, work(number, *both)


def sharing_of(archive: Archive, processes: int | None) -> Sharing | None:
    """Divide a backup or point. Returns None for a single file or a small point. Raises InvalidRequest or OSError."""
    if isinstance(archive, PartedArchive):
        return Sharing(_Parts(archive.location, archive.head), processes)
    if (
        isinstance(archive, PointArchive)
        and (shares := PointShares(archive, part_saving.part_bytes(archive.size))).is_large
    ):
        return Sharing(shares, processes)
    return None
