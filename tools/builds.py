"""The compiled builds of a checkout: each is an unpacked wheel in build/unpacked, under the name of the wheel.

That name has a checksum of the sources, so other sources never use the build. A build appears and disappears by a
rename. A process that uses it holds a shared lock on its directory, which prevents its removal.
"""

import fcntl
import os
import shutil
import subprocess
import sys
import tempfile
import tomllib
import zipfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from tools.wheels import PIP, checked_build, wheel_pattern


class Builds:
    """The builds of the checkout at `tree`."""

    def __init__(self, tree: Path) -> None:
        self.tree = tree
        self.log = tree / "build/compile.log"
        self._folder = tree / "build/unpacked"
        self._work = tree / "build/compiling"

    def current(self) -> Path | None:
        """The build of these sources for this Python. A wheel in dist/ is unpacked first."""
        pattern = wheel_pattern(self.tree)
        found = next(self._folder.glob(pattern), None)
        wheel = next((self.tree / "dist").glob(f"{pattern}.whl"), None)
        return found if found is not None or wheel is None else self.add(wheel)

    def add(self, wheel: Path) -> Path:
        """Unpack the wheel, and remove the other builds that are not in use."""
        target = self._folder / wheel.stem
        self._folder.mkdir(parents=True, exist_ok=True)
        with _locked(self._folder, fcntl.LOCK_EX):
            for other in set(self._folder.iterdir()) - {target}:
                self.remove(other)
            if not target.exists():
                partial = Path(tempfile.mkdtemp(prefix="partial-", dir=self._folder), "build")
                _unpack(wheel, partial)
                partial.rename(target)
                partial.parent.rmdir()
        return target

    def hold(self, build: Path) -> None:
        """Keep the build until this process ends, also after `exec`. Raises OSError if it has been removed."""
        descriptor = os.open(build, os.O_RDONLY)
        fcntl.flock(descriptor, fcntl.LOCK_SH)
        os.set_inheritable(descriptor, True)
        build.stat()

    def remove(self, build: Path) -> None:
        """Remove the build, unless it is in use."""
        with suppress(OSError), _locked(build, fcntl.LOCK_EX | fcntl.LOCK_NB):
            shutil.rmtree(build.rename(build.with_name(f"removed-{os.getpid()}-{build.name}")))

    @contextmanager
    def compiler_lock(self, *, wait: bool) -> Iterator[None]:
        """One compiler runs at a time. Without `wait`, raises BlockingIOError if another one runs."""
        self._work.mkdir(parents=True, exist_ok=True)
        with _locked(self._work, fcntl.LOCK_EX | (0 if wait else fcntl.LOCK_NB)):
            yield

    def compile(self) -> Path:
        """Compile the sources and add the build. The caller has `compiler_lock`. Raises CalledProcessError."""
        for left in self._work.iterdir():  # by a compiler that was stopped
            shutil.rmtree(left, ignore_errors=True)
        with tempfile.TemporaryDirectory(dir=self._work) as work:
            os.environ["TMPDIR"] = work  # so that a stopped pip or C compiler leaves nothing elsewhere
            self._provide_mypyc(Path(work, "packages"))
            return self.add(checked_build(sys.executable, Path(work), tree=self.tree))

    def _provide_mypyc(self, folder: Path) -> None:
        """Install missing packages into the folder. A pip that is stopped could damage the environment."""
        project = tomllib.loads((self.tree / "pyproject.toml").read_text())["project"]
        install = [sys.executable, *PIP, "install", *project["optional-dependencies"]["compile"]]
        if subprocess.run([*install, "--dry-run", "--no-index"], capture_output=True).returncode != 0:
            subprocess.run([*install, "--no-compile", "--only-binary", ":all:", "--target", str(folder)], check=True)
            os.environ["PYTHONPATH"] = str(folder)


@contextmanager
def _locked(folder: Path, operation: int) -> Iterator[None]:
    descriptor = os.open(folder, os.O_RDONLY)
    try:
        fcntl.flock(descriptor, operation)
        yield
    finally:
        os.close(descriptor)


def _unpack(wheel: Path, folder: Path) -> None:
    """Unpack and flush, so that a power failure does not leave empty files under the name of a build."""
    with zipfile.ZipFile(wheel) as archive:
        paths = [archive.extract(name, folder) for name in archive.namelist()]
    for path in paths:
        descriptor = os.open(path, os.O_RDONLY)
        os.fsync(descriptor)
        os.close(descriptor)
