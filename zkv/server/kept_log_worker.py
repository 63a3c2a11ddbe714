"""Does the file work of the kept log in a thread, so that the event loop does not wait for it."""

from concurrent.futures import Future, ThreadPoolExecutor

from zkv.core.multiraft.kept_log import Contents, KeptLog
from zkv.storage.kept_files import KeptFiles


class KeptLogWorker:
    """Connects the index of the kept log with its files. One piece of work is in progress at a time."""

    def __init__(self, files: KeptFiles) -> None:
        self.files = files
        self._index = KeptLog()
        self._executor = ThreadPoolExecutor(1, thread_name_prefix="kept log")
        self._job: Future[Contents] | None = None

    @property
    def busy(self) -> bool:
        """Whether work is in progress, so that `run` must be called again soon."""
        return self._job is not None

    def attach(self, index: KeptLog, bytes_max: int) -> None:
        """Load the blocks of earlier starts into `index`, and work for it from now on."""
        self._index = index
        index.load(self.files.scan(), bytes_max)

    def run(self, bytes_max: int) -> bool:
        """If the thread is idle, pass on its result and start the next work. Return whether it has read blocks."""
        job = self._job
        if job is not None and not job.done():
            return False
        loaded = {} if job is None else job.result()
        work = self._index.exchange(loaded, bytes_max)
        self._job = None if work is None else self._executor.submit(self.files.run, work)
        return bool(loaded)

    def close(self) -> None:
        """Finish all writes, so that the next start finds no gap."""
        self._executor.shutdown()
        work = self._index.exchange({}, self._index.bytes_max)
        if work is not None:
            self.files.run(work)
