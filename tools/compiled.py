"""Compiles zkv for this Python.

bin/compile --hot                                 # the build that bin/up makes in the background
bin/compile [FOLDER]                              # with the simulator, for long runs; default: build/compiled
export PYTHONSAFEPATH=1 PYTHONPATH=$PWD/build/compiled
"""

import shutil
import sys
import tempfile
from pathlib import Path

from tools.builds import Builds
from tools.wheels import TREE, checked_build

_USUAL = TREE / "build/compiled"


def with_simulator(folder: Path) -> int:
    """Build into the folder. Returns 2 if it already exists."""
    if folder == _USUAL:
        shutil.rmtree(folder, ignore_errors=True)
    elif folder.exists():
        print(f"{folder} already exists: remove it, or name another folder", file=sys.stderr)
        return 2
    folder.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=folder.parent) as work:
        checked_build(sys.executable, Path(work), scope="all")
        Path(work, "unpacked").rename(folder)
    print(f"export PYTHONSAFEPATH=1 PYTHONPATH={folder}")
    return 0


def hot(builds: Builds) -> int:
    """Build the hot modules, unless these sources have a build. Waits for a compiler that is running."""
    with builds.compiler_lock(wait=True):
        if builds.current() is None:
            builds.compile()
    return 0


if __name__ == "__main__":
    if sys.argv[1:] == ["--hot"]:
        sys.exit(hot(Builds(TREE)))
    sys.exit(with_simulator(Path(sys.argv[1]).absolute() if len(sys.argv) > 1 else _USUAL))
