"""Finds the benchmarks of `tools/`, and runs one as a user does."""

import json
import re
import subprocess
import sys
from typing import Any

from tests.docs.pages import ROOT

SOURCES = {
    ".".join(path.relative_to(ROOT).with_suffix("").parts): path for path in sorted((ROOT / "tools").rglob("*.py"))
}
BENCHMARKS = {  # the module of each command
    module.removesuffix(".__main__"): module for module, path in SOURCES.items() if "\n@benchmark\n" in path.read_text()
}


def figures_of(line: str, ignored: str = "") -> dict[str, dict[str, dict[str, Any]]]:
    """Run `python -m LINE`, and return its figures by row and side. It may miss only criteria that match `ignored`."""
    done = subprocess.run([sys.executable, "-m", *line.split()], cwd=ROOT, capture_output=True, text=True, check=False)
    printed, missed = done.stdout + done.stderr, re.findall(r"MISSED +(.*)", done.stdout)
    assert "Traceback" not in done.stderr, printed
    assert [criterion for criterion in missed if not (ignored and re.search(ignored, criterion))] == [], printed
    assert done.returncode == bool(missed), printed
    last = done.stdout.splitlines()[-1]
    return json.loads(last) if last.startswith("{") else {}
