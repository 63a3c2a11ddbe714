"""Finds a missing or shortened file in the chain of a point from a listing, without downloading the chain (rule 100).

A writer knows the sizes of the files that it has written. For its successor, it leaves a *total* in the log from time
to time. That is an empty file ID-BYTES.total, which says how many bytes the chain of the point ID has. Of a file that
neither the writer nor a total knows, the end is read once. An old chain has no totals. The sizes of a full
backup's parts are in its head.
"""

import re
from contextlib import AbstractContextManager, suppress
from typing import BinaryIO, Final

from zkv.backup.encryption import check_last_chunk, decrypting
from zkv.backup.format import check_end
from zkv.backup.locations import Location
from zkv.backup.names import log_prefix, parts_prefix
from zkv.backup.parts import Head, head_in
from zkv.backup.points.stored import sizes_in
from zkv.backup.points.timeline import PointName, Timeline
from zkv.errors import InvalidRequest

_TOTAL: Final = re.compile(r".+\.log/([0-9a-f]{16})-([0-9]{1,20})\.total")


class ChainWatch:
    """Writes the files of a continuous backup, and checks that they keep their sizes.

    `listed` is the number of files that the last check has listed, and `chain` has the points of the last chain that
    has passed, the oldest first. `damage` says for each file in which a `ChainScrubber` has found damage what is wrong.
    `whole` has the size that each known file has while it is whole.
    """

    def __init__(self, location: Location) -> None:
        self.listed = 0
        self.chain: list[PointName] = []
        self.damage: dict[str, str] = {}
        self.whole: dict[str, int] = {}
        self._location = location
        self._head: tuple[str, Head | None] = ("", None)  # of the last chain's full backup, with that backup's name

    def writing(self, name: str) -> AbstractContextManager[BinaryIO]:
        """Provide a stream for a new file, as `Location.writing` does, and remember the size of that file."""
        return self._location.writing(name, self.whole)

    def check(self, point: PointName, *, saves_total: bool) -> None:
        """Raise InvalidRequest if a file of the point's chain is missing, cut or found damaged. Can raise OSError."""
        sizes = sizes_in(self._location, point.base)
        self.listed, timeline = len(sizes), Timeline(sizes)
        if not timeline.has(point):
            raise InvalidRequest(timeline.missing() or f"{point.file} is missing")
        chain = timeline.chain(point)[::-1]
        files = [point.base, *[one.file for one in chain]]
        self._learn_from_totals(chain, sizes)
        for name in files:
            if name in self.damage:
                raise InvalidRequest(self.damage[name])
            if name not in self.whole:
                self._check_end(name)
                self.whole[name] = sizes[name]
            if sizes[name] != self.whole[name]:
                raise InvalidRequest(f"{name} has {sizes[name]:,} bytes instead of {self.whole[name]:,}")
        self._check_parts(point.base)
        total = f"{log_prefix(point.base)}{point.id}-{sum([sizes[name] for name in files])}.total"
        if saves_total and total not in sizes:
            with suppress(OSError), self._location.store.create(total):  # without it, a successor reads more ends
                pass
        self._forget_before(log_prefix(point.base))
        self.chain = chain

    def _check_parts(self, base: str) -> None:
        if self._head[0] != base:
            with self._location.checking(), self._location.reading(base) as file:
                self._head = base, head_in(file, base)
        if (head := self._head[1]) is not None:
            listed = self._location.sizes(parts_prefix(base))
            self.listed += len(listed)
            head.check_sizes(listed)

    def _learn_from_totals(self, chain: list[PointName], sizes: dict[str, int]) -> None:
        """Take the segments that a total covers as whole. `chain` has the oldest point first.

        The full backup is left out, so that its end shows whether this writer still has its key.
        """
        totals = {found[1]: int(found[2]) for found in map(_TOTAL.fullmatch, sizes) if found}
        size, covered = sizes[chain[0].base], 0
        for count, point in enumerate(chain, 1):
            size += sizes[point.file]
            if point.id not in totals:
                continue
            if size != totals[point.id]:
                what = f"{point.base} and its log up to {point.file} have {size:,} bytes"
                raise InvalidRequest(f"{what} instead of {totals[point.id]:,}")
            covered = count
        for point in chain[:covered]:
            self.whole.setdefault(point.file, sizes[point.file])

    def _check_end(self, name: str) -> None:
        keys = self._location.keys
        try:
            with self._location.checking(), self._location.store.open(name) as file:
                if keys:
                    check_last_chunk(file, keys)
                else:
                    check_end(decrypting(file, keys))
        except InvalidRequest as error:
            raise InvalidRequest(f"{name}: {error.what}") from error

    def _forget_before(self, prefix: str) -> None:
        """Forget the files of older chains. Those of a newer one stay, because another thread can be writing it."""
        for name in [name for name in self.whole.copy() if name < prefix]:
            del self.whole[name]
