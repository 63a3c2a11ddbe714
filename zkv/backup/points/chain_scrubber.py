"""Reads the chain of a continuous backup slowly and repeatedly, to find changed bytes and archived files."""

import itertools
import threading
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from typing import BinaryIO, Final

from zkv.backup.locations import CountedReads, Location
from zkv.backup.parts import skim_backup
from zkv.backup.points.chain_watch import ChainWatch
from zkv.backup.points.segment import read_segment
from zkv.backup.points.timeline import PointName
from zkv.errors import InvalidRequest

BYTES_PER_S: Final = 1024 * 1024
FILE_BYTES: Final = 1024 * 1024  # each file counts for this much more, which limits the requests to S3
_REST_S: Final = 30.0  # before each pass


class ChainScrubber:
    """Verifies the chain that `watch` has last checked, and records the first damaged file in `watch.damage`.

    `note` gets a line if the storage refuses a read for another reason. The next pass tries that file again.
    """

    def __init__(self, location: Location, watch: ChainWatch, note: Callable[[str], None]) -> None:
        self._location = location
        self._watch = watch
        self._note = note

    @contextmanager
    def running(self, bytes_per_s: int) -> Iterator[None]:
        """Read at this rate during the block, in a thread, so that a slow storage delays no point. 0 reads nothing."""
        ended = threading.Event()
        if bytes_per_s:
            threading.Thread(target=self._run, args=(bytes_per_s, ended), name="zkv-scrubber", daemon=True).start()
        try:
            yield
        finally:
            ended.set()

    def _run(self, bytes_per_s: int, ended: threading.Event) -> None:
        with suppress(KeyboardInterrupt):  # see `interruptions`
            for pause_s in self._pauses(bytes_per_s):
                if ended.wait(pause_s):
                    return

    def _pauses(self, bytes_per_s: int) -> Iterator[float]:
        while True:
            yield _REST_S
            yield from (size / bytes_per_s for size in self.one_pass())

    def one_pass(self) -> Iterator[int]:
        """Read the chain, and yield the bytes that each step counts for. A new full backup ends the pass."""
        chain, refusals = self._watch.chain, []
        files = [(chain[0].base, None), *[(one.file, one) for one in chain]] if chain else []
        for name, point in files:
            try:
                yield from itertools.takewhile(lambda _: self._watch.chain[0] == chain[0], self._read(name, point))
            except InvalidRequest as error:
                self._watch.damage[name] = f"{name}: {error.what}"
                return
            except FileNotFoundError:
                return  # the watch finds that in its listing
            except OSError as error:
                refusals.append(f"zkv: {name} is not checked for damage: {error.strerror or error}")
        if refusals:
            self._note(refusals[0])

    def _read(self, name: str, point: PointName | None) -> Iterator[int]:
        reads = CountedReads(self._location)
        files = counted = 0

        def reading(name: str) -> AbstractContextManager[BinaryIO]:
            nonlocal files
            files += 1
            return reads.reading(name)

        yield FILE_BYTES
        with self._location.checking(), reading(name) as file:
            pieces = read_segment(file, point)[2] if point else skim_backup(file, name, reading, lambda _: False)[1]
            for _ in itertools.chain(pieces, [None]):
                before, counted = counted, reads.tell() + (files - 1) * FILE_BYTES
                yield counted - before
