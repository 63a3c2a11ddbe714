"""Runs a part of a benchmark in a process of its own, so that several trees of zkv can take turns."""

import argparse
import json
import os
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Final

ROOT: Final = Path(__file__).parents[2]


class Agent:
    """A process of `module` that imports zkv from `source`, and the tools from this tree."""

    def __init__(self, stack: ExitStack, module: str, source: Path) -> None:
        folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="zkv-agent-"))
        Path(folder, "tools").symlink_to(ROOT / "tools")
        command, pipe = [sys.executable, "-m", module], subprocess.PIPE
        paths = filter(None, [str(source), os.environ.get("PYTHONPATH")])
        environment = os.environ | {"PYTHONPATH": os.pathsep.join(paths)}
        process = subprocess.Popen(command, cwd=folder, env=environment, stdin=pipe, stdout=pipe, text=True)
        self._process: Any = stack.enter_context(process)

    def ask(self, *request: object) -> Any:
        """Send a line of JSON, and return the reply."""
        print(json.dumps(request), file=self._process.stdin, flush=True)
        return json.loads(self._process.stdout.readline() or sys.exit("the process of a store has failed"))


def add_sources(parser: argparse.ArgumentParser) -> None:
    """Add the option `--source`."""
    what = "a tree of zkv in place of this one; repeat it to compare"
    parser.add_argument("--source", type=Path, action="append", help=what)


def checked_sources(parser: argparse.ArgumentParser, given: list[Path] | None) -> list[Path]:
    """Return the trees that `--source` names, or this one. Exits if they are no trees of zkv with different names."""
    sources = [source.resolve() for source in given or [ROOT]]
    if not all((source / "zkv").is_dir() for source in sources):
        parser.error("each --source must have the folder zkv")
    if len({source.name for source in sources}) < len(sources):
        parser.error("the folders of --source must have different names")
    return sources
