"""What a benchmark gets from the harness: clusters, commands and further processes, which all end with it."""

import io
import multiprocessing
import os
import signal
import subprocess
import sys
import tarfile
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Annotated, Any, Final, NamedTuple, Self

import zkv
from tools.harness.remote import Remote
from tools.harness.results import Figures, Results
from tools.harness.usage import ended_cpu_s, usage_of
from zkv.server.process_tuning import raise_open_files_limit
from zkv.testing import Cluster

ROOT: Final = Path(__file__).parents[2]
PEERS: Final = ("postgres", "mongodb", "redis")
_STOP_S: Final = 30
_COMMAND_S: Final = 1_800

Sources = Annotated[Sequence[str], "trees or commits of zkv in place of this tree; several take turns"]


class Ended(NamedTuple):
    """A command that has ended. Its figures are its seconds, its CPU time and its most memory."""

    code: int
    output: str
    messages: str  # its stderr
    figures: Figures


class Bench(Results):
    """Starts what a benchmark needs. All of that ends in the reverse order, with the innermost `scope`."""

    def __init__(self) -> None:
        super().__init__()
        self.stack = ExitStack()

    @classmethod
    @contextmanager
    def of_process(cls) -> Iterator[Self]:
        """Yield the bench of this process. SIGTERM also ends its servers, and deletes their data."""
        signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
        raise_open_files_limit()
        with (bench := cls()).scope():
            yield bench

    @contextmanager
    def scope(self) -> Iterator[None]:
        """What is started in the block ends with it."""
        outer = self.stack
        try:
            with ExitStack() as self.stack:
                yield
        finally:
            self.stack = outer

    def enter[T](self, manager: AbstractContextManager[T]) -> T:
        """Enter a context until the scope ends."""
        return self.stack.enter_context(manager)

    def directory(self) -> Path:
        """Return a new temporary directory."""
        return Path(self.enter(tempfile.TemporaryDirectory(prefix="zkv-bench-")))

    def cluster(self, nodes: int = 3, **options: Any) -> Cluster:
        """Start a cluster, with the options of `Cluster`."""
        return self.enter(Cluster(nodes, **options))

    def client(self, cluster: Cluster, timeout_s: float = 60) -> zkv.Client:
        """Connect a client."""
        return self.enter(cluster.client(timeout_s=timeout_s))

    def python(self, *words: object, env: Mapping[str, str] = {}, **options: Any) -> subprocess.Popen[str]:
        """Start Python with further variables, and the options of `Popen`. It is ended by SIGTERM, or else killed."""
        process = subprocess.Popen([sys.executable, *map(str, words)], env=os.environ | dict(env), text=True, **options)
        self.stack.callback(_end, process)
        self.stack.callback(process.terminate)
        return process

    def start(self, cluster: Cluster, *words: object, **options: Any) -> subprocess.Popen[str]:
        """Start a command of `zkv` on this cluster, with the options of `python`."""
        return self.python("-m", "zkv", *words, "--address", cluster.address, **options)

    def run(
        self,
        cluster: Cluster,
        *words: object,
        check: bool = True,
        kill_when: Callable[[], object] = bool,
        poll_s: float = 0.02,
    ) -> Ended:
        """Run a command of `zkv`, or kill it as soon as a condition holds. With `check`, it must succeed."""
        began_s, before_s, peak_bytes = time.monotonic(), ended_cpu_s(), 0
        with tempfile.TemporaryFile("w+") as file, tempfile.TemporaryFile("w+") as errors:
            process = self.start(cluster, *words, stdout=file, stderr=errors)
            while process.poll() is None:
                with suppress(KeyError, OSError):  # a process that has just exited reports no memory
                    peak_bytes = usage_of(process.pid).peak_bytes
                if kill_when() or time.monotonic() > began_s + _COMMAND_S:
                    process.kill()
                time.sleep(poll_s)
            file.seek(0)
            errors.seek(0)
            output, messages = file.read(), errors.read()
        if check and process.returncode:
            raise ChildProcessError(f"`zkv {words[0]}` has ended with {process.returncode}:\n{output}{messages}")
        used = {"command_cpu_s": ended_cpu_s() - before_s, "command_mb": peak_bytes / 1e6}
        return Ended(process.returncode, output, messages, {"s": time.monotonic() - began_s} | used)

    def output(self, *command: str, given: str = "") -> str:
        """Run any program with this input, and return its output. It must succeed."""
        done = subprocess.run(command, input=given, capture_output=True, text=True, check=False)
        if done.returncode:
            raise ChildProcessError(f"{command} has ended with {done.returncode}:\n{done.stderr}")
        return done.stdout

    def process[T](self, create: Callable[..., T], *arguments: object, source: str = "") -> Remote[T]:
        """Call `create` in a new process, with the bench of that process and these arguments.

        With a `source`, the process and all that it starts import zkv from that tree or commit.
        """
        own, other = multiprocessing.Pipe()
        options = self._importing(source) if source else {}
        with other:
            command = [sys.executable, "-m", "tools.harness", str(other.fileno())]
            process = subprocess.Popen(command, pass_fds=[other.fileno()], text=True, **options)
        self.stack.callback(_end, process)
        self.enter(own).send((create, arguments))
        return Remote(process, own)

    def sides[T](
        self, store: str, sources: Sequence[str], create: Callable[..., T], *arguments: object
    ) -> dict[str, Remote[T]]:
        """Start a `process` for one of the PEERS, or for each source of zkv. `create` also gets the name of the store.

        Each key is what follows the name of a side: "@SOURCE" with several sources, and otherwise "".
        """
        trees = [""] if store in PEERS or not sources else sources
        return {f"@{one}" if trees[1:] else "": self.process(create, store, *arguments, source=one) for one in trees}

    def _importing(self, source: str) -> dict[str, Any]:
        """Return the options of a process that imports zkv from the source, and the tools from this tree."""
        directory, tree = self.directory(), Path(source).resolve()
        (directory / "tools").symlink_to(ROOT / "tools")
        if not (tree / "zkv").is_dir():
            archive = subprocess.run(["git", "archive", "--", source, "zkv"], cwd=ROOT, capture_output=True)
            if archive.returncode:
                sys.exit(f"the source {source} is neither a commit nor a directory with the package zkv")
            with tarfile.open(fileobj=io.BytesIO(archive.stdout)) as files:
                files.extractall(tree := self.directory(), filter="data")
        paths = filter(None, [str(tree), os.environ.get("PYTHONPATH")])
        return {"cwd": directory, "env": os.environ | {"PYTHONPATH": os.pathsep.join(paths)}}


def _end(process: subprocess.Popen[str]) -> None:
    with process:
        with suppress(subprocess.TimeoutExpired):
            process.wait(_STOP_S)
        process.kill()
