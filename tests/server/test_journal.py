"""The priorities of log lines in systemd's journal."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

PROGRAM = """
from zkv.server.logs import begin_logging, log
begin_logging("n1", "info", "text")
log.info("one")
log.warning("two")
log.error("three", exc_info=ValueError("cause"))
"""


@pytest.mark.parametrize("is_journal", [True, False])
def test_lines_have_priorities_only_in_the_journal(is_journal: bool, tmp_path: Path) -> None:
    path = tmp_path / "stderr"
    with path.open("w") as stderr:
        status = (path if is_journal else tmp_path).stat()
        variables = os.environ | {"JOURNAL_STREAM": f"{status.st_dev}:{status.st_ino}"}
        subprocess.run([sys.executable, "-c", PROGRAM], stderr=stderr, env=variables, check=True)
    prefixes = [line[:3] for line in path.read_text().splitlines() if line.startswith("<")]
    assert prefixes == (["<6>", "<4>", "<3>", "<3>"] if is_journal else [])
