"""Runs the cases with any release, and archives what a release has written.

`python -m tests.released.usage.runs COMMIT` writes `usage-COMMIT.tar.xz` beside this file.
"""

import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.cluster.released_cluster import ROOT, extract_release
from tests.released.stored import pack
from tests.released.usage.table import CASES

HERE = Path(__file__).parent


def run_cases(code: Path, directory: Path, *steps: str) -> dict[str, str]:
    """Run the steps with the package zkv in `code`. Return the traceback of each case that fails."""
    environment = {name: text for name, text in os.environ.items() if not name.startswith("ZKV_")}
    environment["PYTHONPATH"] = f"{code}{os.pathsep}{ROOT}"
    words = [sys.executable, "-m", "tests.released.usage.table", *steps]
    subprocess.run(words, cwd=directory, env=environment, stdin=subprocess.DEVNULL, check=True)
    report = json.loads((directory / "report.json").read_text())
    (directory / "report.json").unlink()
    assert Path(report["package"]).parents[1] == code
    return {name: report["failures"][name] for name in CASES if report["failures"][name]}


def write_with(code: Path, directory: Path) -> list[str]:
    """Let a release write and read. Return the cases that it gets right, since the data of others promises nothing."""
    failures = run_cases(code, directory, "write", "read")
    return [name for name in CASES if name not in failures]


def make(commit: str, scratch: Path) -> None:
    home = scratch / "home"
    home.mkdir()
    cases = write_with(extract_release(commit, scratch / "code"), home)
    pack(HERE / f"usage-{commit}.tar.xz", home, {"cases": cases})


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(prefix="zkv-usage-") as temporary:
        make(sys.argv[1], Path(temporary).resolve())
