"""Starts the process that scrubs a node's rows (`zkv.storage.scrub`) when that is due, and reports its result."""

import logging
import os
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path
from typing import Final

from zkv.core.protocol.scrubbing import ScrubSettings
from zkv.storage import scrub

_RETRY_MS: Final = 600_000

log = logging.getLogger("zkv.store")


class Scrubber:
    """Runs at most one scrub of the engine in `rows`. `file` has its Progress. A new directory counts as scrubbed."""

    def __init__(self, rows: Path, file: Path) -> None:
        self._rows = rows
        self._file = file.absolute()
        self._child: subprocess.Popen[bytes] | None = None
        self._bytes_per_s = 0  # of the child
        self._retry_at_ms = 0
        self._step_due_ms: int | None = None  # when the next step should begin; None while no scrub is due
        self._overdue_s = 0
        self._progress = scrub.Progress.load(file)
        if not file.exists():
            self.postpone()

    @property
    def finding(self) -> str:
        """The damage that a scrub has found, also before a restart, until `postpone` is called."""
        return self._progress.finding

    def maintain(self, settings: ScrubSettings, now_ms: int) -> None:
        """Start, stop or finish a scrub. None starts while a finding waits."""
        child, read_bytes = self._child, self._progress.read_bytes
        if child is not None:
            has_ended = child.poll() is not None
            self._progress = scrub.Progress.load(self._file)
            if has_ended:
                self._finish(child, now_ms)
            elif settings.bytes_per_s != self._bytes_per_s:
                self.close()
        elif settings.bytes_per_s and now_ms >= self._retry_at_ms and self._is_due(settings):
            self._start(settings.bytes_per_s, now_ms)
        self._measure_delay(settings, self._progress.read_bytes - read_bytes, now_ms)

    def figures(self) -> dict[str, object]:
        """Return the fields for the node's status."""
        return {
            "scrubbed_bytes": self._progress.read_bytes,
            "scrub_passed_s": self._progress.passed_s,
            "scrub_overdue_s": self._overdue_s,
        }

    def close(self) -> None:
        """End the running process. The next one continues after its last step."""
        if self._child is not None:
            self._child.kill()
            self._child.communicate()
            self._child = None

    def _measure_delay(self, settings: ScrubSettings, new_bytes: int, now_ms: int) -> None:
        """Note for how long a due scrub has read nothing. The pause that its rate demands after a step is no delay."""
        if not settings.bytes_per_s or not self._is_due(settings):
            self._step_due_ms = None
        elif new_bytes > 0 or self._step_due_ms is None:
            self._step_due_ms = now_ms + 1_000 * scrub.STEP_BYTES // settings.bytes_per_s
        self._overdue_s = 0 if self._step_due_ms is None else max(now_ms - self._step_due_ms, 0) // 1_000

    def _is_due(self, settings: ScrubSettings) -> bool:
        elapsed_s = abs(time.time() - self._progress.began_s)  # the clock may have been far ahead
        return not self.finding and (self._progress.position is not None or elapsed_s >= settings.every_s)

    def _start(self, bytes_per_s: int, now_ms: int) -> None:
        self._bytes_per_s = bytes_per_s
        program = f"from {scrub.__name__} import main; main()"
        try:
            self._child = subprocess.Popen(
                [sys.executable, "-P", "-c", program, str(self._file), str(bytes_per_s)],
                cwd=self._rows,
                env=os.environ | {"PYTHONPATH": os.pathsep.join([str(Path(one).absolute()) for one in sys.path])},
                stdin=subprocess.PIPE,  # its end stops the child if the node is killed
                stderr=subprocess.PIPE,
            )
        except OSError as error:
            self._failed(str(error), now_ms)

    def _finish(self, child: subprocess.Popen[bytes], now_ms: int) -> None:
        self._child = None
        message = child.communicate()[1].decode(errors="replace").strip()
        if child.returncode == scrub.FOUND_DAMAGE:
            self._progress.finding = f"the scrub has found damage: {message}"
            self._save()  # if that fails, the scrub is still due after a restart
            log.error("%s; the repair begins when a copy of the rows fits on the disk", self.finding)
        elif child.returncode:
            self._failed(message or f"exit code {child.returncode}", now_ms)

    def postpone(self) -> None:
        """Forget the finding, because its repair begins. Damage that this must keep is not reported again at once."""
        self._progress.began_s, self._progress.position, self._progress.finding = time.time(), None, ""
        self._save()

    def _save(self) -> None:
        with suppress(OSError):  # the disk may be full
            self._progress.save(self._file)

    def _failed(self, reason: str, now_ms: int) -> None:
        self._retry_at_ms = now_ms + _RETRY_MS
        log.warning("the scrub of the rows has failed, and continues in %d minutes: %s", _RETRY_MS // 60_000, reason)
